//! `SYNCED`, a witness of how far the Raft log was synced. The directories of the log and the storage each have one.
//!
//! ```text
//!   SYNCED   "rusd witness 1 log FINGERPRINT synced RECORD inode INODE born BIRTH\n" | "crc32c " | checksum | "\n"
//!
//!   FINGERPRINT  that of the log, as in IDENTITY        8 hexadecimal digits, as the checksum has
//!   RECORD       the serial number of a synced record   20 digits; "cached" replaces "synced" with --unsafe-no-fsync
//!   INODE        the inode number of this file          20 digits
//!   BIRTH        its birth time, in ns since 1970       20 digits; 0 if the file system records none
//! ```
//!
//! A log whose synced end is lost looks like one with a torn write. The witness tells them apart, because it names only
//! records that were synced before it was written. So it needs no sync itself: an older text only proves less.
//!
//! A copy of a running member may have a witness that is newer than its log. The inode number and the birth time make
//! the witness in a copy void.

mod keeper;
#[cfg(test)]
mod tests;

pub use keeper::Keeper;

use super::layout::Layout;
use super::plan::Part;
use super::{DiskError, note};
use rusd_raft::{Log, LogError};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub(super) const NAME: &str = super::small_files::SYNCED.name;
const PREFIX: &str = "rusd witness 1 ";
/// Every text has this length, so a rewrite needs no truncation and no space.
const BYTES: usize = 125;

/// What tells a file from its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileId {
    inode: u64,
    born_ns: u64,
}

impl FileId {
    fn of(metadata: &Metadata) -> Self {
        let born = metadata.created().ok();
        let born = born.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        Self {
            inode: metadata.ino(),
            born_ns: born.map_or(0, |it| u64::try_from(it.as_nanos()).unwrap_or(0)),
        }
    }
}

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Witness {
    log: u32,
    is_synced: bool,
    record: u64,
    file: FileId,
}

impl Witness {
    fn encode(self) -> String {
        let Self { log, record, .. } = self;
        let FileId { inode, born_ns } = self.file;
        let state = if self.is_synced { "synced" } else { "cached" };
        note::sealed(&format!(
            "{PREFIX}log {log:08x} {state} {record:020} inode {inode:020} born {born_ns:020}\n"
        ))
    }

    /// None if it is damaged, or has another version.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let text = note::verified(std::str::from_utf8(bytes).ok()?)?;
        let words = Vec::from_iter(text.strip_prefix(PREFIX)?.split_whitespace());
        let ["log", log, state, record, "inode", inode, "born", born] = words[..] else {
            return None;
        };
        Some(Self {
            log: u32::from_str_radix(log, 16).ok()?,
            is_synced: state == "synced",
            record: record.parse().ok()?,
            file: FileId {
                inode: inode.parse().ok()?,
                born_ns: born.parse().ok()?,
            },
        })
    }

    fn read(file: &File) -> io::Result<Option<Self>> {
        let mut bytes = [0; BYTES];
        match file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            read => read.map(|()| Self::decode(&bytes)),
        }
    }

    /// The record that the log with this fingerprint must have, if the witness was found in `file`.
    fn proves(self, log: u32, file: FileId) -> Option<u64> {
        (self.is_synced && self.log == log && self.file == file).then_some(self.record)
    }
}

/// The record that the witness at `path` proves for a log.
fn proof(path: &Path, log: u32) -> io::Result<Option<u64>> {
    let found = match fs::symlink_metadata(path) {
        Ok(found) if found.is_file() => FileId::of(&found),
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => return Ok(None),
    };
    Ok(Witness::read(&File::open(path)?)?.and_then(|it| it.proves(log, found)))
}

/// Whether the data directory was copied since the member last ran. A snapshot of a whole volume does not show that.
pub fn is_copy(data_dir: &Path) -> bool {
    is_original(&Layout::new(data_dir, None).place(Part::Store)) == Some(false)
}

/// Whether the witness in `dir` is the file that a member wrote, and not a copy. None without a valid witness.
pub(super) fn is_original(dir: &Path) -> Option<bool> {
    let path = dir.join(NAME);
    let found = fs::symlink_metadata(&path).ok().filter(Metadata::is_file)?;
    let witness = Witness::read(&File::open(&path).ok()?).ok()??;
    Some(witness.file == FileId::of(&found))
}

/// Refuses a log that ends before a record which was synced to it. `log` may be a copy of the one in `log_dir`.
pub(super) fn check(log: &Log, log_dir: &Path, store: &Path) -> Result<(), DiskError> {
    let Some(fingerprint) = log.fingerprint() else {
        return Ok(());
    };
    let (last, mut synced) = (log.last_record(), 0);
    let mut witnesses = Vec::<PathBuf>::new();
    for path in [log_dir, store].map(|it| it.join(NAME)) {
        let proven = proof(&path, fingerprint).map_err(|source| LogError::Io {
            action: "read",
            path: path.clone(),
            source,
        })?;
        if let Some(record) = proven.filter(|it| *it > last) {
            synced = synced.max(record);
            witnesses.push(path);
        }
    }
    if witnesses.is_empty() {
        return Ok(());
    }
    Err(DiskError::LostEnd {
        log: log_dir.to_owned(),
        last,
        synced,
        witnesses,
    })
}
