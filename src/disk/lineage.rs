//! The file that links a member's data to the archive of its backup. It holds a [`Lineage`] or a [`FormerLog`].

use rusd_archive::segment::Entry;
use rusd_messages::Index;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_raft::Log;
use rusd_storage::engine::SmallFile;
use rusd_uploader::{FormerLog, Lineage};
use std::io;
use std::path::Path;

const FILE: &str = super::small_files::BACKUP_LINEAGE.name;

/// What the file holds.
pub(crate) enum Stored {
    Lineage(Lineage),
    /// The member has stored no lineage. The log is empty unless the member was forced.
    Undecided(FormerLog),
}

impl Stored {
    pub fn lineage(&self) -> Option<Lineage> {
        match self {
            Self::Lineage(lineage) => Some(*lineage),
            Self::Undecided(_) => None,
        }
    }
}

pub(super) fn file(store: &Path) -> SmallFile<'_> {
    SmallFile::new(store, FILE)
}

pub(crate) fn read(store: &Path) -> Stored {
    if !file(store).exists() {
        return Stored::Undecided(FormerLog::default());
    }
    let copies = file(store).read().unwrap_or_default();
    let text = copies.texts().next().unwrap_or_default();
    FormerLog::parse(text).map_or_else(|| Stored::Lineage(Lineage::parse(text)), Stored::Undecided)
}

pub(crate) fn write(store: &Path, lineage: Lineage) -> io::Result<()> {
    file(store).write(&lineage.to_string())
}

/// An entry of the log as the archive has it.
pub(crate) fn archived(entry: CommittedEntry) -> Entry {
    Entry {
        term: entry.term.0,
        is_conf_change: entry.kind == EntryKind::ConfChange,
        data: entry.data,
    }
}

/// Lets the member start a timeline whose log differs from that of its former cluster. Call it before the log is
/// truncated.
pub(super) fn note_forced(store: &Path, log: &Log) {
    let written = match read(store) {
        Stored::Lineage(lineage) => write(store, lineage.forced()),
        Stored::Undecided(earlier) => write_anchors(store, earlier, log),
    };
    if let Err(error) = written {
        tracing::warn!(%error, "cannot record the forced recovery for the backup");
    }
}

fn write_anchors(store: &Path, mut former: FormerLog, log: &Log) -> io::Result<()> {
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
    file(store).write(&former.to_string())
}
