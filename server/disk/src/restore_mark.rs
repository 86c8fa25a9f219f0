//! `member/RESTORING`, as `rusdutl` uses it. No server starts on a directory that has this mark.
//!
//! ```text
//!   empty               a restore was asked for, and has no files here
//!   "rusdutl\nWAL_DIR"  it has begun to write, so rusd's files here and in that --wal-dir are its own
//!   absent              it has finished
//! ```

use super::data_dir::{in_use, io_error, lock, make_dir};
use super::held_lock::HeldLock;
use super::layout::{LOCK_FILE, Layout, UNFINISHED, has_log, is_file, names};
use super::migration::sync;
use super::plan::Part;
use super::small_files::Place;
use super::{DataDir, DataDirError, OfflineError, log, membership, own_files};
use rusd_raft::Log;
use rusd_storage::engine::replace_file;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const BEGUN: &[u8] = b"rusdutl\n";
/// What the mark starts with if the server itself has begun the restore.
pub(super) const UNATTENDED: &[u8] = b"--restore-if-empty\n";

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The text of the mark while `rusdutl` writes.
pub(super) fn begun(layout: &Layout) -> Vec<u8> {
    let wal_dir = layout.wal_dir.as_deref().map(absolute).unwrap_or_default();
    [BEGUN, wal_dir.as_os_str().as_encoded_bytes()].concat()
}

/// Replaces the text of the mark in one step.
pub(super) fn write(member: &Path, text: &[u8]) -> Result<(), DataDirError> {
    replace_file(member, UNFINISHED, text)
        .map_err(|source| io_error("create", &member.join(UNFINISHED), source))
}

/// Marks a directory in which a server would start empty. Returns whether the directory has the mark.
pub(super) fn set(layout: &Layout) -> Result<bool, DataDirError> {
    let Layout { root, member, .. } = layout;
    let path = member.join(UNFINISHED);
    if is_file(&path)? {
        return Ok(true);
    }
    let held = match DataDir::open_in_place(layout) {
        Ok(Some(held)) if !log::is_unused(&held) => return Ok(false),
        Ok(held) => held,
        // The old log may be moved away before the next start. A half-written mark is completed.
        Err(DataDirError::LogWithoutMember { .. } | DataDirError::Unfinished { .. }) => None,
        Err(error @ DataDirError::Io { .. }) => return Err(error),
        Err(_) => return Ok(false),
    };
    make_dir(member)?;
    let _lock = held.is_none().then(|| lock(member, root)).transpose()?;
    // A server may have started and ended since the directory was examined.
    if held.is_none() && DataDir::has_data(root) {
        return Ok(false);
    }
    // A temporary file would pass for the server's own restore, which a start may discard.
    let created = File::create_new(&path).and_then(|it| it.sync_all());
    created.map_err(|source| io_error("create", &path, source))?;
    for dir in [member, root, &root.join("..")] {
        sync(dir)?;
    }
    Ok(true)
}

/// Deletes the lock file of a marked directory that has no other file, unless a process holds it.
pub(super) fn remove_lock(layout: &Layout) -> Result<(), DataDirError> {
    let Layout { root, member, .. } = layout;
    let _held = lock(member, root)?;
    match names(member)?.iter().all(|it| is_kept(it)) {
        true => own_files::delete_entry(member, Place::Member, LOCK_FILE),
        false => Ok(()),
    }
}

/// Locks the directory for a restore, and removes what an earlier attempt has left. The mark stays throughout.
pub(super) fn take(layout: &Layout) -> Result<HeldLock, OfflineError> {
    let Layout { root, member, .. } = layout;
    let not_empty = || OfflineError::NotEmpty("data-dir", root.clone());
    if !set(layout)? || has_other_files(root, layout)? {
        return Err(not_empty());
    }
    let lock = lock(member, root)?;
    // A restore that has just failed may have deleted the file, and a third one could then lock a new one.
    if lock.metadata().map_err(OfflineError::at(member))?.nlink() == 0 {
        return Err(in_use(&lock, root).into());
    }
    // This fails if another restore has finished meanwhile.
    let path = member.join(UNFINISHED);
    let text = fs::read(&path).map_err(OfflineError::at(&path))?;
    // Somebody may have copied a member's data into the marked directory.
    let log_dir = layout.place(Part::Log);
    let is_leftover = match text.starts_with(BEGUN) || text.starts_with(UNATTENDED) {
        true => !has_started(&log_dir)?,
        false => log::is_unused(&DataDir::unlocked(log_dir, layout.place(Part::Store))),
    };
    if !is_leftover {
        return Err(not_empty());
    }
    let wal_dir = layout.wal_dir.as_deref();
    if let Some(dir) = wal_dir.filter(|_| text == begun(layout)) {
        clear_unstarted_log(dir)?;
    }
    reset(member)?;
    if names(member)?.iter().any(|it| !is_kept(it)) {
        return Err(not_empty());
    }
    match wal_dir {
        Some(dir) if has_other_files(dir, layout)? => {
            Err(OfflineError::NotEmpty("wal-dir", dir.to_owned()))
        }
        _ => Ok(lock),
    }
}

fn is_kept(name: &str) -> bool {
    [LOCK_FILE, UNFINISHED].contains(&name)
}

/// Deletes rusd's files in `member/`, and leaves an empty mark. The caller has the lock.
pub(super) fn reset(member: &Path) -> Result<(), DataDirError> {
    let own = own_files::list(member, Place::Member)?;
    for name in own.iter().filter(|it| !is_kept(it)) {
        own_files::delete_entry(member, Place::Member, name)?;
    }
    write(member, b"")
}

/// Whether `dir` has more than the directories of the layout, and what a server makes before it has data.
fn has_other_files(dir: &Path, layout: &Layout) -> Result<bool, DataDirError> {
    let own = [absolute(&layout.member), absolute(&layout.dir(Part::Log))];
    let is_expected = |name: &String| {
        let path = absolute(&dir.join(name));
        // `fixtures` holds the certificates of --auto-tls.
        ["fixtures", membership::DIR].contains(&name.as_str())
            || own.iter().any(|it| it.starts_with(&path))
    };
    Ok(!names(dir)?.iter().all(is_expected))
}

fn has_started(log_dir: &Path) -> Result<bool, OfflineError> {
    Ok(has_log(log_dir)? && Log::open_read_only(log_dir)?.incarnation().number > 0)
}

/// Removes the log of an interrupted restore. A log on which a member has started is another one: its volume was not
/// mounted when the restore began.
pub(super) fn clear_unstarted_log(dir: &Path) -> Result<(), OfflineError> {
    if has_started(dir)? {
        return Err(OfflineError::NotEmpty("wal-dir", dir.to_owned()));
    }
    Ok(own_files::clear(dir, Place::Log)?)
}
