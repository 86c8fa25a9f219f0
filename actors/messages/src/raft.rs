//! What Raft receives.

use crate::{Index, MemberId, Reply, RequestId, Term};
use bytes::Bytes;
use rusd_proto::conf_change::ConfChange;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::raftpb::Message;
use rusd_proto::{ApplyResult, EtcdError, Incarnation};
use tokio::sync::OwnedSemaphorePermit;

/// Put `data` (an encoded `InternalRaftRequest` whose header id is `id`) into the log.
/// The reply is answered by the state machine, when the entry is applied on this member.
#[derive(Debug)]
pub struct Propose {
    /// The header id of `data`.
    pub id: RequestId,
    /// The encoded request; owns its memory.
    pub data: Bytes,
    /// For what only a leader proposes: the term that it leads in. Unless this member leads in that term when it is put
    /// into the log, it is dropped, and never sent to another leader, who has yet to see for itself what is due.
    pub only_in_term: Option<Term>,
    /// Answered when the entry is applied on this member, or with why that did not happen in time.
    pub reply: Reply<ApplyResult>,
}

/// Change the membership. Raft takes one change at a time: this one waits until those before it are settled.
#[derive(Debug)]
pub struct ProposeChange {
    /// The id under which the reply is found when the change is applied.
    pub id: RequestId,
    /// The change.
    pub change: ConfChange,
    /// As that of [`Propose`].
    pub reply: Reply<ApplyResult>,
}

/// Ask the leader whether a learner has nearly all of its log, so that it may get a vote (C-06).
#[derive(Debug)]
pub struct IsInSync {
    /// The learner.
    pub member: MemberId,
    /// `NotLeader` from whoever cannot know.
    pub reply: Reply<Result<bool, EtcdError>>,
}

/// Confirm leadership, and answer with the commit index of that moment: a read that waits until the
/// view has applied it is linearizable.
#[derive(Debug)]
pub struct ReadIndex {
    /// The index to wait for, or why leadership could not be confirmed.
    pub reply: Reply<Result<Index, EtcdError>>,
}

/// A [`ReadIndex`] for which a leader starts a round at once, even while other rounds are in flight.
#[derive(Debug)]
pub struct UrgentReadIndex {
    /// The request.
    pub read: ReadIndex,
    /// The follower for which this leader asks. If the two are a quorum, no round is needed.
    pub asker: Option<Asker>,
}

/// A follower that has forwarded a query. It uses the answer only if it is still in `term` when that arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    /// Its member.
    pub member: MemberId,
    /// Its process.
    pub process: Incarnation,
    /// Its term when it sent the query.
    pub term: Term,
}

/// The state machine has applied entries: returns their credits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Everything through this index is applied and visible to readers.
    pub through: Index,
}

/// A conf-change entry has been applied by the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfApplied {
    /// Index of the entry.
    pub index: Index,
    /// Whether the state machine turned it down, so that Raft must not take it either.
    pub rejected: bool,
}

/// The engine has made everything through `applied` durable: the log may be truncated that far, except for what a
/// checkpoint needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnginePersisted {
    /// The applied index that a completed `persist` covers.
    pub applied: Index,
    /// The checkpoint has the log through here, and needs it from there on; None if there is none.
    pub checkpoint: Option<Index>,
}

/// The state of another member is staged: is it to take the place of this one's?
#[derive(Debug)]
pub struct OfferSnapshot {
    /// The last entry of the log that is part of it.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// Who belonged to the cluster then.
    pub members: Vec<Member>,
    /// After `true`, Raft stands still until [`SnapshotInstalled`].
    pub reply: Reply<bool>,
}

/// The snapshot that Raft has taken is this member's state, durably.
#[derive(Debug)]
pub struct SnapshotInstalled {
    /// Answered when the log goes on from it.
    pub reply: Reply<()>,
}

/// Hand leadership to `target`.
#[derive(Debug)]
pub struct TransferLeader {
    /// A voting member.
    pub target: MemberId,
    /// Answered when it leads, or with the reason why not.
    pub reply: Reply<Result<(), EtcdError>>,
}

/// A message of another member.
#[derive(Debug)]
pub struct Step {
    /// As it came; nothing of it is checked yet.
    pub message: Message,
    /// Its share of what may wait on its connection. It goes back when Raft can take more.
    pub room: Option<OwnedSemaphorePermit>,
}

/// What has happened to the connections or the snapshot of a peer. Its events keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// The first stream is established, or the peer has changed between etcd and rusd.
    Connected {
        /// Whether it runs rusd.
        is_rusd: bool,
    },
    /// The last stream has ended.
    Disconnected,
    /// A message did not reach the peer.
    Unreachable,
    /// Its streams have ended, and it has refused a new connection. Its process seems to have died.
    Refused,
    /// The transfer of a snapshot to it has ended.
    SnapshotSent {
        /// Whether it continues from that snapshot, or from a newer one.
        arrived: bool,
    },
}
