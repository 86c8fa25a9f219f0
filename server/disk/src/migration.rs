//! Performs the steps of [`plan`](super::plan) on a locked data directory.

use super::data_dir::{DataDirError, io_error, make_dir};
use super::layout::{FORMAT, FORMAT_FILE, LOCK_FILE, Layout, MARK};
use super::plan::{Part, Step};
use rusd_storage::engine::replace_file;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// More than the longest plan has.
const STEPS_MAX: usize = 16;

/// Takes steps until the directory has format 2.
pub(super) fn complete(layout: &Layout) -> Result<(), DataDirError> {
    for _ in 0..STEPS_MAX {
        match layout.inspect()? {
            (_, Some(step)) => perform(layout, step)?,
            (_, None) => return Ok(()),
        }
    }
    let source = io::Error::other("another process keeps changing it");
    Err(io_error("set up", &layout.root, source))
}

pub(super) fn perform(layout: &Layout, step: Step) -> Result<(), DataDirError> {
    let (root, member) = (&layout.root, &layout.member);
    let write_format = |dir: &Path, text: &str| {
        replace_file(dir, FORMAT_FILE, text.as_bytes())
            .map_err(|source| io_error("write", &dir.join(FORMAT_FILE), source))
    };
    match step {
        Step::Prepare => {
            // The lock file tells these directories from etcd's, so it has to be durable first.
            sync(member)?;
            make_dir(&layout.place(Part::Store))?;
            sync_member(layout)
        }
        Step::Mark => {
            info!(path = %root.display(), "migrating the data directory to format 2");
            sync_member(layout)?;
            write_format(root, MARK)
        }
        Step::Move(part) => {
            move_part(layout, part)?;
            sync_member(layout)
        }
        Step::Unlink(part) => {
            sync_member(layout)?;
            remove(&layout.old(part))?;
            sync(root)
        }
        Step::WriteFormat => {
            sync_member(layout)?;
            write_format(member, FORMAT)
        }
        Step::Clean => {
            sync(member)?;
            for part in [Part::Log, Part::Store] {
                // This removes only an empty directory.
                let _kept = fs::remove_dir(layout.old(part));
            }
            for name in [LOCK_FILE, "FORMAT.tmp", FORMAT_FILE] {
                remove(&root.join(name))?;
            }
            info!(routine = false, path = %root.display(), "migrated the data directory to format 2");
            sync(root)
        }
    }
}

/// Renames a part. A symbolic link is created again instead, because a relative one depends on its place.
fn move_part(layout: &Layout, part: Part) -> Result<(), DataDirError> {
    let (old, new) = (layout.old(part), layout.place(part));
    let target = match fs::read_link(&old) {
        Ok(target) => target,
        Err(_) => match fs::rename(&old, &new) {
            Err(error) if is_mount_point(&error) => {
                warn!(
                    path = %old.display(),
                    link = %new.display(),
                    %error,
                    "cannot move a directory into member/, linking to it; a copy of member/ must follow the link"
                );
                old.file_name().map(PathBuf::from).unwrap_or_default()
            }
            renamed => return renamed.map_err(|source| io_error("move", &old, source)),
        },
    };
    link(layout, part, &target).map_err(|source| io_error("create the link", &new, source))
}

fn is_mount_point(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ResourceBusy | ErrorKind::CrossesDevices
    )
}

/// Links the new place of a part to `target`, which is absolute or relative to the data directory.
pub(super) fn link(layout: &Layout, part: Part, target: &Path) -> io::Result<()> {
    // A relative link still works when the volume is mounted elsewhere.
    let root = match (layout.member.is_symlink(), part) {
        (true, _) => fs::canonicalize(&layout.root)?,
        (false, Part::Log) => "..".into(),
        (false, Part::Store) => "../..".into(),
    };
    let new = layout.place(part);
    if new.is_dir() {
        fs::remove_dir(&new)?;
    }
    symlink(root.join(target), new)
}

fn remove(path: &Path) -> Result<(), DataDirError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(|source| io_error("remove", path, source)),
    }
}

/// Makes all names down to `member/snap/db` durable. A step that relies on the one before calls this too: a killed
/// process may have done that one without its sync.
fn sync_member(layout: &Layout) -> Result<(), DataDirError> {
    sync(&layout.member.join("snap"))?;
    sync(&layout.member)?;
    sync(&layout.root)
}

pub(super) fn sync(dir: &Path) -> Result<(), DataDirError> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(|source| io_error("sync", dir, source))
}

#[cfg(test)]
mod tests;
