//! The facts around a voluntary change of leader. The members actor decides, and Raft acts.
//!
//! Their commands are [messages](crate::leadership). `leaving` and `request` are the fallback for a program
//! that does not link the port of `HandOver`.

use super::peer_health::MemberList;
use super::vitals::Flag;
use crate::{Index, Reply, Term};
use rusd_proto::EtcdError;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

type Outcome = Reply<Result<(), EtcdError>>;

/// See the module.
#[derive(Debug, Default)]
pub struct Succession {
    /// This leader's write is stalled, while a quorum of the others syncs in time. Writer: Raft.
    pub outpaced: Flag,
    /// A request of [`request_handover`](Self::request_handover) is waiting.
    pub leaving: Flag,
    /// Who should take over from this leader, the best last. Writer: Raft, at each `LeaderCommand::Successors`.
    /// Automatic membership reads it too.
    pub successors: MemberList,
    request: Mutex<Option<Outcome>>,
    /// Writer: Raft. It is no message, because it belongs to a `RoleChanged`, which is released and cannot grow.
    handover: Mutex<(Term, Index)>,
    /// Writer: Raft.
    busy_ms: AtomicU64,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Succession {
    /// Has the effect of [`HandOver`](crate::leadership::HandOver).
    pub fn request_handover(&self, reply: Outcome) {
        *locked(&self.request) = Some(reply);
        self.leaving.set(true);
    }

    /// Takes that request.
    pub fn take_request(&self) -> Option<Outcome> {
        self.leaving.set(false);
        locked(&self.request).take()
    }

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
