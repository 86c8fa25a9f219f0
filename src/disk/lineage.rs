//! The file that links a member's data to the archive of its backup. See [`Lineage`].

use rusd_storage::engine::SmallFile;
use rusd_uploader::Lineage;
use std::io;
use std::path::Path;

const FILE: &str = "BACKUP_LINEAGE";

pub(super) fn file(store: &Path) -> SmallFile<'_> {
    SmallFile::new(store, FILE)
}

/// None if the member has stored none.
pub(crate) fn read(store: &Path) -> Option<Lineage> {
    let copies = file(store).read().unwrap_or_default();
    let stored = copies.texts().next().map(Lineage::parse);
    stored.or(file(store).exists().then_some(Lineage::Unknown))
}

pub(crate) fn write(store: &Path, lineage: Lineage) -> io::Result<()> {
    file(store).write(&lineage.to_string())
}

/// Lets the member start a timeline whose log differs from that of its former cluster.
pub(super) fn note_forced(store: &Path) {
    if let Some(Err(error)) = read(store).map(|it| write(store, it.forced())) {
        tracing::warn!(%error, "cannot record the forced recovery for the backup");
    }
}
