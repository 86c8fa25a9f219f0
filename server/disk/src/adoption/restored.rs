//! Recognizes a directory that etcd's snapshot restore has just made.
//!
//! Installers have that restore built in and cannot pass a flag afterwards. Such a directory holds nothing that its
//! snapshot lacks, so it is adopted without `--adopt-etcd-data`.

use super::plan::{Places, STAGING};
use super::{EtcdDir, places};
use crate::layout::{LOCK_FILE, Layout, names};
use std::path::Path;

const WAL_FILE: &str = "0000000000000000-0000000000000000.wal";

/// Whether the directory has exactly the files that a restore writes, beside those of an interrupted adoption.
pub(super) fn has_only_its_files(layout: &Layout) -> bool {
    let Places { member, snap, wal } = places(layout);
    let listed = |dir: &Path, ignored: &[&str]| {
        let mut names = names(dir).ok()?;
        names.retain(|name| !ignored.contains(&name.as_str()));
        Some(names)
    };
    let is_first_snapshot = |name: &str| {
        let index = name.strip_prefix("0000000000000001-");
        index.is_some_and(|index| index.ends_with(".snap"))
    };
    listed(&member, &["snap", "wal", LOCK_FILE]).is_some_and(|names| names.is_empty())
        && listed(&wal, &[STAGING]).is_some_and(|names| names == [WAL_FILE])
        && listed(&snap, &[STAGING, "db"])
            .is_some_and(|names| matches!(&names[..], [name] if is_first_snapshot(name)))
}

impl EtcdDir {
    /// Whether the WAL is exactly what the restore wrote for the backend. Anything unreadable is a doubt.
    pub(super) fn is_just_restored(&self) -> bool {
        let read = self.read_member(&places(&self.layout), 0);
        read.is_ok_and(|adoptee| adoptee.is_just_restored())
    }
}
