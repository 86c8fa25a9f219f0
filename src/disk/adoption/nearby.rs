//! Keeps an adoption with a wrong `--data-dir` from bootstrapping an empty cluster. Nothing here writes.

use crate::disk::held_lock::HeldLock;
use crate::disk::layout::{Layout, has_etcd_log};
use crate::disk::plan::Part;
use crate::disk::{DataDir, DataDirError, log};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use tracing::warn;

/// How many entries of one directory are examined.
const ENTRIES_MAX: usize = 4096;

/// Whether neither server has data in this directory. A start that failed early may have left other files.
pub(crate) fn is_unused(data_dir: &Path, wal_dir: Option<&Path>) -> bool {
    match DataDir::open_in_place(&Layout::new(data_dir, wal_dir)) {
        Ok(held) => held.as_ref().is_none_or(log::is_unused),
        // `--wal-dir` is right, and `--data-dir` is not.
        Err(DataDirError::LogWithoutMember { log, .. }) => has_etcd_log(&log).unwrap_or(false),
        Err(_) => false,
    }
}

/// Fails if the parent, a child or a sibling of the directory holds the data of a stopped etcd.
pub(crate) fn refuse_etcd_data(data_dir: &Path) -> Result<(), DataDirError> {
    let path = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    // A symbolic link has a second parent.
    let target = fs::canonicalize(&path).ok().filter(|it| *it != path);
    let parents = [Some(&path), target.as_ref()].map(|it| it.and_then(|it| it.parent()));
    let parents = parents.into_iter().flatten();
    let found = (parents.clone().map(Path::to_owned))
        .chain(entries(&path))
        .chain(parents.flat_map(entries))
        .find(|dir| has_stopped_etcd(dir));
    let Some(etcd) = found else {
        return Ok(());
    };
    let reason = format!(
        "--data-dir is {}, which has nothing to adopt. If etcd's data is this member's, start with --data-dir {}. \
         To bootstrap a new, empty cluster, remove --adopt-etcd-data",
        path.display(),
        rusd_proto::shell::path(&etcd)
    );
    Err(DataDirError::NotAdopted { path: etcd, reason })
}

/// etcd's data may still be further away.
pub(crate) fn warn_of_nothing_adopted(data_dir: &Path) {
    warn!(
        path = %data_dir.display(),
        "nothing was adopted, because the directory has no data of etcd; check --data-dir unless this cluster is new"
    );
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().take(ENTRIES_MAX);
    let mut paths: Vec<_> = entries.flatten().map(|it| it.path()).collect();
    paths.sort();
    paths
}

/// A running etcd locks its backend. An adoption replaces that file with a directory.
fn has_stopped_etcd(dir: &Path) -> bool {
    let backend = Layout::new(dir, None).place(Part::Store);
    let is_unlocked = |file| {
        !matches!(
            HeldLock(file).try_lock_shared(),
            Err(TryLockError::WouldBlock)
        )
    };
    backend.is_file() && File::open(&backend).is_ok_and(is_unlocked)
}
