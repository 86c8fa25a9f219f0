//! Repairs what a crash has left at the end of a segment: a torn write, preallocated zeros, or a missing header.
//!
//! Nothing else truncates a segment when the log is opened. A prewritten one keeps its length, and gets zeros over the
//! torn bytes. A crash meanwhile leaves fewer sectors of the same record, which is a torn write again.

use super::segment;
use super::spare::write_zeros;
use super::verify::Segment;
use super::{LogConfig, LogError, sync_dir};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const COPY_PREFIX: &str = "torn-tail-";
const COPY_DIGITS: usize = 8;
/// Only the newest copies are kept.
const COPIES_MAX: usize = 8;
/// A copy leaves this much free space for the start.
const SPARE_BYTES: u64 = 4 << 20;

impl Segment {
    /// Removes what follows the last valid record. It must have been [confirmed](Self::confirm).
    pub(super) fn repair(&self, config: &LogConfig) -> Result<(), LogError> {
        if self.found.torn_bytes > 0 {
            let copy = self.keep_tail(config)?;
            tracing::warn!(
                path = %self.path.display(),
                offset = self.found.valid_bytes,
                bytes = self.found.torn_bytes,
                copy = copy.map_or("none: the disk is full".to_owned(), |it| it.display().to_string()),
                "truncating a torn write at the end of the Raft log"
            );
        }
        match self.is_prewritten(config.segment_bytes) {
            true => self.erase().map_err(LogError::io("repair", &self.path)),
            false => self.cut().map_err(LogError::io("truncate", &self.path)),
        }
    }

    /// It syncs even without torn bytes: a killed process may have left its last record in the page cache.
    fn erase(&self) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).open(&self.path)?;
        file.seek(SeekFrom::Start(self.found.valid_bytes as u64))?;
        write_zeros(&mut file, self.found.torn_bytes as u64)?;
        file.sync_all()
    }

    fn cut(&self) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).open(&self.path)?;
        file.set_len(self.found.valid_bytes as u64)?;
        if self.found.valid_bytes == 0 {
            file.write_all(&segment::header())?;
        }
        file.sync_all()
    }

    /// Copies the torn bytes to a new file. None if the disk has no room for that.
    fn keep_tail(&self, config: &LogConfig) -> Result<Option<PathBuf>, LogError> {
        let dir = &config.dir;
        let free_bytes =
            (config.free_bytes)(dir).map_err(LogError::io("measure the free space of", dir))?;
        if free_bytes < self.found.torn_bytes as u64 + SPARE_BYTES {
            return Ok(None);
        }
        let older = copies(dir).map_err(LogError::io("list", dir))?;
        let path = copy_path(dir, older.last().map_or(1, |newest| newest + 1));
        match self.copy_tail(&path) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                ) =>
            {
                return Ok(None);
            }
            copied => copied.map_err(LogError::io("copy a torn write to", &path))?,
        }
        sync_dir(dir)?;
        for number in older.into_iter().rev().skip(COPIES_MAX - 1) {
            // The next torn write tries again.
            let _left = fs::remove_file(copy_path(dir, number));
        }
        Ok(Some(path))
    }

    fn copy_tail(&self, path: &Path) -> io::Result<()> {
        let mut segment = File::open(&self.path)?;
        segment.seek(SeekFrom::Start(self.found.valid_bytes as u64))?;
        let mut copy = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        io::copy(&mut segment.take(self.found.torn_bytes as u64), &mut copy)
            .and_then(|_bytes| copy.sync_all())
            .inspect_err(|_| {
                let _left = fs::remove_file(path);
            })
    }
}

fn copy_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{COPY_PREFIX}{number:0COPY_DIGITS$}"))
}

/// The numbers of the copies in `dir`, oldest first.
fn copies(dir: &Path) -> io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let digits = name.to_str().and_then(|it| it.strip_prefix(COPY_PREFIX));
        let digits = digits.filter(|it| it.len() == COPY_DIGITS);
        numbers.extend(digits.and_then(|it| it.parse::<u32>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}
