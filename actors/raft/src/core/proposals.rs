//! Proposals of this member: held until they can go to raft-rs, waiting until they are applied.

use crate::log::tail::size_of;
use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType};
use rusd_messages::raft::{Propose, ProposeChange};
use rusd_messages::{Reply, RequestId, Term};
use rusd_proto::{ApplyResult, EtcdError};
use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

/// Spreads request ids, which count upwards. They are made by this member, so nobody can choose them to collide.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 32
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

struct Held {
    entry: Entry,
    id: RequestId,
    proposed_ms: u64,
    only_in_term: Option<Term>,
}

/// A caller whose entry is not applied yet.
struct Waiting {
    reply: Reply<ApplyResult>,
    /// The term in which raft-rs got the proposal.
    submitted_in: Option<Term>,
    /// The data of a proposal that may be repeated if that term ends without it.
    copy: Option<Bytes>,
}

impl Waiting {
    fn new(reply: Reply<ApplyResult>) -> Self {
        Self {
            reply,
            submitted_in: None,
            copy: None,
        }
    }

    fn was_submitted_before(&self, term: Term) -> bool {
        self.submitted_in.is_some_and(|it| it < term)
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Proposals {
    held: VecDeque<Held>,
    held_bytes: usize,
    /// Changes of the membership, which go one by one.
    changes: VecDeque<Held>,
    waiting: HashMap<RequestId, Waiting, BuildHasherDefault<IdHasher>>,
    /// Waiting ones in the order they came, which is the order of their deadlines. May name some that no
    /// longer wait; these are dropped once they are in front.
    order: VecDeque<(RequestId, u64)>,
    failed: u64,
}

impl Proposals {
    pub(super) fn add(&mut self, proposal: Propose, now_ms: u64) {
        let entry = Entry {
            data: proposal.data,
            ..Entry::default()
        };
        self.held_bytes += size_of(&entry);
        self.held.push_back(Held {
            entry,
            id: proposal.id,
            proposed_ms: now_ms,
            only_in_term: proposal.only_in_term,
        });
        self.order.push_back((proposal.id, now_ms));
        self.waiting
            .insert(proposal.id, Waiting::new(proposal.reply));
    }

    pub(super) fn add_change(&mut self, proposal: ProposeChange, now_ms: u64) {
        let mut entry = Entry {
            data: proposal.change.encode(proposal.id),
            ..Entry::default()
        };
        entry.set_entry_type(EntryType::EntryConfChange);
        self.changes.push_back(Held {
            entry,
            id: proposal.id,
            proposed_ms: now_ms,
            only_in_term: None,
        });
        self.order.push_back((proposal.id, now_ms));
        self.waiting
            .insert(proposal.id, Waiting::new(proposal.reply));
    }

    /// Whether a change of the membership waits to be proposed.
    pub(super) fn any_change(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The next change of the membership.
    pub(super) fn take_change(&mut self, term: Term) -> Option<Entry> {
        let held = self.changes.pop_front()?;
        self.note_submission(&held, term, false);
        Some(held.entry)
    }

    /// What only the leader of a term may propose, such as a lease's expiry, is never repeated.
    fn note_submission(&mut self, held: &Held, term: Term, is_bound: bool) {
        if let Some(waiting) = self.waiting.get_mut(&held.id) {
            waiting.submitted_in = Some(term);
            waiting.copy =
                (is_bound && held.only_in_term.is_none()).then(|| held.entry.data.clone());
        }
    }

    /// Queues the bound proposals of terms before `term` again, unless their callers have gone. True if there are any.
    pub(super) fn hold_again(&mut self, term: Term) -> bool {
        let before = self.held.len();
        for (id, proposed_ms) in self.order.iter().rev().copied() {
            if let Some(waiting) = self.waiting.get_mut(&id)
                && waiting.was_submitted_before(term)
                && let Some(data) = waiting.copy.take()
                && !waiting.reply.is_abandoned()
            {
                waiting.submitted_in = None;
                let entry = Entry {
                    data,
                    ..Entry::default()
                };
                self.held_bytes += size_of(&entry);
                self.held.push_front(Held {
                    entry,
                    id,
                    proposed_ms,
                    only_in_term: None,
                });
            }
        }
        self.held
            .make_contiguous()
            .sort_by_key(|held| held.proposed_ms);
        self.held.len() > before
    }

    /// A snapshot may contain any submitted proposal, so none of them may be repeated.
    pub(super) fn forget_copies(&mut self) {
        self.waiting.values_mut().for_each(|it| it.copy = None);
    }

    pub(super) fn any_submitted_before(&self, term: Term) -> bool {
        self.waiting
            .values()
            .any(|it| it.was_submitted_before(term))
    }

    /// Fails the proposals that went to an earlier leader. They may still be applied.
    pub(super) fn fail_submitted_before(&mut self, term: Term) {
        for (_, waiting) in self
            .waiting
            .extract_if(|_, it| it.was_submitted_before(term))
        {
            self.failed += 1;
            waiting.reply.send(Err(EtcdError::TimeoutLeaderFailure));
        }
    }

    /// How many wait to be applied.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// No proposal that waits was made before this time.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        if self.waiting.is_empty() {
            return None;
        }
        self.order.front().map(|(_, proposed_ms)| *proposed_ms)
    }

    /// How many were not applied in time, since the start.
    pub(super) fn failed(&self) -> u64 {
        self.failed
    }

    /// Bytes not yet given to raft-rs.
    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Whether any have not been given to raft-rs yet.
    pub(super) fn any_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// The next ones for raft-rs, at least one if any are held. Those that only the leader of a term proposes are
    /// dropped unless this member leads in it. `submission` is the current term, and whether they are bound to it.
    pub(super) fn take(
        &mut self,
        max_entries: usize,
        max_bytes: usize,
        leads_in: Option<Term>,
        submission: Option<(Term, bool)>,
    ) -> Vec<Entry> {
        let mut taken = Vec::with_capacity(self.held.len().min(max_entries));
        let mut bytes = 0;
        while let Some(held) = self.held.front() {
            let size = size_of(&held.entry);
            if !taken.is_empty() && (taken.len() >= max_entries || bytes + size > max_bytes) {
                break;
            }
            let Some(held) = self.held.pop_front() else {
                break;
            };
            self.held_bytes -= size;
            if held.only_in_term.is_some() && held.only_in_term != leads_in {
                if let Some(reply) = self.claim(held.id) {
                    reply.send(Err(EtcdError::LeaderChanged));
                }
                continue;
            }
            bytes += size;
            if let Some((term, is_bound)) = submission {
                self.note_submission(&held, term, is_bound);
            }
            taken.push(held.entry);
        }
        taken
    }

    /// The caller of a committed entry, if it waits here.
    pub(super) fn claim(&mut self, id: RequestId) -> Option<Reply<ApplyResult>> {
        let reply = self.waiting.remove(&id)?.reply;
        while self.order.len() > self.waiting.len()
            && self
                .order
                .front()
                .is_some_and(|(id, _)| !self.waiting.contains_key(id))
        {
            self.order.pop_front();
        }
        Some(reply)
    }

    /// Fails those proposed before `before_ms`. One that was still held will never be applied. Without a leader it
    /// gets etcd's `DeadlineExceeded`, after which etcd's Go client repeats any call.
    pub(super) fn expire(
        &mut self,
        before_ms: u64,
        has_leader: bool,
        error: impl Fn(u64) -> EtcdError,
    ) {
        while let Some(held) = self.held.pop_front_if(|held| held.proposed_ms < before_ms) {
            tracing::debug!(id = %held.id, "proposal timed out waiting for a leader");
            self.held_bytes -= size_of(&held.entry);
            if !has_leader && let Some(reply) = self.claim(held.id) {
                self.failed += 1;
                reply.send(Err(EtcdError::DeadlineExceeded));
            }
        }
        self.changes.retain(|held| held.proposed_ms >= before_ms);
        while let Some((id, proposed_ms)) = self
            .order
            .front()
            .copied()
            .filter(|(_, at)| *at < before_ms)
        {
            self.order.pop_front();
            if let Some(Waiting { reply, .. }) = self.waiting.remove(&id) {
                self.failed += 1;
                reply.send(Err(error(proposed_ms)));
            }
        }
    }

    /// See [`Core::check`](super::Core::check).
    pub(super) fn check(&self) {
        let held_bytes: usize = self.held.iter().map(|held| size_of(&held.entry)).sum();
        assert_eq!(self.held_bytes, held_bytes);
        let deadlines = self.order.iter();
        assert!(deadlines.is_sorted_by_key(|(_, proposed_ms)| *proposed_ms));
        let ordered: HashSet<RequestId> = self.order.iter().map(|(id, _)| *id).collect();
        for id in self.waiting.keys() {
            assert!(ordered.contains(id), "{id} would wait without end");
        }
    }

    /// Fails the held ones with `Unhealthy`. They will never be applied, so another member can take them.
    pub(super) fn refuse_held(&mut self) {
        self.held_bytes = 0;
        for held in std::mem::take(&mut self.held) {
            if let Some(reply) = self.claim(held.id) {
                reply.send(Err(EtcdError::Unhealthy));
            }
        }
    }

    /// Fails all of them.
    pub(super) fn fail_all(&mut self, error: &EtcdError) {
        self.held.clear();
        self.changes.clear();
        self.held_bytes = 0;
        self.order.clear();
        for (_, Waiting { reply, .. }) in self.waiting.drain() {
            reply.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;
    use rusd_messages::Pending;

    fn add(proposals: &mut Proposals, id: u64, now_ms: u64) -> Pending<ApplyResult> {
        let (reply, pending) = Reply::channel();
        let data = vec![0; 100].into();
        proposals.add(
            Propose {
                id: RequestId(id),
                data,
                only_in_term: None,
                reply,
            },
            now_ms,
        );
        pending
    }

    #[test]
    fn taking_stops_at_entries_and_bytes_but_never_at_nothing() {
        let mut proposals = Proposals::default();
        let _callers: Vec<_> = (0..5).map(|id| add(&mut proposals, id, 0)).collect();
        assert_eq!(proposals.take(2, usize::MAX, None, None).len(), 2);
        assert_eq!(proposals.take(5, 1, None, None).len(), 1);
        assert_eq!(proposals.take(5, usize::MAX, None, None).len(), 2);
        assert_eq!(proposals.held_bytes(), 0);
        assert_eq!(proposals.waiting(), 5);
    }

    #[test]
    fn g_13_only_the_old_ones_expire_and_claimed_ones_do_not() {
        let mut proposals = Proposals::default();
        let mut callers: Vec<_> = (0..4).map(|id| add(&mut proposals, id, id * 10)).collect();
        drop(proposals.claim(RequestId(1)));
        proposals.expire(20, true, |_| EtcdError::Timeout);
        assert!(matches!(
            callers[0].now(),
            Some(Ok(Err(EtcdError::Timeout)))
        ));
        assert!(matches!(callers[1].now(), Some(Err(_))));
        assert!(callers[2].now().is_none() && callers[3].now().is_none());
        assert_eq!(
            proposals.take(9, usize::MAX, None, None).len(),
            2,
            "expired ones are not proposed"
        );
        proposals.fail_all(&EtcdError::Stopped);
        assert!(matches!(
            callers[3].now(),
            Some(Ok(Err(EtcdError::Stopped)))
        ));
    }

    #[test]
    fn the_order_is_cleaned_while_claims_come_out_of_order() {
        let mut proposals = Proposals::default();
        let _callers: Vec<_> = (0..100).map(|id| add(&mut proposals, id, 0)).collect();
        for id in (1..100).rev() {
            assert!(proposals.claim(RequestId(id)).is_some());
            assert!(proposals.claim(RequestId(id)).is_none());
        }
        assert_eq!((proposals.order.len(), proposals.waiting()), (100, 1));
        assert!(proposals.claim(RequestId(0)).is_some());
        assert_eq!(proposals.order.len(), 0);
    }
}
