//! Finds data around an empty data directory, which suggests a wrong `--data-dir`. Nothing here writes.

use crate::held_lock::HeldLock;
use crate::layout::{Layout, has_etcd_log};
use crate::plan::Part;
use crate::{DataDir, DataDirError, log};
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

/// How many entries of one directory are examined.
const ENTRIES_MAX: usize = 4096;

/// Whether neither server has data in this directory. A start that failed early may have left other files.
pub fn is_unused(data_dir: &Path, wal_dir: Option<&Path>) -> bool {
    match DataDir::open_in_place(&Layout::new(data_dir, wal_dir)) {
        Ok(held) => held.as_ref().is_none_or(log::is_unused),
        // `--wal-dir` is right, and `--data-dir` is not.
        Err(DataDirError::LogWithoutMember { log, .. }) => has_etcd_log(&log).unwrap_or(false),
        Err(_) => false,
    }
}

/// The parent, child or sibling that holds the data of a stopped etcd.
pub fn stopped_etcd(data_dir: &Path) -> Option<PathBuf> {
    let parents = parents(data_dir);
    let siblings = parents.iter().flat_map(|it| entries(it));
    let mut all = (parents.iter().cloned().chain(entries(data_dir))).chain(siblings);
    all.find(|dir| has_stopped_etcd(dir))
}

/// The parent or child that holds the data of a stopped rusd. Siblings are usually other members.
pub fn stopped_rusd(data_dir: &Path) -> Option<PathBuf> {
    let is_stopped = |dir: &Path| {
        let held = DataDir::open_in_place(&Layout::new(dir, None));
        held.is_ok_and(|it| it.is_some_and(|it| !log::is_unused(&it)))
    };
    let mut all = parents(data_dir).into_iter().chain(entries(data_dir));
    all.find(|dir| DataDir::has_data(dir) && is_stopped(dir))
}

/// A symbolic link has a second parent.
fn parents(dir: &Path) -> Vec<PathBuf> {
    let path = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let target = fs::canonicalize(&path).ok().filter(|it| *it != path);
    let both = [Some(path), target].into_iter().flatten();
    both.filter_map(|it| it.parent().map(Path::to_owned))
        .collect()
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
