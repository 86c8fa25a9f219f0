//! The guards by which the backup gives way to the member: for disk space, for memory, and for compactions.

use rusd_backup_archive::{ArchiveError, Guard};
use rusd_messages::MemoryBudget;
use rusd_process::MemoryUse;
use rusd_storage::engine::Volume;
use rusd_storage::{ReadAt, ReadView, Views};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Fails before the disk is so full that the checkpoint or the log would have to give way.
pub(super) fn disk(dir: PathBuf) -> Guard {
    Arc::new(move || {
        rusd_held_files::check(&dir).map_err(ArchiveError::local)?;
        let volume = Volume::of(&dir).map_err(ArchiveError::local)?;
        let (free, spare) = (volume.free_bytes, volume.temporary_margin_bytes());
        match free >= spare {
            true => Ok(()),
            false => Err(ArchiveError::local(format!(
                "temporary files must leave {spare} bytes free in {}, but {free} bytes are free",
                dir.display()
            ))),
        }
    })
}

/// Fails if `bytes` more of an archive do not fit beside the member's `dir`.
pub(super) fn archive(dir: &Path, bytes: u64) -> Result<(), ArchiveError> {
    // The last writes must reach the archive, and this member takes no more.
    if rusd_held_files::check(dir).is_err() {
        return Ok(());
    }
    let volume = Volume::of(dir).map_err(ArchiveError::local)?;
    let (free, spare) = (volume.free_bytes, volume.archive_margin_bytes());
    match free >= spare + bytes {
        true => Ok(()),
        false => Err(ArchiveError::local(format!(
            "the archive shares a disk with {}, and must leave {spare} bytes free; it needs {bytes} more, and {free} \
             are free: move --backup-url to another disk, or free space",
            dir.display()
        ))),
    }
}

/// Fails before the member would have to slow down writes. It fails from the start if a second key index like that of
/// `live` does not fit.
pub(super) fn memory(live: &ReadView, budget: &MemoryBudget) -> Guard {
    let step_bytes = budget.background.restore_step as u64;
    let needed_bytes = step_bytes + live.index_memory().bytes;
    let fits = needed_bytes <= MemoryUse::now().spare_bytes();
    Arc::new(move || match MemoryUse::now() {
        memory if !fits || memory.spare_bytes() < step_bytes => Err(ArchiveError::local(format!(
            "a replay does not fit in memory: it needs about {needed_bytes} bytes, and the member uses {} of {}. \
             Raise the memory limit, or run `rusdutl backup verify URL` elsewhere",
            memory.used_bytes, memory.limit_bytes
        ))),
        _ => Ok(()),
    })
}

/// Fails at the next compaction.
pub(super) fn compaction(views: Views) -> Guard {
    let pinned = views.load().compacted_revision();
    Arc::new(move || match views.load().compacted_revision() == pinned {
        true => Ok(()),
        false => Err(ArchiveError::local(
            "a base snapshot gave way to a compaction, because the disk has no room for a local copy: free space or \
             enlarge the volume",
        )),
    })
}
