//! The decisions of relaying: who answers a call, through which peer, and when a relayed stream ends. It is pure.
//!
//! ```text
//!   following --the log stops--> frozen --it takes entries again--> catching up --a linearizable read--> following
//! ```
//!
//! The *floor* is the highest revision that this member has applied or relayed. No answer comes from an older state,
//! except the snapshot of a last copy, and one that its client accepts as stale.

#[cfg(test)]
mod tests;

use super::calls::Subject;
use crate::{Rpc, refusal};
use rusd_messages::MemberId;
use rusd_proto::{Code, EtcdError};

/// The error of a call whose tunnel broke after it was sent. Its outcome is unknown.
pub const LOST: EtcdError = EtcdError::TimeoutConnectionLost;

/// This member at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// Its log is neither paused nor overrun.
    pub(crate) takes_entries: bool,
    /// The newest revision that it has applied.
    pub(crate) revision: i64,
    /// Its files were deleted, moved or replaced.
    pub(crate) lacks_files: bool,
    /// Authentication is on in the state that it has applied.
    pub(crate) has_auth: bool,
    /// It hears a leader whose log is not paused.
    pub(crate) others_may_commit: bool,
}

/// Who answers a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// This member.
    Here,
    /// This member, after a peer has checked the caller.
    HereIfAllowed,
    /// A healthy peer.
    Peer,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Core {
    /// Frozen, or catching up.
    is_behind: bool,
    /// The highest revision in a relayed response, or 0.
    returned: i64,
}

impl Core {
    pub(super) fn log_stopped(&mut self) {
        self.is_behind = true;
    }

    /// A linearizable read of this member has completed. True if it follows the log again.
    pub(super) fn read_completed(&mut self, facts: &Facts) -> bool {
        self.is_behind &= !facts.takes_entries;
        self.follows(facts)
    }

    /// Call it before a client can see a revision of a peer.
    pub fn relays_revision(&mut self, revision: i64) {
        self.returned = self.returned.max(revision);
    }

    pub(super) fn is_behind(&self) -> bool {
        self.is_behind
    }

    pub(super) fn returned(&self) -> i64 {
        self.returned
    }

    /// The revision that a member needs in order to answer a call that arrives now.
    pub fn floor(&self, facts: &Facts) -> i64 {
        self.returned.max(facts.revision)
    }

    pub(crate) fn follows(&self, facts: &Facts) -> bool {
        facts.takes_entries && !self.is_behind
    }

    /// `floor` is that of the call's arrival, here and below.
    pub fn route(&self, rpc: Rpc, floor: i64, facts: &Facts) -> Route {
        match rpc.subject() {
            _ if self.follows(facts) && facts.revision >= floor => Route::Here,
            Subject::Probe => Route::Here,
            Subject::Member => Route::HereIfAllowed,
            Subject::MemberList | Subject::Read | Subject::Cluster => Route::Peer,
        }
    }

    /// Whether a relayed stream ends, so that its client opens it again at this member.
    pub fn takes_back(&self, rpc: Rpc, floor: i64, facts: &Facts) -> bool {
        rpc.is_resumed() && self.route(rpc, floor, facts) == Route::Here
    }
}

/// Whether this member may answer a call that no peer takes. Handlers still refuse writes and linearizable reads while
/// the log takes no entries.
pub fn answers_alone(rpc: Rpc, floor: i64, facts: &Facts) -> bool {
    let has_floor = facts.revision >= floor;
    // A frozen state misses what the others commit. That may revoke a permission, or enable authentication.
    let may_read = facts.takes_entries || !facts.has_auth && !facts.others_may_commit;
    match rpc.subject() {
        Subject::Probe | Subject::Member | Subject::MemberList => true,
        // A restart would lose what may be the last copy, so that outweighs the floor and a missed revocation.
        _ if facts.lacks_files && matches!(rpc, Rpc::Snapshot | Rpc::Authenticate) => {
            !facts.others_may_commit
        }
        Subject::Read => has_floor && may_read,
        Subject::Cluster => has_floor && facts.takes_entries,
    }
}

/// Whether a call goes to the member with the newest state, even if that one is frozen too.
pub fn needs_newest(rpc: Rpc, facts: &Facts) -> bool {
    rpc == Rpc::Snapshot && !facts.takes_entries && !facts.others_may_commit
}

/// The peer that has applied the most, if that is more than `applied`. Members pause at different entries. A write is
/// applied before it is acknowledged, so that peer has all writes that any of them has acknowledged.
pub(crate) fn newer_peer(
    peers: impl Iterator<Item = (MemberId, u64)>,
    applied: u64,
) -> Option<MemberId> {
    let newer = peers.filter(|it| it.1 > applied);
    newer.max_by_key(|it| it.1).map(|it| it.0)
}

/// The peers to ask for a tunnel, in order. `members` has each capable peer, and whether it is a learner here.
/// The leader comes first, because it has every revision and saves a hop.
/// Its promotion may be unknown to a frozen member.
pub fn rank_peers(
    members: impl Iterator<Item = (MemberId, bool)>,
    leader: Option<MemberId>,
) -> Vec<MemberId> {
    let voters = members.filter(|(id, is_learner)| !is_learner || leader == Some(*id));
    let mut peers: Vec<_> = voters.map(|it| it.0).collect();
    peers.sort_by_key(|it| Some(*it) != leader);
    peers
}

/// Whether a failed attempt may be repeated at the next peer, because it cannot have had an effect.
pub fn may_repeat(rpc: Rpc, error: &EtcdError) -> bool {
    let only_reads = rpc == Rpc::Range || rpc.subject() == Subject::Member;
    *error == refusal() || *error == LOST && only_reads
}

/// What a tunnel carries of its client's connection.
#[derive(Clone, Copy, Debug)]
pub struct Carriage {
    /// The client uses TLS, and the tunnel does not.
    pub lacks_tls: bool,
    /// The client has a certificate, and the peer does not know its name.
    pub lacks_name: bool,
}

impl Carriage {
    /// Whether the tunnel may carry this call. A password needs TLS if its client used TLS.
    pub fn carries(self, rpc: Rpc) -> bool {
        !(self.lacks_tls && rpc.has_password())
    }

    /// Whether a peer's verdict may differ from the one that the client would get there itself.
    pub fn hides_user(self, has_token: bool) -> bool {
        self.lacks_name && !has_token
    }
}

/// Whether an error or the reason of a refused watch says that the caller has no user.
pub fn finds_no_user(text: &str) -> bool {
    text.ends_with(&EtcdError::UserEmpty.to_string())
}

/// What follows from a peer's error when it was asked to check the caller of a local call. None leaves the check to
/// this member.
pub fn denial(rpc: Rpc, error: EtcdError, hides_user: bool) -> Option<EtcdError> {
    if hides_user && finds_no_user(&error.to_string()) {
        // Any certificate may ask for the status.
        return (rpc != Rpc::Status).then(refusal);
    }
    let denials = [
        Code::Unauthenticated,
        Code::PermissionDenied,
        Code::InvalidArgument,
    ];
    denials.contains(&error.code()).then_some(error)
}
