//! What the connections to other members receive, besides Raft's messages: requests that only the leader can answer.

use crate::{Index, LeaseId, MemberId, Reply, Term};
use bytes::Bytes;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{LeaseTimeToLiveResponse, Member};

/// Send a member a snapshot: the log does not have any more what it lacks, or is much larger. The result is in
/// [`PeerEvent::SnapshotSent`](crate::raft::PeerEvent::SnapshotSent).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendSnapshot {
    /// Who needs it.
    pub member: MemberId,
    /// In which this member leads.
    pub term: Term,
    /// The leader goes on after this entry at the earliest: an older snapshot is of no use.
    pub log_begins_after: Index,
}

/// A request for the leader, which another member is. It is asked once; if it cannot be reached the answer is
/// [`EtcdError::NotLeader`].
#[derive(Debug)]
pub struct AskLeader {
    /// The leader, as far as is known.
    pub leader: MemberId,
    /// What it is asked.
    pub question: LeaderQuestion,
}

/// What only a leader can answer.
#[derive(Debug)]
pub enum LeaderQuestion {
    /// Renew a lease.
    Renew {
        /// Which; it need not exist.
        lease: LeaseId,
        /// Seconds granted, or 0 if it does not exist.
        reply: Reply<Result<i64, EtcdError>>,
    },
    /// What is left of a lease.
    TimeToLive {
        /// Which; it need not exist.
        lease: LeaseId,
        /// Whether to list its keys.
        keys: bool,
        /// None if it does not exist.
        reply: Reply<Result<Option<LeaseTimeToLiveResponse>, EtcdError>>,
    },
    /// Give a learner a vote.
    Promote {
        /// The learner.
        member: MemberId,
        /// The client's, for a leader that wants to see for itself who asks.
        token: Option<Bytes>,
        /// The members, once that is done.
        reply: Reply<Result<Vec<Member>, EtcdError>>,
    },
}
