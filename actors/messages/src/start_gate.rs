//! What the transport reports to the start gate. `rusd_members::start_gate` decides.

use crate::{ClusterId, MemberId};

/// The most callers that are remembered. One with data is enough to wait.
pub const CALLERS_MAX: usize = 32;

/// What a contact has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Nothing.
    Silent,
    /// It has no data.
    Empty,
    /// It has data, and does not run yet.
    Opening,
    /// It has restored data with this cluster ID and fingerprint, and does not run yet.
    Restored(ClusterId, u64),
    /// It runs.
    Running(Running),
}

/// A cluster as a running member describes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Running {
    /// Its ID.
    pub cluster: ClusterId,
    /// The fingerprint of the data that it was restored from. 0 is none or unknown.
    pub fingerprint: u64,
    /// Whether any member has published its client URLs. That needs a leader.
    pub is_established: bool,
    /// Whether a member with the candidate's ID has done so.
    pub knows_candidate: bool,
    /// Whether it lists a member with the candidate's name or one of its peer URLs.
    pub lists_candidate: bool,
    /// Whether it has a leader now. It is asked only if the verdict depends on it.
    pub has_leader: bool,
}

impl Answer {
    /// Whether the contact has more than the first entries of a bootstrap, or may have.
    pub fn shows_data(self) -> bool {
        match self {
            Self::Silent | Self::Empty => false,
            Self::Opening | Self::Restored(..) => true,
            Self::Running(it) => it.is_established || it.fingerprint != 0,
        }
    }
}

/// The refusal of an empty member that its cluster has seen running.
pub fn already_bootstrapped(member: MemberId) -> String {
    format!(
        "member {member} has already been bootstrapped, but its data directory is empty, so it has lost its votes and \
         its Raft log. If its volume is not mounted, mount it. Otherwise remove the member from the cluster and add \
         it again. Do not start it from a backup or an older copy, because that can lose acknowledged writes"
    )
}
