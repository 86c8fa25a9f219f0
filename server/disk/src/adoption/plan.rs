//! The operations that replace etcd's files with the staged ones.
//!
//! ```text
//!   Stage    fill snap/adopting/ and wal/adopting/     etcd still starts, and ignores both
//!   Commit   create the directory snap/.touch          etcd refuses to start from here on; rusd finishes
//!   Keep     wal/X  to wal/etcd-kept-N/X.kept          the WAL, oldest file first
//!            snap/X to snap/etcd-kept-N/X.kept         the backend and the snapshot files
//!   Install  wal/adopting/X   to wal/X
//!            snap/adopting/db to snap/db
//!   Format   write FORMAT                              the directory is rusd's
//!   Clean    remove snap/.touch and both adopting/
//! ```
//!
//! The first thing that etcd does with `snap/` is to write a file `.touch` in it, as a test. A directory of that name
//! makes it exit before it opens or creates anything. No rename leaves `snap/` or `wal/`, so either may be on a file
//! system of its own.
//!
//! The plan depends only on what is on disk, so a start after a crash plans the remainder.

use crate::naming::is_etcds;
use crate::small_files::Place;
use std::path::{Path, PathBuf};

const KEPT_PREFIX: &str = "etcd-kept-";
pub(super) const STAGING: &str = "adopting";

/// The content of the file `member` in a kept directory. Its name keeps etcd from using that as a data directory.
const KEPT_NOTE: &str = "\
These are etcd's files from before rusd adopted this member. They can be deleted.
Never start etcd on them: the member has voted and acknowledged writes since. Use `rusdutl revert` to go back to etcd.
";

/// The directories of a member.
#[derive(Clone, Debug)]
pub(super) struct Places {
    pub member: PathBuf,
    pub snap: PathBuf,
    /// `--wal-dir`, or its default.
    pub wal: PathBuf,
}

impl Places {
    /// Holds the staged storage and the notes of the adoption.
    pub fn staging(&self) -> PathBuf {
        self.snap.join(STAGING)
    }

    pub(crate) fn staged_store(&self) -> PathBuf {
        self.staging().join("db")
    }

    pub(crate) fn staged_log(&self) -> PathBuf {
        self.wal.join(STAGING)
    }

    /// etcd's backend, and later rusd's storage.
    pub fn db(&self) -> PathBuf {
        self.snap.join("db")
    }

    pub fn guard(&self) -> PathBuf {
        self.snap.join(".touch")
    }
}

/// What is left to move.
#[derive(Clone, Debug, Default)]
pub(super) struct Unmoved {
    /// The name of the directories for etcd's files.
    pub kept: String,
    /// The files in `wal/`, sorted.
    pub wal: Vec<String>,
    /// The files in `snap/`.
    pub snap: Vec<String>,
    pub staged_log: Vec<String>,
    pub has_staged_store: bool,
}

/// A change to a directory. It may be lost in a power failure until that directory is synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Creates a directory, unless it exists.
    Create(PathBuf),
    /// Writes a file atomically, and syncs its directory.
    Write {
        dir: PathBuf,
        name: &'static str,
        text: &'static str,
    },
    Rename(PathBuf, PathBuf),
    /// Removes a directory and its content, if it exists.
    Remove(PathBuf),
    Sync(PathBuf),
}

use Operation::{Create, Remove, Rename, Sync, Write};

/// The steps from Commit to Format, or what a crash has left of them.
pub(super) fn switch(places: &Places, unmoved: &Unmoved, format: Operation) -> Vec<Operation> {
    let Places { member, snap, wal } = places;
    let (staging, staged_log) = (places.staging(), places.staged_log());
    // A killed process may have left any of these unsynced.
    let dirs = [&staged_log, wal, &staging, snap, member];
    let mut plan = Vec::from(dirs.map(|dir| Sync(dir.clone())));
    plan.extend([Create(places.guard()), Sync(snap.clone())]);

    let in_wal = |name: &&String| is_etcds(Place::Log, name);
    plan.extend(keep(wal, &unmoved.kept, unmoved.wal.iter().filter(in_wal)));
    let in_snap = |name: &&String| is_etcds(Place::Snap, name);
    plan.extend(keep(
        snap,
        &unmoved.kept,
        unmoved.snap.iter().filter(in_snap),
    ));

    let install = |name: &String| Rename(staged_log.join(name), wal.join(name));
    plan.extend(unmoved.staged_log.iter().map(install));
    if unmoved.has_staged_store {
        plan.push(Rename(places.staged_store(), places.db()));
    }
    plan.extend(dirs.map(|dir| Sync(dir.clone())));
    plan.push(format);
    plan
}

/// Moves files aside, under names that etcd does not look for.
fn keep<'a>(dir: &Path, kept: &str, names: impl Iterator<Item = &'a String>) -> Vec<Operation> {
    let kept = dir.join(kept);
    let note = Write {
        dir: kept.clone(),
        name: "member",
        text: KEPT_NOTE,
    };
    let mut plan = vec![Create(kept.clone()), Sync(dir.to_owned()), note];
    for name in names {
        plan.push(Rename(dir.join(name), kept.join(format!("{name}.kept"))));
        // The newest WAL file must be the last to go: a restart compares its checksum.
        if name.ends_with(".wal") {
            plan.extend([Sync(kept.clone()), Sync(dir.to_owned())]);
        }
    }
    plan.extend([Sync(kept), Sync(dir.to_owned())]);
    plan
}

/// The step Clean. `snap/adopting` marks the adoption as unfinished, so it goes last.
pub(super) fn clean(places: &Places) -> Vec<Operation> {
    vec![
        Sync(places.member.clone()),
        Remove(places.guard()),
        Remove(places.staged_log()),
        Sync(places.wal.clone()),
        Sync(places.snap.clone()),
        Remove(places.staging()),
        Sync(places.snap.clone()),
    ]
}

/// The number in the name of a kept directory.
pub(super) fn kept_number(name: &str) -> Option<u32> {
    name.strip_prefix(KEPT_PREFIX)?.parse().ok()
}

/// A name for the kept directories that no earlier adoption has used.
pub(super) fn kept_name(existing: &[String]) -> String {
    let numbers = existing.iter().filter_map(|name| kept_number(name));
    let highest = numbers.max().unwrap_or(0);
    format!("{KEPT_PREFIX}{}", u64::from(highest) + 1)
}

/// The incarnation number from which an adopted member counts its starts.
///
/// Peers remember the starts of a member that was rusd before it was reverted, and take a lower number for lost data.
/// The commit index has grown since then, and leaves room for a million starts. A stale copy of the directory has a
/// lower commit index, so the peers refuse it. `reverted` is the number that `rusdutl revert` has noted.
pub(super) fn first_incarnation(commit: u64, reverted: Option<u64>) -> u64 {
    let by_commit = commit.min(1 << 43) << 20;
    by_commit.max(reverted.unwrap_or(0))
}
