//! Carries the remaining times of leases from a leader that hands over to its successor.
//!
//! No lease ends before a time that a client was told:
//!
//! - The old leader closes each lease after it has left its term, and then reads the deadline. No renewal can follow.
//! - Only the leader of the next term uses the times, so no leader in between has renewed a lease.
//! - A time counts from its arrival. A delay only lengthens it.
//! - The new leader keeps what it has told clients itself, and skips grants that the old leader may not have seen.

use super::{LeaseTimer, ms};
use rusd_messages::lease::LeaseTimes;
use rusd_messages::{Index, LeaseId, RoleChanged, Term};

/// The time that an owner has to find the new leader, unless the TTL is shorter.
const GRACE_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Handover {
    /// No change that the timer has seen is beyond this index.
    pub(super) committed: Index,
    /// The times that wait for a successor to be elected, and when they were taken.
    taken: Option<(u64, LeaseTimes)>,
    /// The times that have arrived before this member leads, each with its arrival.
    early: Vec<(u64, LeaseTimes)>,
}

impl LeaseTimer {
    /// Raft has committed `index`. A caller of [`adopt_times`](Self::adopt_times) calls this before each change.
    pub fn note_commit(&mut self, index: Index) {
        self.handover.committed = index;
    }

    /// Call it at each change of role, before [`lead`](Self::lead). `handed_over` gives the applied index at which this
    /// member has left a term, if that was by a handover. Returns the times to send.
    pub fn pass_times(
        &mut self,
        role: &RoleChanged,
        handed_over: impl FnOnce(Term) -> Option<Index>,
        now_ms: u64,
    ) -> Option<LeaseTimes> {
        let left = self.leads.filter(|_| self.config.passes_times);
        if let Some((term, applied)) = left.zip(left.and_then(handed_over)) {
            let mut times = LeaseTimes {
                term: term.0 + 1,
                applied: applied.0,
                ..LeaseTimes::default()
            };
            for (id, entry) in &mut self.leases {
                entry.close();
                times.ids.push(id.0);
                // The clock of each member rounds down.
                let deadline_ms = entry.deadline_ms().unwrap_or(u64::MAX).saturating_add(2);
                times.remaining_ms.push(deadline_ms.saturating_sub(now_ms));
            }
            self.handover.taken = Some((now_ms, times));
        }
        self.handover.early.retain(|it| it.1.term >= role.term.0);
        let leader = role.leader?;
        let (taken_ms, mut times) = self.handover.taken.take()?;
        times.leader = leader.0;
        for remaining_ms in &mut times.remaining_ms {
            *remaining_ms = remaining_ms.saturating_sub(now_ms.saturating_sub(taken_ms));
        }
        (times.term == role.term.0 && !times.ids.is_empty()).then_some(times)
    }

    /// Times of the previous leader have arrived at `at_ms`.
    pub fn adopt_times(&mut self, times: LeaseTimes, at_ms: u64) {
        self.reach(at_ms);
        let early = &mut self.handover.early;
        if self.leads.is_some() {
            self.set_deadlines(&times, at_ms, at_ms);
        } else if early.iter().map(|it| it.1.ids.len().max(1)).sum::<usize>() < self.leases.len() {
            early.push((at_ms, times));
        }
    }

    pub(super) fn adopt_early_times(&mut self, now_ms: u64) {
        for (arrived_ms, times) in std::mem::take(&mut self.handover.early) {
            self.set_deadlines(&times, arrived_ms, now_ms);
        }
    }

    fn set_deadlines(&mut self, times: &LeaseTimes, arrived_ms: u64, now_ms: u64) {
        if self.leads != Some(Term(times.term)) {
            return;
        }
        for (id, remaining_ms) in times.ids.iter().zip(&times.remaining_ms) {
            let (id, known) = (LeaseId(*id), Index(times.applied));
            let entry = self.leases.get_mut(&id);
            let Some(entry) = entry.filter(|it| it.granted_by <= known && !it.is_over(now_ms))
            else {
                continue;
            };
            entry.close();
            let deadline_ms = (arrived_ms.saturating_add(*remaining_ms))
                .max(entry.live.promised_ms())
                .min(entry.deadline_ms().unwrap_or(u64::MAX))
                .max(now_ms + GRACE_MS.min(ms(entry.ttl_s)));
            if let Some(at_ms) = entry.wake_ms() {
                self.timer.remove(at_ms, id);
            }
            if let Some(at_ms) = entry.checkpoint_ms() {
                self.checkpoints.remove(at_ms, id);
            }
            self.count(id, deadline_ms);
        }
    }
}
