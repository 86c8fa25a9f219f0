//! Letters that several actors receive alike.

use crate::{MemberId, Reply, Term};

/// A member's part in Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Follows, or looks for a leader.
    #[default]
    Follower,
    /// Proposes what clients ask for, and sends it to the others.
    Leader,
    /// Receives the log without a vote.
    Learner,
}

/// Time passes, for an actor that does not [tick itself](crate::ticker). Coalesced: at most one is queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tick {
    /// Milliseconds of the member's [`Clock`](crate::Clock).
    pub now_ms: u64,
}

/// The Raft role or term of this member changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChanged {
    /// Whether this member leads, and has applied an entry of its term.
    pub role: Role,
    /// The term the role belongs to.
    pub term: Term,
    /// Who leads, if known.
    pub leader: Option<MemberId>,
}

/// Finish what is in hand, refuse what comes after, and answer when done.
#[derive(Debug)]
pub struct Stop {
    /// Answered when the actor has closed its files.
    pub reply: Reply<()>,
}
