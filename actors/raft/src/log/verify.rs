//! Finds the segments of a log, and verifies them before raft-engine reads them.

use super::LogError;
use super::segment::{self, Before, Verified, VerifyError};
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

/// Bytes of a segment read at a time to verify it.
const READ_BYTES: usize = 256 << 10;

/// A segment that has been verified.
pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) found: Verified,
    /// The version of the log's format at its end.
    pub(super) version: Option<u32>,
    pub(super) number: u64,
    file_bytes: u64,
    /// Its recorded length.
    synced_bytes: Option<u64>,
    /// What the earlier segments have said.
    before: Before,
}

impl Segment {
    fn verify(
        path: &Path,
        number: u64,
        before: &mut Before,
        is_newest: bool,
    ) -> Result<Self, LogError> {
        let mut read = || -> Result<Self, VerifyError> {
            let mut file = BufReader::with_capacity(READ_BYTES, File::open(path)?);
            Ok(Self {
                path: path.to_owned(),
                number,
                file_bytes: file.get_ref().metadata()?.len(),
                before: *before,
                found: segment::verify_after(before, &mut file, number, is_newest)?,
                version: before.version,
                synced_bytes: before.synced_bytes(number),
            })
        };
        read().map_err(|error| LogError::unverified(path, error))
    }

    /// Whether the file lacks its header, or continues after its last valid record.
    pub(super) fn needs_repair(&self) -> bool {
        self.found.valid_bytes == 0 || self.file_bytes != self.found.valid_bytes as u64
    }

    /// Whether it keeps its zeros. Only the newest segment may end with zeros, so they must be used up when the next
    /// one begins at `segment_bytes`.
    pub(super) fn is_prewritten(&self, segment_bytes: u64) -> bool {
        self.synced_bytes == Some(segment_bytes) && self.file_bytes == segment_bytes
    }

    /// The newest file of the rewrite queue may hold several unsynced records, so any invalid tail of it counts as
    /// torn. The caller must check that their originals are still in the log.
    pub(super) fn is_torn_rewrite(&self) -> bool {
        self.found.torn_bytes > 0 && self.path.extension().is_some_and(|it| it == "rewrite")
    }

    /// Reads a segment that needs repair again. A disk that returns zeros once must not shorten the log.
    pub(super) fn confirm(&self) -> Result<(), LogError> {
        let path = &self.path;
        #[cfg(target_os = "linux")]
        {
            let file = File::open(path).map_err(LogError::io("read", path))?;
            // Only whole folios leave the page cache, and a folio has at most 2 MiB.
            let from = (self.found.valid_bytes as u64).saturating_sub(2 << 20);
            let _advice = rustix::fs::fadvise(&file, from, None, rustix::fs::Advice::DontNeed);
        }
        let mut before = self.before;
        match Self::verify(path, self.number, &mut before, true) {
            Ok(again) if again.found == self.found => Ok(()),
            Err(error @ LogError::Io { .. }) => Err(error),
            _ => {
                let source = io::Error::other("two reads of the file returned different bytes");
                Err(LogError::io("read", path)(source))
            }
        }
    }
}

/// Verifies all segments of both queues.
pub(super) fn verify_segments(dir: &Path) -> Result<Vec<Segment>, LogError> {
    let mut before = Before::rewritten();
    let mut all = verify_queue(dir, ".rewrite", &mut before)?;
    all.extend(verify_queue(dir, ".raftlog", &mut Before::log(&before))?);
    Ok(all)
}

/// Verifies the segments with this suffix, in order.
fn verify_queue(dir: &Path, suffix: &str, before: &mut Before) -> Result<Vec<Segment>, LogError> {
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
    let verify = |(number, path): (u64, PathBuf)| {
        Segment::verify(&path, number, before, newest == Some(number))
    };
    segments.into_iter().map(verify).collect()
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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::log::{Append, Log, LogConfig};

    #[test]
    fn an_end_that_reads_differently_the_second_time_is_an_io_error() {
        let dir = tempfile::tempdir().unwrap();
        Log::open(LogConfig::new(dir.path()))
            .unwrap()
            .writer()
            .write(&Append::default())
            .unwrap();
        let path = verify_segments(dir.path()).unwrap().pop().unwrap().path;
        let whole = fs::read(&path).unwrap();
        let mut zeroed = whole.clone();
        zeroed[segment::SEGMENT_HEADER_BYTES..].fill(0);
        fs::write(&path, zeroed).unwrap();
        let first = verify_segments(dir.path()).unwrap().pop().unwrap();
        assert!(first.needs_repair() && first.confirm().is_ok());
        fs::write(&path, whole).unwrap();
        assert!(matches!(first.confirm(), Err(LogError::Io { .. })));
    }
}
