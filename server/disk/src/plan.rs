//! Decides what a start does with a data directory: refuse it, or take the next step towards format 2.
//!
//! The decision depends only on what is on disk. A start that follows a crash therefore continues where the last one
//! stopped. Format 1 has `FORMAT`, `LOCK`, `log/` and `store/` at the top of the directory, and is migrated like this:
//!
//! ```text
//!   Prepare      create member/snap/db/         etcd and readers of format 1 refuse the directory from here on
//!   Mark         overwrite the old FORMAT       records that member/ has begun to receive the data
//!   Move         log/   to member/wal/          one rename each; a link if the directory cannot be renamed
//!   Move         store/ to member/snap/db/
//!   WriteFormat  write member/FORMAT            member/ is complete
//!   Clean        remove the old LOCK and FORMAT
//! ```

/// What `FORMAT` at the top of the data directory says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Top {
    #[default]
    Absent,
    Format1,
    /// A migration has begun to move data into `member/`.
    Marked,
}

/// One of the two directories that hold data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Log,
    Store,
}

/// The state of a part at its place of format 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Old {
    /// There is nothing to migrate.
    #[default]
    Absent,
    /// It holds data that `member/` does not have.
    Unmoved,
    /// It is a symbolic link, and `member/` has a link to the same directory.
    Relinked,
    /// It cannot be renamed, and `member/` has a link to it.
    Pinned,
}

/// What is in a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    pub top: Top,
    pub log: Old,
    pub store: Old,
    /// `member/FORMAT` exists.
    pub has_format: bool,
    /// `member/snap` exists.
    pub has_snap: bool,
    /// `member/snap/db` is a directory.
    pub has_store_dir: bool,
    /// `member/` holds storage or a log of rusd.
    pub has_data: bool,
    /// `member/wal` holds a log, and `--wal-dir` names another directory.
    pub has_unused_log: bool,
    /// `member/` holds files that neither server writes.
    pub has_foreign_files: bool,
    /// `member/` holds data of etcd.
    pub has_etcd_data: bool,
    /// `--wal-dir` holds a log of rusd.
    pub wal_dir_has_log: bool,
    /// `--wal-dir` holds a log of etcd.
    pub wal_dir_has_etcd_log: bool,
    /// A restore has not finished.
    pub is_restoring: bool,
}

impl Found {
    /// Whether data is still at a place of format 1 only.
    pub(super) fn has_unmoved_data(&self) -> bool {
        [self.log, self.store].contains(&Old::Unmoved)
    }

    /// Whether a process that knows only format 1 may be using the directory.
    pub(super) fn needs_old_lock(&self) -> bool {
        self.top != Top::Absent || self.has_unmoved_data()
    }

    fn part_that_is(&self, state: Old) -> Option<Part> {
        let parts = [(Part::Log, self.log), (Part::Store, self.store)];
        let found = parts.into_iter().find(|(_, old)| *old == state);
        found.map(|(part, _)| part)
    }
}

/// A change to the directory. Each can be repeated, and is synced before the next begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Prepare,
    Mark,
    Move(Part),
    /// Removes the old link of a [`Old::Relinked`] part.
    Unlink(Part),
    WriteFormat,
    Clean,
}

/// Why a directory is not used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Etcd,
    BothServers,
    Unfinished,
    Foreign,
    TwoLayouts,
    MemberRemoved,
    LogWithoutMember,
    TwoLogs,
}

/// The next step, or None if the directory has format 2 and is ready.
pub(super) fn next(found: &Found) -> Result<Option<Step>, Refusal> {
    if let Some(refusal) = refusal(found) {
        return Err(refusal);
    }
    let is_moving = found.top == Top::Marked && found.has_unmoved_data();
    Ok(if !found.has_store_dir && !is_moving {
        Some(Step::Prepare)
    } else if let Some(part) = found.part_that_is(Old::Unmoved) {
        Some(if is_moving {
            Step::Move(part)
        } else {
            Step::Mark
        })
    } else if let Some(part) = found.part_that_is(Old::Relinked) {
        Some(Step::Unlink(part))
    } else if !found.has_format {
        Some(Step::WriteFormat)
    } else if found.top != Top::Absent && found.part_that_is(Old::Pinned).is_none() {
        // With a pinned part the mark stays. Without it, that part would be migrated again once member/ is deleted.
        Some(Step::Clean)
    } else {
        None
    })
}

fn refusal(found: &Found) -> Option<Refusal> {
    let is_unmoved = found.has_unmoved_data();
    let has_rusd_data = is_unmoved || found.has_data;
    let has_member = found.has_format || found.has_data;
    let is_marked = found.top == Top::Marked;
    let has_etcd_files = found.has_etcd_data || found.wal_dir_has_etcd_log;
    let has_outside_log = found.wal_dir_has_log || found.wal_dir_has_etcd_log;
    let rules = [
        (
            has_etcd_files && (has_rusd_data || found.wal_dir_has_log),
            Refusal::BothServers,
        ),
        (found.has_etcd_data, Refusal::Etcd),
        (found.is_restoring, Refusal::Unfinished),
        (found.has_foreign_files && !has_member, Refusal::Foreign),
        // A migration writes member/FORMAT after the last move, and moves nothing before the mark.
        (
            is_unmoved && (found.has_format || found.has_data && !is_marked),
            Refusal::TwoLayouts,
        ),
        // It creates member/snap before the mark.
        (
            is_unmoved && is_marked && !found.has_snap,
            Refusal::MemberRemoved,
        ),
        (
            has_outside_log && !has_member && !is_unmoved && found.top != Top::Format1,
            Refusal::LogWithoutMember,
        ),
        (
            found.wal_dir_has_log && found.has_unused_log,
            Refusal::TwoLogs,
        ),
    ];
    let broken = rules.into_iter().find(|(applies, _)| *applies);
    broken.map(|(_, refusal)| refusal)
}
