//! Opens a log without a change to any of its files.
//!
//! raft-engine creates a lock file and its first segments in the directory that it opens. It is therefore given a
//! temporary directory of links to the segments.

use super::files::LogFiles;
use super::verify::{Segment, verify_segments};
use super::{Log, LogConfig, LogError, open_engine, try_lock};
use std::fs::File;
use std::io;
use std::path::Path;
use tempfile::TempDir;

fn link_segments(segments: &[Segment]) -> Option<TempDir> {
    let links = tempfile::Builder::new().prefix("rusd-").tempdir().ok()?;
    for Segment { path, .. } in segments {
        let link = links.path().join(path.file_name()?);
        std::os::unix::fs::symlink(std::path::absolute(path).ok()?, link).ok()?;
    }
    Some(links)
}

impl Log {
    /// Reads the log in an existing directory as a start would find it. A torn tail is ignored, and stays. Writes to
    /// the result fail.
    pub fn open_read_only(dir: &Path) -> Result<Self, LogError> {
        let path = dir.join("LOCK");
        match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => try_lock(dir, file)?
                .unlock()
                .map_err(|source| LogError::Io {
                    action: "release the lock file",
                    path,
                    source,
                })?,
        }
        let segments = verify_segments(dir)?;
        // Without a temporary directory, raft-engine may create empty files beside the segments.
        let links = link_segments(&segments);
        let config = LogConfig::new(dir);
        let place = links.as_ref().map_or(dir, TempDir::path);
        let files = LogFiles::read_only(&config, &segments);
        let spare = files.spare.clone();
        let engine = open_engine(&config, place, files, false)?;
        let log = Self::load_from((engine, spare), config, &segments, false)?;
        for torn in segments.iter().filter(|it| it.found.torn_bytes > 0) {
            tracing::warn!(
                path = %torn.path.display(),
                offset = torn.found.valid_bytes,
                bytes = torn.found.torn_bytes,
                "ignoring a torn write at the end of the Raft log"
            );
        }
        Ok(log)
    }
}
