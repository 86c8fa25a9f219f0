//! What goes to a worker with each [`Job`](crate::Job), and what comes back with each [`Outcome`](crate::Outcome).
//! Those two types cannot grow, because programs match on them exhaustively.

use crate::core::Belief;
use crate::lineage::Lineage;
use rusd_archive::{Claim, Inventory, Note, Piece, Remark};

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
    /// Of the newest timeline, as far as the core knows.
    pub(crate) claim: Option<Claim>,
    /// For the member to store.
    pub(crate) lineage: Option<Lineage>,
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

/// What a worker has learned besides the outcome.
#[derive(Debug, Default)]
pub struct Facts {
    /// When the leader was asked, and its commit index.
    pub(crate) commit: Option<(u64, u64)>,
    pub(crate) store_clock: Option<Reading>,
    /// Of a survey.
    pub(crate) news: Option<News>,
    /// Whether the surveyed timeline has an entry of the log that the member had before it was forced.
    pub(crate) is_of_former_log: bool,
    /// Of a survey that has listed everything.
    pub(crate) overview: Option<Overview>,
    /// The timeline and the index of a log object that has got a note.
    pub(crate) noted: Option<(u32, u64)>,
    /// Of `List`.
    pub(crate) inventory: Option<Inventory>,
    /// Of `List`: the member's policy, with the longest retention in the cluster.
    pub(crate) policy: Option<rusd_archive::plan::Policy>,
    /// Whether the base snapshot of `Maintain` was read back whole.
    pub(crate) is_read_back: bool,
}

/// What the end of a listing shows about the newest timeline.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct News {
    /// When its newest object was written, by the store's clock.
    pub stored_ms: u64,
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
            stored_ms: inventory.catalog.stored_ms,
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

/// What only a whole listing shows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Overview {
    pub objects: u64,
    /// Whether any timeline has more than a claim.
    pub has_data: bool,
    pub is_encrypted: bool,
    /// The latest time of a base snapshot of the newest timeline.
    pub base_ms: u64,
}
