//! Data directories that belong to a group, as on a Kubernetes volume with `fsGroup`.
//!
//! There the files may be any user's, and the next process may run as another user of the group. rusd creates its files
//! for the owner alone. So it gives them to the group when it takes the directory, after its start, and when it
//! lets go of the directory.

use super::layout::Layout;
use super::plan::Part;
use super::stopped::DEPTH_MAX;
use rustix::fs::{Dir, Mode, OFlags, openat};
use std::ffi::CStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use tracing::warn;

const SET_GROUP_ID: u32 = 0o2000;

/// Whether a directory was given to its group on purpose. One that is merely open to all, as by a lax umask, was not.
pub(super) fn is_shared(dir: &Path) -> bool {
    let mode = fs::metadata(dir).map_or(0, |metadata| metadata.mode());
    mode & 0o070 == 0o070 && (mode & 0o007 == 0 || mode & SET_GROUP_ID != 0)
}

/// Shares the files of a member now, and when it is dropped. Drop it while the directory is locked.
#[derive(Debug)]
pub(super) struct Sharing(Layout);

impl Sharing {
    pub(super) fn begin(layout: &Layout) -> Self {
        share(layout);
        Self(layout.clone())
    }

    pub(super) fn renew(&self) {
        share(&self.0);
    }
}

impl Drop for Sharing {
    fn drop(&mut self) {
        self.renew();
    }
}

/// Gives the group access to the member's files, in those of its directories that are shared.
pub(super) fn share(layout: &Layout) {
    let log = layout.wal_dir.clone();
    let log = log.unwrap_or_else(|| layout.place(Part::Log));
    let any: fn(&CStr) -> bool = |_| true;
    let roots = [(layout.member.as_path(), any), (&log, is_of_log)];
    for (root, is_ours) in roots.into_iter().filter(|(root, _)| is_shared(root)) {
        let shared = File::open(root)
            .and_then(|dir| share_below(&dir, dir.metadata()?.gid(), is_ours, DEPTH_MAX));
        if let Err(error) = shared {
            warn!(path = %root.display(), %error, "failed to give the directory's group access to the member's files");
        }
    }
}

/// `--wal-dir` may also hold the files of others.
fn is_of_log(name: &CStr) -> bool {
    let name = name.to_string_lossy();
    let parts = [".raftlog", ".rewrite", ".wal"];
    parts.iter().any(|part| name.contains(part))
        || name.starts_with("etcd-kept-")
        || matches!(
            &*name,
            "LOCK" | super::witness::NAME | rusd_raft::log::SPARE_FILE | "adopting"
        )
}

/// Follows no link, because any user of the group can create one. Skips what belongs to another user.
fn share_below(dir: &File, gid: u32, is_ours: fn(&CStr) -> bool, depth: usize) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b".." | b"lost+found") || !is_ours(name) {
            continue;
        }
        let Ok(file) = openat(dir, name, flags, Mode::empty()).map(File::from) else {
            continue;
        };
        let found = file.metadata()?;
        let access = match found.is_dir() {
            true => 0o070,
            false if found.is_file() && found.nlink() == 1 => 0o060,
            false => continue,
        };
        if found.gid() != gid || found.mode() & access != access {
            // The group comes first, so that the old one gains nothing.
            let mode = Permissions::from_mode(found.mode() & 0o7777 | access);
            match fchown(&file, None, Some(gid)).and_then(|()| file.set_permissions(mode)) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                done => done?,
            }
        }
        if found.is_dir() && depth > 0 {
            share_below(&file, gid, |_| true, depth - 1)?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::DataDir;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    fn create(path: &Path) {
        fs::write(path, "").unwrap();
        fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
    }

    #[test]
    fn only_the_files_of_a_shared_member_are_given_to_its_group() {
        for (member_mode, expected) in [
            (0o2770, 0o660),
            (0o770, 0o660),
            (0o2775, 0o660),
            (0o775, 0o600),
            (0o750, 0o600),
        ] {
            let base = tempfile::tempdir().unwrap();
            let (data, wal) = (base.path().join("data"), base.path().join("wal"));
            drop(DataDir::open(&data, Some(&wal)).unwrap());
            for dir in [&data.join("member"), &wal] {
                fs::set_permissions(dir, Permissions::from_mode(member_mode)).unwrap();
            }
            let dir = DataDir::open(&data, Some(&wal)).unwrap();
            let own = [dir.store.join("OTHERS"), wal.join("1.raftlog")];
            let others = [base.path().join("linked"), wal.join("guest")];
            own.iter().chain(&others).for_each(|path| create(path));
            std::os::unix::fs::symlink(&others[0], dir.store.join("soft")).unwrap();
            fs::hard_link(&others[0], dir.store.join("hard")).unwrap();
            drop(dir);
            let modes = |paths: &[_; 2]| paths.clone().map(|path: std::path::PathBuf| mode(&path));
            assert_eq!(modes(&own), [expected; 2], "{member_mode:o}");
            assert_eq!(modes(&others), [0o600; 2], "{member_mode:o}");
        }
    }
}
