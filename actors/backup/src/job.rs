//! What the core asks of the workers, and what they report.

use crate::core::{Belief, Config, Options, Reading};
use crate::relation::Relation;
use rusd_backup_archive::plan::{Plan, Policy};
use rusd_backup_archive::segment::Mark;
use rusd_backup_archive::{
    ArchiveError, Base, Claim, Inventory, Lines, LogObject, Note, OtherLine, Piece, Remark, Result,
    Sweep, Tip,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Work that may block, with the core's state at its start. Each job gets exactly one [`Outcome`].
#[derive(Clone, Debug)]
pub struct Job {
    /// What to do.
    pub task: Task,
    pub(crate) belief: Belief,
    /// Of the head, as far as the core knows.
    pub(crate) claim: Option<Claim>,
    /// Whether the head is known to be the member's.
    pub(crate) is_own: bool,
    /// The last timeline that was, and its last entry then.
    pub(crate) accepted: Option<(Claim, u64)>,
    pub(crate) config: Config,
    pub(crate) options: Options,
    /// The claims that the last full survey found.
    pub(crate) lines: Arc<Lines>,
    /// The ends of the logs that it found.
    pub(crate) ends: Arc<BTreeMap<u32, u64>>,
    /// Maintenance checks the head's log for holes, so a survey need not delay the uploads to list it.
    pub(crate) is_maintained: bool,
    /// Where `List` continues to look for obsolete objects.
    pub(crate) sweep: Sweep,
    /// When the last survey that succeeded had started.
    pub(crate) surveyed_ms: Option<u64>,
    /// A claim replaces all other lines.
    pub(crate) takes_over: bool,
    /// A survey also asks the leader for the commit index.
    pub(crate) asks_commit: bool,
    /// A survey first writes this note.
    pub(crate) announces: Option<Note>,
    /// A log object that ends after this timeline and index gets a note.
    pub(crate) notes_after: Option<(u32, u64)>,
    /// What the last survey found.
    pub(crate) news: News,
    /// The objects that maintenance reads back.
    pub(crate) pieces: Vec<Piece>,
    /// Whether the archive has a restorable point of this cluster.
    pub(crate) has_backup: bool,
}

impl Job {
    /// The index through which this process has seen a timeline to be its own.
    pub(crate) fn proven(&self, claim: &Claim) -> Option<u64> {
        let is_claimed_here =
            (self.config.claim_id, self.config.member) == (claim.id, claim.member);
        let accepted = self.accepted.filter(|it| it.0 == *claim).map(|it| it.1);
        accepted.or(is_claimed_here.then_some(claim.start.point.index))
    }
}

/// What a [`Job`] does.
#[derive(Clone, Debug)]
pub enum Task {
    /// Find the end of the member's timeline.
    Survey {
        /// The timeline and the tip that the last survey found.
        since: Option<(u32, Tip)>,
        /// Whether to list older objects too.
        is_full: bool,
    },
    /// Start a timeline, if the cluster has a quorum. The worker fills in the anchor.
    Claim(Claim),
    /// Upload one segment.
    Upload {
        /// Its timeline.
        claim: Claim,
        /// The tip that it follows.
        from: Tip,
        /// The marks after that. The segment ends at the last one, or earlier if it is full.
        marks: Vec<Mark>,
    },
    /// Record that the log still ends at a tip.
    Idle {
        /// Its timeline.
        timeline: u32,
        /// The tip.
        tip: Tip,
        /// Whether to record that for the present time, which a quorum must confirm.
        is_heartbeat: bool,
    },
    /// List what maintenance needs.
    List,
    /// Upload a base snapshot if one is due and the cluster has a quorum, then merge and delete.
    Maintain {
        /// The current timeline.
        claim: Claim,
        /// The earliest time that the base may have. None if no base is due.
        base_from_ms: Option<u64>,
        /// What to merge and delete.
        plan: Plan,
    },
}

impl Task {
    /// Whether it may take minutes. One such job runs at a time, beside one of the others.
    pub fn is_slow(&self) -> bool {
        matches!(self, Self::List | Self::Maintain { .. })
    }
}

/// The result of a [`Job`].
#[derive(Debug)]
pub enum Outcome {
    /// Of `Survey`.
    Surveyed {
        /// What it has found.
        survey: Result<Box<Survey>>,
        /// When the leader was asked, and its commit index.
        commit: Option<(u64, u64)>,
        /// The pages that it has read.
        pages: u64,
    },
    /// Of `Claim`. None without a quorum, or if another member has claimed the number.
    Claimed(Result<Option<Claim>>),
    /// Of `Upload` and `Idle`.
    Uploaded(Result<Uploaded>),
    /// Of `List`.
    Listed {
        /// What it has found.
        listing: Result<Box<Listing>>,
        /// Where the next one continues to look for obsolete objects.
        sweep: Sweep,
        /// The pages that it has read.
        pages: u64,
    },
    /// Of `Maintain`.
    Maintained(Maintained),
}

/// The result of a survey that has not failed.
#[derive(Debug)]
pub struct Survey {
    pub(crate) head: Head,
    pub(crate) relation: Relation,
    pub(crate) news: News,
    pub(crate) store_clock: Option<Reading>,
    /// None unless it has listed all timelines.
    pub(crate) overview: Option<Overview>,
}

/// What the end of a listing shows about the head.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct News {
    pub keys: Option<Note>,
    /// The number of notes on damage.
    pub damages: usize,
    /// The time of the last attempt at a proof.
    pub attempt_ms: Option<u64>,
    /// The time and the duration of the last replay that matched.
    pub proof: Option<(u64, u64)>,
    /// When the checksums last matched.
    pub check_ms: Option<u64>,
}

impl News {
    pub fn of(inventory: &Inventory, timeline: u32) -> Self {
        let mut news = Self {
            keys: inventory.keys(timeline),
            ..Self::default()
        };
        for Note {
            time_ms, remark, ..
        } in inventory.notes(timeline)
        {
            match remark {
                Remark::Attempt => news.attempt_ms = Some(time_ms),
                Remark::Proof { took_ms } => news.proof = Some((time_ms, took_ms)),
                Remark::Check => news.check_ms = Some(time_ms),
                Remark::Damage { .. } => news.damages += 1,
                _ => {}
            }
        }
        news
    }
}

/// What only a full survey shows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overview {
    pub ends: Arc<BTreeMap<u32, u64>>,
    pub last_timeline: u32,
    pub lines: Arc<Lines>,
    /// The number of lines beside the member's.
    pub forks: usize,
    pub other_line: Option<OtherLine>,
    /// Whether another cluster takes the member's timeline to have ended.
    pub is_replaced: bool,
    /// Whether the member has had an archive at any URL.
    pub had_archive: bool,
    pub is_encrypted: bool,
    /// The latest time of a base snapshot of the head.
    pub base_ms: u64,
}

/// The result of a listing that has not failed.
#[derive(Debug)]
pub struct Listing {
    pub(crate) inventory: Inventory,
    /// The IDs of the members, if they are known.
    pub(crate) members: Vec<u64>,
    /// The member's policy, with the longest retention in the cluster.
    pub(crate) policy: Policy,
}

/// The member's timeline, or the newest one if it has none. The default is that of an empty archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// Its number.
    pub timeline: u32,
    /// Its claim, unless that is missing.
    pub claim: Option<Claim>,
    /// The end of its log.
    pub tip: Tip,
    /// Whether the tip is restorable.
    pub is_restorable: bool,
    /// The time of the archive's newest restorable point.
    pub newest_ms: Option<u64>,
    /// Whether another member has uploaded since the last survey.
    pub has_rival: bool,
}

/// How the member's log relates to the archived one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It contains the tip.
    Same,
    /// It cannot tell yet: the member has not applied that far.
    Behind,
    /// It cannot tell any more: the entries are truncated.
    Gone,
    /// It is another log: the cluster was restored or created anew.
    Differs,
}

/// The result of an upload that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uploaded {
    /// An object was written.
    Object {
        /// The object.
        object: LogObject,
        /// Whether it has got a note.
        is_noted: bool,
    },
    /// No quorum confirmed that the cluster is idle, or the member has yet to apply the next segment.
    Unconfirmed,
    /// The member's log no longer has the entries, or the timeline has gone on without them.
    Gone,
}

/// The result of maintenance.
#[derive(Debug, Default)]
pub struct Maintained {
    /// The base that was uploaded.
    pub base: Option<Base>,
    /// Whether a base was written, even if it cannot be used.
    pub has_written_base: bool,
    /// Whether it was read back whole.
    pub is_read_back: bool,
    /// The index through which the current timeline has a damaged object, or 0.
    pub damaged_through: u64,
    /// The first error. The other steps were still tried.
    pub error: Option<ArchiveError>,
}

/// The task of proving that the newest point is restorable.
#[derive(Clone, Copy, Debug)]
pub struct Proof {
    pub(crate) timeline: u32,
    /// Identifies the attempt among the members.
    pub(crate) attempt_ms: u64,
    pub(crate) belief: Belief,
    /// False if the member cannot decrypt the archive.
    pub(crate) replays: bool,
    /// The time between uploads.
    pub(crate) interval_ms: u64,
}

/// The result of a [`Proof`] that has not failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proved {
    /// Another member has begun it.
    ByAnother,
    /// A restore matches the member.
    Replayed {
        /// How long it took.
        took_ms: u64,
    },
    /// All objects match their checksums.
    Checksums {
        /// Why there was no restore.
        reason: String,
    },
}
