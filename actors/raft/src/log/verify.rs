//! Finds the segments of a log, and verifies them before raft-engine reads them.

use super::LogError;
use super::segment::{self, Before, VerifyError};
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

/// Bytes of a segment read at a time to verify it.
const READ_BYTES: usize = 256 << 10;

/// Verifies all segments. In the rewrite queue (small state and entries that outlive their segment) the newest file
/// may hold several unsynced records, whose originals are still in the log: any tail of it is torn. Returns its path
/// if so: that the originals are still there remains to be seen. `verb` says what happens to a torn tail.
pub(super) fn verify_segments(dir: &Path, verb: &str) -> Result<Option<PathBuf>, LogError> {
    let mut before = Before::rewritten();
    let torn_rewrite = verify_queue(dir, ".rewrite", &mut before, verb)?;
    verify_queue(dir, ".raftlog", &mut Before::log(&before), verb)?;
    Ok(torn_rewrite)
}

/// Verifies the segments with this suffix, in order. Returns the newest if its tail is torn.
fn verify_queue(
    dir: &Path,
    suffix: &str,
    before: &mut Before,
    verb: &str,
) -> Result<Option<PathBuf>, LogError> {
    let segments = segments(dir, suffix)?;
    for pair in segments.windows(2) {
        let [(before, _), (after, path)] = pair else {
            continue;
        };
        if before + 1 != *after {
            let reason = format!("{} segments before it are missing", after - before - 1);
            return Err(LogError::damaged(path, reason));
        }
    }
    let newest = segments.last().map(|(number, _)| *number);
    let mut torn = None;
    for (number, path) in segments {
        let verified = File::open(&path).map_err(VerifyError::Io).and_then(|file| {
            let mut file = BufReader::with_capacity(READ_BYTES, file);
            segment::verify_after(before, &mut file, number, newest == Some(number))
        });
        let found = verified.map_err(|error| LogError::unverified(&path, error))?;
        if found.torn_bytes > 0 {
            tracing::warn!(
                path = %path.display(),
                offset = found.valid_bytes,
                bytes = found.torn_bytes,
                "{verb} a torn write at the end of the Raft log"
            );
            torn = Some(path);
        }
    }
    Ok(torn)
}

/// The files with this suffix, by their numbers.
pub(super) fn segments(dir: &Path, suffix: &str) -> Result<Vec<(u64, PathBuf)>, LogError> {
    let io = |source| LogError::Io {
        action: "list",
        path: dir.to_owned(),
        source,
    };
    let mut found = Vec::new();
    for file in fs::read_dir(dir).map_err(io)? {
        let path = file.map_err(io)?.path();
        let number = path
            .file_name()
            .and_then(|name| name.to_str())
            .and_then(|name| name.strip_suffix(suffix))
            .and_then(|number| number.parse().ok());
        if let Some(number) = number {
            found.push((number, path));
        }
    }
    found.sort();
    Ok(found)
}
