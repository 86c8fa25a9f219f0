//! The messages around a voluntary change of leader.

use crate::{Index, MemberId, Reply, Term};
use rusd_proto::EtcdError;

/// From the leadership actor to Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderCommand {
    /// Step down at the next heartbeat, if this member still leads in that term.
    Resign(Term),
    /// Who should take over from this leader, the best last.
    Successors(Vec<MemberId>),
}

/// From the shutdown to the leadership actor: hand leadership to the best successor.
#[derive(Debug)]
pub struct HandOver {
    /// It is dropped if there is no successor. The caller needs a timeout of its own.
    pub reply: Reply<Result<(), EtcdError>>,
}

impl HandOver {
    /// A request whose outcome goes to `reply`.
    pub fn new(reply: Reply<Result<(), EtcdError>>) -> Self {
        Self { reply }
    }
}

/// From the members actor to the leadership actor, once: this member has published itself through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Joined;

/// A message to the leader for `--leader-priority`. It may be lost.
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
