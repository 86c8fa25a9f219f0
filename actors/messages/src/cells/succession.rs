//! The facts and requests around a voluntary change of leader. The members actor decides, and Raft acts.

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
    /// The members actor decides. A program may embed Raft without it.
    pub monitored: Flag,
    /// This leader's write is stalled, while a quorum of the others syncs in time. Raft writes it.
    pub outpaced: Flag,
    /// A request to hand over before a shutdown is waiting.
    pub leaving: Flag,
    /// Who should take over from this leader, the best last. The members actor writes it.
    pub successors: MemberList,
    request: Mutex<Option<Outcome>>,
    resigned: AtomicU64,
    handover: Mutex<(Term, Index)>,
    busy_ms: AtomicU64,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Succession {
    /// Asks the members actor to hand over before a shutdown. It drops `reply` if there is no successor.
    pub fn request_handover(&self, reply: Outcome) {
        *locked(&self.request) = Some(reply);
        self.leaving.set(true);
    }

    /// Takes that request.
    pub fn take_request(&self) -> Option<Outcome> {
        self.leaving.set(false);
        locked(&self.request).take()
    }

    /// Tells Raft to step down at its next heartbeat, if it still leads in `term`.
    pub fn resign(&self, term: Term) {
        self.resigned.store(term.0, Ordering::Relaxed);
    }

    /// Whether Raft was told so.
    pub fn must_resign(&self, term: Term) -> bool {
        self.resigned.load(Ordering::Relaxed) == term.0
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
