//! The file that links a member's data to the archive of its backup.
//!
//! It has the line of a [`Lineage`], the lines of a [`Provenance`], and after a forced start a [`FormerLog`]. Release
//! 1.0.0 wrote only the first or the last part.

use rusd_backup::{FormerLog, Lineage};
use rusd_backup_archive::Provenance;
use rusd_backup_archive::segment::Entry;
use rusd_messages::Index;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_raft::Log;
use rusd_storage::engine::SmallFile;
use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

const FILE: &str = super::small_files::BACKUP_LINEAGE.name;

/// What the file holds.
#[derive(Default)]
pub struct Stored {
    /// Absent if the file is missing.
    pub lineage: Option<Lineage>,
    /// Where the data came from.
    pub provenance: Provenance,
    /// What is known of the log that preceded this one.
    pub former: FormerLog,
}

pub(super) fn file(store: &Path) -> SmallFile<'_> {
    SmallFile::new(store, FILE)
}

/// Reads it from the storage's directory.
pub fn read(store: &Path) -> Stored {
    if !file(store).exists() {
        return Stored::default();
    }
    let copies = file(store).read().unwrap_or_default();
    let text = copies.texts().next().unwrap_or("unknown");
    let (text, anchors) = text.split_at(text.find("anchors\n").unwrap_or(text.len()));
    Stored {
        lineage: text.lines().next().map(Lineage::parse),
        provenance: Provenance::parse(text),
        former: FormerLog::parse(anchors).unwrap_or_default(),
    }
}

impl Stored {
    /// Writes it to the storage's directory.
    pub fn write(&self, store: &Path) -> io::Result<()> {
        let mut text = format!("{}{}", self.lineage.unwrap_or_default(), self.provenance);
        if self.former != FormerLog::default() {
            text += &self.former.to_string();
        }
        file(store)
            .write(&text)
            .or_else(|error| match error.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                    overwrite(store, &text).or(Err(error))
                }
                _ => Err(error),
            })
    }
}

/// Writes both copies of the [`SmallFile`] into the blocks that they have. A member with a full disk drops its log, so
/// this file is its only proof. The checked copy goes first: if a crash tears either one, a reader takes the other.
fn overwrite(store: &Path, text: &str) -> io::Result<()> {
    let crc = crc32c::crc32c(format!("{FILE}{text}").as_bytes());
    let checked = format!("{text}crc32c {crc:08x}\n");
    for (suffix, content) in [(".crc", checked.as_str()), ("", text)] {
        let path = store.join(format!("{FILE}{suffix}"));
        let mut copy = OpenOptions::new().write(true).open(path)?;
        copy.write_all(content.as_bytes())?;
        copy.set_len(content.len() as u64)?;
        copy.sync_all()?;
    }
    Ok(())
}

/// An entry of the log as the archive has it.
pub fn archived(entry: CommittedEntry) -> Entry {
    Entry {
        term: entry.term.0,
        is_conf_change: entry.kind == EntryKind::ConfChange,
        data: entry.data,
    }
}

/// Lets the member start a timeline whose log differs from that of its former cluster. Call it before the log is
/// truncated.
pub(super) fn note_forced(store: &Path, log: &Log) {
    let mut stored = read(store);
    stored.lineage = stored.lineage.map(Lineage::forced);
    stored.provenance.limit_to(log.last_index());
    stored.provenance.force();
    let written = add_anchors(&mut stored.former, log).and(stored.write(store));
    if let Err(error) = written {
        tracing::warn!(%error, "cannot record the forced recovery for the backup");
    }
}

fn add_anchors(former: &mut FormerLog, log: &Log) -> io::Result<()> {
    let recent = log
        .last_index()
        .saturating_sub(FormerLog::ANCHORS_MAX as u64);
    let mut after = recent.max(log.truncated().index);
    while after < log.last_index() {
        let entries = log.entries_after(Index(after)).map_err(io::Error::other)?;
        let indexes = after + 1..;
        after += entries.len().max(1) as u64;
        former.extend(
            indexes
                .zip(entries)
                .filter_map(|(index, it)| archived(it).anchor(index)),
        );
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_provenance_is_stored_without_space_for_a_new_file() -> io::Result<()> {
        let (dir, mut stored) = (tempfile::tempdir()?, Stored::default());
        let store = dir.path();
        stored.write(store)?;
        std::os::unix::fs::symlink("/dev/full", store.join(format!("{FILE}.crc.tmp")))?;
        for text in ["own 1 ff\nown 2 100\n", "own 2 101\n"] {
            stored.provenance = Provenance::parse(text);
            stored.write(store)?;
            assert_eq!(read(store).provenance, stored.provenance);
            assert!(!file(store).is_damaged());
        }
        Ok(())
    }
}
