//! What Raft has decided about the processes of the members. Writer: Raft. Readers: the transport, the members actor.

use crate::MemberId;
use crate::lineage::CopyId;
use crate::vetting::{Claims, Judgement, Process};
use rusd_proto::Incarnation;
use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

/// The decisions at one moment.
#[derive(Clone, Debug, Default)]
pub struct Decisions {
    /// What this process states about itself. None if its Raft core verifies no peers.
    pub claims: Option<Claims>,
    /// Whether the log has an admission for this member. The numbers of its starts may then stem from a copy.
    pub was_admitted: bool,
    /// Whether the log has an entry that removes this member. It may be uncommitted.
    pub has_own_removal: bool,
    /// The processes that are on another fork.
    pub forked: BTreeMap<MemberId, Incarnation>,
    /// For each member with an admission, the only process whose streams may stay open.
    pub exclusive: BTreeMap<MemberId, Incarnation>,
    /// Set while this member runs on a copy of its files, and its start is not committed.
    pub copy: Option<CopyWait>,
}

/// Whom a member waits for that runs on a copy of its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyWait {
    /// The copy.
    pub id: CopyId,
    /// The voters that have not reported their last entry.
    pub unreported: Vec<MemberId>,
    /// The voters with the newest reported log, if that is newer than this member's.
    pub newest: Vec<MemberId>,
}

impl Decisions {
    /// Whether a peer can know that this member has lost data. A member of the cluster that a restore has replaced
    /// cannot: it knows the starts of other data.
    pub fn believes_loss_from(&self, peer: &Process) -> bool {
        let fingerprint = |claims: Option<Claims>| claims.map_or(0, |it| it.fingerprint);
        [0, fingerprint(peer.claims)].contains(&fingerprint(self.claims))
    }

    /// Why an open stream from a process must end.
    pub fn excludes(&self, member: MemberId, process: Incarnation) -> Option<Judgement> {
        match self.exclusive.get(&member) {
            _ if self.forked.get(&member) == Some(&process) => Some(Judgement::Forked),
            Some(only) if *only != process => Some(Judgement::Superseded),
            _ => None,
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Vetted(RwLock<Decisions>);

impl Vetted {
    pub(super) fn store(&self, decisions: Decisions) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = decisions;
    }

    /// Reads the newest ones.
    pub fn read<T>(&self, read: impl FnOnce(&Decisions) -> T) -> T {
        read(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}
