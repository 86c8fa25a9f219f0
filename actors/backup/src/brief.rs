//! What goes to a worker with each [`Job`](crate::Job), and what comes back with each [`Outcome`](crate::Outcome).
//! Those two types cannot grow, because programs match on them exhaustively.

use crate::core::{Belief, Config, Options};
use crate::relation::Relation;
use rusd_backup_archive::{Claim, Inventory, Lines, Note, Piece, Remark, Sweep};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Another clock, at a moment of the member's monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    pub(crate) taken_ms: u64,
    time_ms: u64,
}

impl Reading {
    /// At `taken_ms` of the monotonic clock, the other showed `time_ms` since 1970.
    pub fn new(taken_ms: u64, time_ms: u64) -> Self {
        Self { taken_ms, time_ms }
    }

    pub(crate) fn offset_ms(self) -> i64 {
        let signed = |ms: u64| ms.min(1 << 62).cast_signed();
        signed(self.time_ms) - signed(self.taken_ms)
    }
}

/// What the core tells a worker besides the job. With the default, the worker trusts the wall clock.
#[derive(Clone, Debug, Default)]
pub struct Brief {
    pub(crate) belief: Option<Belief>,
    /// Of the head, as far as the core knows.
    pub(crate) claim: Option<Claim>,
    /// Whether the head is known to be the member's.
    pub(crate) is_own: bool,
    /// The last timeline that was, and its last entry then.
    pub(crate) accepted: Option<(Claim, u64)>,
    pub(crate) config: Option<Config>,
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

impl Brief {
    /// The index through which this process has seen a timeline to be its own.
    pub(crate) fn proven(&self, claim: &Claim) -> Option<u64> {
        let is_claimed_here = self
            .config
            .is_some_and(|it| (it.claim_id, it.member) == (claim.id, claim.member));
        let accepted = self.accepted.filter(|it| it.0 == *claim).map(|it| it.1);
        accepted.or(is_claimed_here.then_some(claim.start.point.index))
    }
}

/// What a worker has learned besides the outcome.
#[derive(Debug, Default)]
pub struct Facts {
    /// When the leader was asked, and its commit index.
    pub(crate) commit: Option<(u64, u64)>,
    pub(crate) store_clock: Option<Reading>,
    /// Of a survey.
    pub(crate) news: Option<News>,
    pub(crate) relation: Option<Relation>,
    /// Of a survey that has listed all timelines.
    pub(crate) overview: Option<Overview>,
    /// The timeline and the index of a log object that has got a note.
    pub(crate) noted: Option<(u32, u64)>,
    /// Of `List`.
    pub(crate) inventory: Option<Inventory>,
    pub(crate) sweep: Option<Sweep>,
    /// The pages that a survey or `List` has read.
    pub(crate) pages: u64,
    /// Of `List`: the IDs of the members, if they are known.
    pub(crate) members: Vec<u64>,
    /// Of `List`: the member's policy, with the longest retention in the cluster.
    pub(crate) policy: Option<rusd_backup_archive::plan::Policy>,
    /// Whether the base snapshot of `Maintain` was read back whole.
    pub(crate) is_read_back: bool,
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
    /// Whether another cluster takes the member's timeline to have ended.
    pub is_replaced: bool,
    /// Whether the member has had an archive at any URL.
    pub had_archive: bool,
    pub is_encrypted: bool,
    /// The latest time of a base snapshot of the head.
    pub base_ms: u64,
}
