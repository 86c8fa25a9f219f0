//! The steps that switch a data directory to etcd's files, once those are staged.
//!
//! The steps depend only on the names on disk, so a run after a crash continues where the last one stopped. Every
//! rename stays inside one directory. The log directory may therefore be on another file system.
//!
//! ```text
//!   Stage    write NAME.staged for each of etcd's files     the directory is still wholly rusd's
//!   Commit   replace member/FORMAT with a marker            rusd refuses it from here on
//!   Log      rusd's segments become NAME.reverted           etcd cannot open snap/db, which is a directory
//!            etcd's WAL and snap file get their names
//!   Store    snap/db becomes snap/db.reverted               etcd finds a WAL without its backend, and exits
//!   Backend  snap/db.staged becomes snap/db                 etcd can start
//!   Finish   remove member/LOCK and member/FORMAT           the directory is wholly etcd's
//! ```

use crate::layout::{FORMAT_FILE, LOCK_FILE};
use crate::naming::{self, REVERTED, STAGED, is_segment};
use crate::small_files::Place;
use crate::witness;

/// rusd's storage directory, and etcd's backend.
pub(super) const DB: &str = "db";

/// A directory in which names change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dir {
    Member,
    Snap,
    Log,
}

/// What is on disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    /// `member/FORMAT` is the marker.
    pub is_committed: bool,
    pub member: Vec<String>,
    pub snap: Vec<String>,
    pub log: Vec<String>,
}

/// A change on disk. Until its directory is synced, a power loss may undo it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Rename(Dir, String, String),
    Remove(Dir, String),
    Sync(Dir),
}

impl Dir {
    pub(super) fn place(self) -> Place {
        match self {
            Self::Member => Place::Member,
            Self::Snap => Place::Snap,
            Self::Log => Place::Log,
        }
    }
}

impl Found {
    /// Without the files that neither server has made.
    fn names(&self, dir: Dir) -> impl Iterator<Item = &String> {
        let all = match dir {
            Dir::Member => &self.member,
            Dir::Snap => &self.snap,
            Dir::Log => &self.log,
        };
        let place = dir.place();
        all.iter()
            .filter(move |it| naming::own(place, it).is_some() || naming::is_etcds(place, it))
    }

    fn has(&self, dir: Dir, suffix: &str) -> bool {
        self.names(dir).any(|name| name.ends_with(suffix))
    }

    /// Whether the log directory is the one in which a committed revert has staged its WAL.
    pub(super) fn has_staged_log(&self) -> bool {
        self.has(Dir::Log, ".wal.staged")
            || self.has(Dir::Log, ".wal") && self.has(Dir::Log, ".raftlog.reverted")
    }

    /// Whether only the last step is left, in which the log directory has no part.
    pub(super) fn is_switched(&self) -> bool {
        self.is_committed && !self.has(Dir::Snap, "db.staged")
    }

    /// Removes rusd's files with a suffix.
    pub(super) fn removals(&self, suffix: &str) -> Vec<Step> {
        let of = |dir| {
            let names = self.names(dir).filter(|name| name.ends_with(suffix));
            names.map(move |name| Step::Remove(dir, name.clone()))
        };
        let dirs = [Dir::Member, Dir::Snap, Dir::Log];
        dirs.into_iter().flat_map(of).collect()
    }

    /// Gives the staged files of a directory their names, except the two that have steps of their own.
    fn installs(&self, dir: Dir) -> impl Iterator<Item = Step> {
        let names = self.names(dir).filter_map(|name| name.strip_suffix(STAGED));
        let names = names.filter(|name| ![DB, FORMAT_FILE].contains(name));
        names.map(move |name| install(dir, name))
    }
}

fn install(dir: Dir, name: &str) -> Step {
    Step::Rename(dir, format!("{name}{STAGED}"), name.to_owned())
}

fn set_aside(dir: Dir, name: &str) -> Step {
    Step::Rename(dir, name.to_owned(), format!("{name}{REVERTED}"))
}

/// All remaining steps. Unless the revert is committed, this run must have staged the files.
pub(super) fn steps(found: &Found) -> Vec<Step> {
    use Dir::{Log, Member, Snap};
    let sync_all = || [Member, Snap, Log].map(Step::Sync);
    let mut steps = Vec::new();
    if !found.is_committed {
        // An earlier revert has left these.
        steps.extend(found.removals(REVERTED));
        // The copy would outlive the marker, and could overrule a damaged one.
        steps.push(Step::Remove(Member, format!("{FORMAT_FILE}.crc")));
        steps.extend(sync_all());
        steps.push(install(Member, FORMAT_FILE));
    }
    if !found.is_switched() {
        // A killed run may have taken a step without its sync.
        steps.extend(sync_all());
        let segments = found.names(Log).filter(|name| is_segment(name));
        steps.extend(segments.map(|name| set_aside(Log, name)));
        steps.extend(
            [LOCK_FILE, witness::NAME, rusd_raft::log::SPARE_FILE]
                .map(|name| Step::Remove(Log, name.to_owned())),
        );
        steps.push(Step::Sync(Log));
        for dir in [Member, Snap, Log] {
            steps.extend(found.installs(dir));
        }
        steps.extend(sync_all());
        // Otherwise `db` is missing, or it is the empty backend of an etcd that was started too early.
        if !found.is_committed || !found.has(Snap, "db.reverted") {
            steps.extend([set_aside(Snap, DB), Step::Sync(Snap)]);
        }
        steps.push(install(Snap, DB));
    }
    steps.push(Step::Sync(Snap));
    for name in [LOCK_FILE, FORMAT_FILE] {
        steps.extend([Step::Remove(Member, name.to_owned()), Step::Sync(Member)]);
    }
    steps
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::Dir::{Log, Member, Snap};
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    /// Each name, and what it refers to.
    type Names = BTreeMap<(Dir, String), &'static str>;

    /// In a directory, a name that goes and a name that comes.
    type Change = (Dir, Option<String>, Option<(String, &'static str)>);

    const RUSD: [(Dir, &str, &str); 5] = [
        (Member, "FORMAT", "format"),
        (Snap, "db", "storage"),
        (Log, "0000000000000001.raftlog", "segment 1"),
        (Log, "0000000000000002.raftlog", "segment 2"),
        (Log, "0000000000000001.rewrite", "rewrite"),
    ];
    const ETCD: [(Dir, &str, &str); 4] = [
        (Member, "INCARNATION", "incarnation"),
        (Snap, "db", "backend"),
        (Snap, "1-9.snap", "snap"),
        (Log, "0-9.wal", "wal"),
    ];

    /// The names that are durable, and the changes since.
    #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
    struct Disk {
        durable: Names,
        unsynced: Vec<Change>,
    }

    impl Disk {
        fn of(durable: Names) -> Self {
            let unsynced = Vec::new();
            Self { durable, unsynced }
        }

        /// The names if only the changes in the bit set `kept` survive.
        fn with(&self, kept: u32) -> Names {
            let mut names = self.durable.clone();
            let changes = self.unsynced.iter().enumerate();
            for (_, (dir, old, new)) in changes.filter(|(at, _)| kept & (1 << at) != 0) {
                names.retain(|key, _| key.0 != *dir || Some(&key.1) != old.as_ref());
                names.extend(new.clone().map(|(name, file)| ((*dir, name), file)));
            }
            names
        }

        fn names(&self) -> Names {
            self.with(u32::MAX)
        }

        fn found(&self) -> Found {
            let names = self.names();
            let of = |dir| {
                let keys = names.keys().filter(|key| key.0 == dir);
                keys.map(|key| key.1.clone()).collect()
            };
            Found {
                is_committed: get(&names, Member, "FORMAT") == Some("marker"),
                member: of(Member),
                snap: of(Snap),
                log: of(Log),
            }
        }

        fn take(&mut self, step: Step) {
            match step {
                Step::Rename(dir, from, to) => {
                    let names = self.names();
                    // Neither a directory nor a file can replace a directory.
                    let replaced = get(&names, dir, &to);
                    assert!(!matches!(replaced, Some("storage" | "older")), "{to}");
                    let file = get(&names, dir, &from).unwrap();
                    self.unsynced.push((dir, Some(from), Some((to, file))));
                }
                Step::Remove(dir, name) if get(&self.names(), dir, &name).is_some() => {
                    self.unsynced.push((dir, Some(name), None));
                }
                Step::Remove(..) => {}
                Step::Sync(dir) => {
                    let names = self.names();
                    self.durable.retain(|key, _| key.0 != dir);
                    let synced = names.into_iter().filter(|(key, _)| key.0 == dir);
                    self.durable.extend(synced);
                    self.unsynced.retain(|change| change.0 != dir);
                }
            }
        }

        /// What a run does before the commit point.
        fn stage(&mut self) {
            for (dir, name, file) in ETCD.into_iter().chain([(Member, "FORMAT", "marker")]) {
                let name = format!("{name}{STAGED}");
                if get(&self.names(), dir, &name).is_none() {
                    self.unsynced.push((dir, None, Some((name, file))));
                }
            }
        }
    }

    fn get(names: &Names, dir: Dir, name: &str) -> Option<&'static str> {
        names.get(&(dir, name.to_owned())).copied()
    }

    fn has_all(names: &Names, files: &[(Dir, &str, &str)]) -> bool {
        let has = |(dir, name, file): &(Dir, &str, &str)| get(names, *dir, name) == Some(*file);
        files.iter().all(has)
    }

    /// What must hold whenever a server may be started.
    fn assert_safe(names: &Names) {
        let (db, has_wal) = (get(names, Snap, DB), get(names, Log, "0-9.wal").is_some());
        assert!(
            db == Some("storage") || has_wal,
            "etcd bootstraps: {names:?}"
        );
        assert!(db != Some("backend") || has_all(names, &ETCD), "{names:?}");
        for (_, _, file) in &RUSD[1..] {
            assert!(names.values().any(|kept| kept == file), "{names:?}");
        }
        match get(names, Member, "FORMAT") {
            Some("format") => assert!(has_all(names, &RUSD) && !has_wal, "{names:?}"),
            Some(_) => {}
            None => {
                let is_rusds = |key: &(Dir, String)| is_segment(&key.1) || key.1 == "LOCK";
                assert!(
                    has_all(names, &ETCD) && !names.keys().any(is_rusds),
                    "{names:?}"
                );
            }
        }
    }

    /// Any number of runs end after any step: by a kill, or by a power loss that keeps any of the unsynced changes.
    #[test]
    fn a_kill_or_a_power_loss_at_any_step_is_safe_and_the_next_run_completes() {
        let others = [
            (Member, "LOCK", "lock"),
            (Log, "LOCK", "lock"),
            (Snap, "db.reverted", "older"),
            (Log, "0000000000000001.raftlog.reverted", "older"),
        ];
        let mut first = Disk::default();
        for (dir, name, file) in RUSD.into_iter().chain(others) {
            first.durable.insert((dir, name.to_owned()), file);
        }
        let (mut seen, mut open) = (BTreeSet::from([first.clone()]), vec![first]);
        while let Some(mut disk) = open.pop() {
            match get(&disk.names(), Member, "FORMAT") {
                Some("format") => disk.stage(),
                Some(_) => assert!(disk.found().has_staged_log()),
                None => continue,
            }
            for step in steps(&disk.found()) {
                disk.take(step);
                let mut ends = vec![disk.clone()];
                for kept in 0..1 << disk.unsynced.len() {
                    let mut durable = disk.with(kept);
                    assert_safe(&durable);
                    ends.push(Disk::of(durable.clone()));
                    // An etcd that is started creates its backend before it fails.
                    durable.entry((Snap, DB.to_owned())).or_insert("empty");
                    ends.push(Disk::of(durable));
                }
                open.extend(ends.into_iter().filter(|end| seen.insert(end.clone())));
            }
            assert!(disk.unsynced.is_empty());
            assert_eq!(get(&disk.durable, Member, "FORMAT"), None);
            assert!(!disk.durable.values().any(|file| *file == "older"));
        }
        assert!(seen.len() > 100, "{}", seen.len());
    }
}
