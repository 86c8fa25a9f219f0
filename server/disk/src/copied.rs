//! Makes the files of a copied data directory durable.
//!
//! `cp`, `tar` and `rsync` sync nothing. A member syncs only the files that it writes, so a power failure could empty
//! the other files of a fresh copy after the member has acknowledged writes.

use super::data_dir::io_error;
use super::stopped::DEPTH_MAX;
use super::{DataDir, DataDirError, witness};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Syncs the log, the storage and the directories around them, unless the witnesses show that this member wrote them.
pub(super) fn sync(dir: &DataDir) -> Result<(), DataDirError> {
    let parts = [&dir.log, &dir.store];
    if dir.is_new
        || parts
            .iter()
            .all(|it| witness::is_original(it) == Some(true))
    {
        return Ok(());
    }
    for part in parts {
        sync_tree(part, DEPTH_MAX)?;
    }
    let Some(member) = dir.member() else {
        return Ok(());
    };
    sync_tree(member, 1)?;
    let root = member.join("..");
    sync_tree(&root.join(super::membership::DIR), 1)?;
    for parent in [root.join(".."), root, dir.log.join("..")] {
        sync_tree(&parent, 0)?;
    }
    Ok(())
}

/// Syncs a file, or a directory and `depth` levels below it.
fn sync_tree(path: &Path, depth: usize) -> Result<(), DataDirError> {
    let sync = || -> io::Result<Vec<fs::DirEntry>> {
        let found = fs::metadata(path)?;
        if found.is_file() || found.is_dir() {
            File::open(path)?.sync_all()?;
        }
        match found.is_dir() && depth > 0 {
            true => fs::read_dir(path)?.collect(),
            false => Ok(Vec::new()),
        }
    };
    match sync() {
        Ok(entries) => (entries.iter()).try_for_each(|it| sync_tree(&it.path(), depth - 1)),
        Err(error) if is_irrelevant(&error) => Ok(()),
        Err(source) => Err(io_error("sync", path, source)),
    }
}

/// The engine and the log delete files meanwhile. The member does not depend on what it cannot read, such as
/// `lost+found`, and a parent directory may be on a file system that has no sync.
fn is_irrelevant(error: &io::Error) -> bool {
    use ErrorKind::{InvalidInput, NotFound, PermissionDenied, ReadOnlyFilesystem};
    matches!(
        error.kind(),
        NotFound | PermissionDenied | ReadOnlyFilesystem | InvalidInput
    )
}
