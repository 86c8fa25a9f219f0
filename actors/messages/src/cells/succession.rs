//! The facts around a voluntary change of leader. The leadership actor decides, and Raft acts.
//!
//! Their commands are [messages](crate::leadership).

use super::peer_health::MemberList;
use super::vitals::Flag;
use crate::{Index, Term};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// See the module.
#[derive(Debug, Default)]
pub struct Succession {
    /// This leader's write is stalled, while a quorum of the others syncs in time. Writer: Raft.
    pub outpaced: Flag,
    /// Who should take over from this leader, the best last. Writer: Raft, at each `LeaderCommand::Successors`.
    /// Automatic membership reads it too.
    pub successors: MemberList,
    /// Writer: Raft. It is no message, because it belongs to a `RoleChanged`, which is released and cannot grow.
    handover: Mutex<(Term, Index)>,
    /// Writer: Raft.
    busy_ms: AtomicU64,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Succession {
    /// Publishes that this member has left `term` by a handover. Raft does so before it announces its new role.
    pub fn set_handed_over(&self, term: Term, applied: Index) {
        *locked(&self.handover) = (term, applied);
    }

    /// The applied index when this member left `term`, if it handed over.
    pub fn handed_over(&self, term: Term) -> Option<Index> {
        let (left, applied) = *locked(&self.handover);
        (left == term).then_some(applied)
    }

    /// How long Raft's thread has worked since the start. Messages of peers wait during that time.
    pub fn busy_ms(&self) -> u64 {
        self.busy_ms.load(Ordering::Relaxed)
    }

    /// Publishes it.
    pub fn set_busy_ms(&self, total_ms: u64) {
        self.busy_ms.store(total_ms, Ordering::Relaxed);
    }
}
