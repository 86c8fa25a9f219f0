//! What the transport reports about the processes of other members. Raft decides which of them speaks for a member.

use crate::lineage::{Admission, Lineage, Span};
use crate::raft::{OfferSnapshot, PeerEvent, Step};
use crate::{Index, MemberId, Published, Reply};
use rusd_proto::Incarnation;
use std::sync::Arc;

/// What a process with admission states about itself in each request and response.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Claims {
    /// Its leader, if a superseded process has lately answered at that member's URL.
    #[prost(fixed64, optional, tag = "1")]
    pub disputed_leader: Option<u64>,
    /// The newest committed admission of a process on its data.
    #[prost(message, optional, tag = "2")]
    pub held: Option<Admission>,
    /// Its newest committed entries.
    #[prost(message, optional, tag = "3")]
    pub tip: Option<Span>,
    /// Whether it runs with `--assume-no-copy`.
    #[prost(bool, tag = "4")]
    pub has_no_copy: bool,
    /// Whether it has had time to call its peers, and none has lately found another process at its URL.
    #[prost(bool, tag = "5")]
    pub is_undisputed: bool,
    /// The [fingerprint](Lineage::fingerprint) of its cluster's restore.
    #[prost(fixed64, tag = "6")]
    pub fingerprint: u64,
}

/// A member's term, and the last entry of its log, committed or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// The member's current term.
    pub term: u64,
    /// The term and the index of the entry. Raft compares logs in this order.
    pub last: (u64, u64),
}

/// A process of another member, as it describes itself.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    /// None for etcd.
    pub incarnation: Option<Incarnation>,
    /// None for etcd, which is not called back.
    pub applied: Option<Index>,
    /// An index by which its start was committed.
    pub joined: Option<Index>,
    /// The newest start of this member that it knows.
    pub knows: Option<Incarnation>,
    /// Whether it sets an `--initial-cluster-token` that differs from this member's.
    pub has_other_token: bool,
    /// None for etcd.
    pub claims: Option<Claims>,
    /// None for etcd and release 2.0.0.
    pub log_end: Option<LogEnd>,
}

/// Who answered a call back at the recorded peer URLs. Of several responses, the first in this order counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Found {
    /// The caller.
    Caller,
    /// Another process of the same member.
    Twin,
    /// Another member.
    Stranger,
    /// No rusd process.
    Nobody,
}

/// How a process was met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It answered a new connection to its peer URL, with this judgement of this process if it gave one.
    Answered(Option<Judgement>),
    /// It answered on a kept connection. That does not show who is at the URL now.
    Probed,
    /// It sent a request.
    Called {
        /// Whether the request went to a URL that this process advertises.
        at_own_url: bool,
        /// None before the call back.
        found: Option<Found>,
    },
}

/// Whether a process speaks for its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// It does.
    Accepted,
    /// The transport must call it back, and report it again.
    CallBack,
    /// It does not answer at its URL, and waits for its admission.
    Unconfirmed,
    /// It does not answer at its URL, and has another cluster token.
    OtherToken,
    /// Another process of its member answers at its URL.
    Copy,
    /// Another member answers at its URL.
    Misplaced,
    /// The cluster has admitted another process since. It keeps its data, and waits for a new admission.
    Superseded,
    /// It has committed other entries than this member.
    Forked,
    /// It has started with less data than its member has had.
    LostData,
}

/// One contact with a process.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// The member that it claims to be.
    pub member: MemberId,
    /// What it says.
    pub process: Process,
    /// How it was met.
    pub contact: Contact,
    /// This member's applied index, read after the contact.
    pub applied: Index,
    /// This member's state, read after that index.
    pub state: Arc<Published>,
    /// Whether this process has begun to serve clients.
    pub serves: bool,
}

impl Sighting {
    /// The fields in their order.
    pub fn new(
        member: MemberId,
        process: Process,
        contact: Contact,
        applied: Index,
        state: Arc<Published>,
        serves: bool,
    ) -> Self {
        Self {
            member,
            process,
            contact,
            applied,
            state,
            serves,
        }
    }
}

/// From the transport to Raft.
#[expect(clippy::large_enum_variant, reason = "nearly all inputs are steps")]
#[derive(Debug)]
pub enum PeerInput {
    /// A message, with the member and the process that sent it. etcd has the default incarnation.
    Step(Step, MemberId, Incarnation),
    /// A contact to judge.
    Sighting(Box<Sighting>, Reply<Judgement>),
    /// A staged snapshot, with the lineage of its sender.
    Snapshot(OfferSnapshot, Box<Lineage>),
    /// A peer has fetched a snapshot, and needs this member's lineage.
    Lineage(Reply<Lineage>),
    /// What has happened to the connections with a member, or to the snapshot for it.
    Event(MemberId, PeerEvent),
}
