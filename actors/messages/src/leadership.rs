//! What members send to their leader for `--leader-priority`.

use crate::{Index, MemberId, Term};

/// A message to the leader. It may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The addressee of a notice that is sent, or the sender of one that has arrived.
    pub peer: MemberId,
    /// The leader's term, as the sender knows it.
    pub term: Term,
    /// What it says.
    pub kind: NoticeKind,
}

/// What a [`Notice`] says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeKind {
    /// The sender is healthy and can lead.
    Bid {
        /// Its `--leader-priority`.
        priority: u32,
        /// Its applied index.
        applied: Index,
    },
    /// The sender has transferred leadership to the addressee because an operator asked for it.
    Hold,
}

/// A `MoveLeader` request that this member has accepted as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderMove {
    /// The member that is to lead.
    pub target: MemberId,
    /// The term in which this member led.
    pub term: Term,
    /// When, by the member's [`Clock`](crate::Clock).
    pub at_ms: u64,
}
