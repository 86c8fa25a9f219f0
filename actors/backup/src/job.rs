//! What the core asks of the workers, and what they report.

use crate::core::Belief;
use rusd_backup_archive::plan::Plan;
use rusd_backup_archive::segment::Mark;
use rusd_backup_archive::{ArchiveError, Base, Catalog, Claim, LogObject, Result, Tip};

/// Work that may block. Each job gets exactly one [`Outcome`].
#[derive(Clone, Debug)]
pub enum Job {
    /// Find the end of the member's timeline.
    Survey {
        /// The timeline and the tip that the last survey found.
        since: Option<(u32, Tip)>,
        /// Whether to list older objects too.
        is_full: bool,
    },
    /// Check whether the member's log continues the archived one.
    Compare {
        /// The end of the archived log.
        tip: Tip,
        /// The member's applied index.
        applied: u64,
        /// Whether to ask the leader for the commit index if the tip is beyond `applied`.
        asks_leader: bool,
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

impl Job {
    /// Whether it may take minutes. One such job runs at a time, beside one of the others.
    pub fn is_slow(&self) -> bool {
        matches!(self, Self::List | Self::Maintain { .. })
    }
}

/// The result of a [`Job`].
#[derive(Debug)]
pub enum Outcome {
    /// Of `Survey`.
    Surveyed(Result<Head>),
    /// Of `Compare`.
    Compared(Verdict),
    /// Of `Claim`. None without a quorum, or if another member has claimed the number.
    Claimed(Result<Option<Claim>>),
    /// Of `Upload` and `Idle`.
    Uploaded(Result<Uploaded>),
    /// Of `List`.
    Listed(Result<Catalog>),
    /// Of `Maintain`.
    Maintained(Maintained),
}

/// The member's timeline, or the newest one if it has none. The default is that of an empty archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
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
pub enum Verdict {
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
    /// This object was written.
    Object(LogObject),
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
#[non_exhaustive]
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
