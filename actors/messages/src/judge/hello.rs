//! What the two sides of a peer connection know: the other side's statements, and this member's own state.

use super::Reason;
use crate::participation::FormerPeer;
use crate::peer_keys::PublicKey;
use crate::vetting::{Found, Process};
use crate::{ClusterId, Index, MemberId, Published};
use rusd_proto::Incarnation;
use std::sync::Arc;

/// The program that a peer runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Program {
    /// rusd 2.0.0 or later.
    #[default]
    Rusd,
    /// An earlier release of rusd.
    OldRusd,
    /// A release of etcd whose way of applying the log rusd knows.
    Etcd,
    /// Any other release of etcd.
    UnknownEtcd,
}

impl Program {
    /// Whether it is any release of rusd.
    pub fn is_rusd(self) -> bool {
        matches!(self, Self::Rusd | Self::OldRusd)
    }
}

/// The address to which a request was sent, by its `Host` header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialed {
    /// A peer URL that this process advertises.
    #[default]
    OwnUrl,
    /// Another host name. Its DNS record may be stale.
    OtherName,
    /// Another IP address, as behind a proxy or NAT.
    OtherAddress,
}

/// What a request or a response says about its sender. Only `key` and `is_certified` are verified.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hello {
    /// The sender's program.
    pub program: Program,
    /// Whether the version ranges of the two sides do not overlap.
    pub is_incompatible: bool,
    /// The sender's cluster.
    pub cluster: Option<ClusterId>,
    /// The sender's member. etcd names none in a response, nor in some requests.
    pub member: Option<MemberId>,
    /// Tells apart two clusters of `--auto-membership` that have the same IDs.
    pub history: Option<u64>,
    /// The key that has signed the request, or that the response shows.
    pub key: Option<PublicKey>,
    /// Where the sending process stands in its cluster's log.
    pub process: Process,
    /// The member for which a request is meant.
    pub addressee: Option<MemberId>,
    /// Where a request was sent.
    pub dialed: Dialed,
    /// Whether the sender is known to have this member's `--initial-cluster-token`.
    pub has_same_token: bool,
    /// Whether the sender says that it has removed this member with `--force-new-cluster`.
    pub has_forced_out: bool,
    /// Whether the connection of a request has a certificate that only members get.
    pub is_certified: bool,
}

/// This member at one moment.
#[derive(Clone, Debug, Default)]
pub struct Own {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its ID.
    pub member: MemberId,
    /// The history ID of its data, if `--auto-membership` has drawn one.
    pub history: Option<u64>,
    /// The members that it has removed with `--force-new-cluster`.
    pub former: Arc<[FormerPeer]>,
    /// The members of the cluster that its restore has replaced.
    pub replaced: Arc<[MemberId]>,
    /// Whether it serves clients. Its state is current then.
    pub serves: bool,
    /// Whether anyone who reaches its peer port can also write through a client port.
    pub anyone_writes: bool,
    /// Its start before this one. None if this start has forced a new cluster.
    pub previous: Option<Incarnation>,
    /// The last entry that it has applied.
    pub applied: Index,
    /// Its applied state.
    pub state: Arc<Published>,
    /// Why it accepts no etcd peer, if that is so.
    pub refuses_etcd: Option<Reason>,
}

impl Own {
    /// Whether this member can be in one cluster with a program.
    pub fn mixes_with(&self, program: Program) -> Result<(), Reason> {
        match (program, self.refuses_etcd) {
            (Program::Rusd, _) | (Program::Etcd, None) => Ok(()),
            (Program::OldRusd, _) => Err(Reason::OldRusd),
            (_, Some(reason)) => Err(reason),
            (Program::UnknownEtcd, None) => Err(Reason::UnknownEtcd),
        }
    }

    /// Whether the sender has this member's cluster ID, and no other history ID.
    pub(super) fn shares_cluster(&self, sender: &Hello) -> bool {
        let histories = sender.history.zip(self.history);
        sender.cluster == Some(self.cluster) && histories.is_none_or(|(theirs, own)| theirs == own)
    }

    /// Whether a response is from a process of `member`. A response that names no member is taken for that.
    pub fn is_from(&self, member: MemberId, response: &Hello) -> bool {
        self.shares_cluster(response) && response.member.is_none_or(|it| it == member)
    }

    /// Whether the member list in a response can vouch for a caller. A removed member may list an old cluster.
    pub fn trusts_list_of(&self, response: &Hello) -> bool {
        let is_peer = |it| it != self.member && !self.state.removed.contains(&it);
        self.shares_cluster(response) && response.member.is_none_or(is_peer)
    }

    /// Who has answered a call-back for `caller`, which has used the name of `member`.
    pub fn found(&self, member: MemberId, caller: &Hello, responses: &[Hello]) -> Found {
        let found = |response: &Hello| match response.process.incarnation {
            _ if !response.program.is_rusd() => Found::Nobody,
            start if start == caller.process.incarnation => Found::Caller,
            _ if self.is_from(member, response) => Found::Twin,
            _ => Found::Stranger,
        };
        responses.iter().map(found).min().unwrap_or(Found::Nobody)
    }
}
