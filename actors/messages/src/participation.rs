//! Messages about whether this member may take part in its cluster.

use crate::MemberId;
use crate::rival::Rival;

/// What a peer says about this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It accepted this member, refused it for another reason, or is unreachable at all of its URLs.
    NoObjection,
    /// It has stored the removal of this member. etcd says this after `--force-new-cluster` too.
    Removed,
    /// The same, and `--force-new-cluster` has parted the two. This member must not vote again.
    ForcedOut,
    /// It knows this member by data that this member does not have.
    LostData,
    /// It belongs to a cluster that serves in the place of this member's.
    Rival(Box<Rival>),
    /// A stream of messages from or to it has opened. That says nothing about this member's standing.
    Linked,
}

/// From the transport to the members actor: the outcome of a contact with a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerVerdict {
    /// The peer.
    pub peer: MemberId,
    /// What it says.
    pub verdict: Verdict,
}

/// A member that this one removed by `--force-new-cluster`.
///
/// As a message to the transport: tell it so, and report one [`PeerVerdict`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerPeer {
    /// Its id.
    pub id: MemberId,
    /// Its peer URLs at the time.
    pub urls: Vec<String>,
    /// Its pinned key at the time.
    pub key: Option<crate::peer_keys::PublicKey>,
}

/// From the members actor or the consistency actor to Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// No peer objects: Raft may vote, campaign and acknowledge entries.
    Admitted,
    /// This peer has removed this member: Raft records that in its log and stops.
    RemovedBy(MemberId),
    /// This member was restored, and this leader has the same keys: Raft may follow it although `etcdutl` restored it.
    SameSnapshotAs(MemberId),
    /// This member has lost data: Raft records that in its log and ends the process.
    LostData,
    /// Another cluster serves in this one's place: Raft records this text as a fork, and ends the process.
    Yield(String),
}
