//! Node 0 serves reads under a lease, while elections begin at any time (`actors/raft/src/core/read_lease.rs`,
//! `gate/promise.rs` and `gate/failover.rs`).
//!
//! The model takes the worst case: the leader's clock is as slow as is allowed, and a heartbeat arrives at once. Its
//! response can be late. Timers count the remaining ticks, so time needs no bound.

use crate::check::{Protocol, State, Steps, violation};
use crate::raft::Violation;
use rusd_raft::limits::{PROMISE_MS_MAX, READ_LEASE_PERCENT};

const PROMISE_TICKS: u8 = 2;
/// The documented assumption: the leader's clock runs at least this fast, relative to a follower's.
const CLOCK_RATE_PERCENT: u64 = 80;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    PromiseBarsVote,
    PromiseBarsEarlyCampaign,
    PromiseSurvivesRestart,
    MarginForDrift,
    CountsFromSending,
    LeaderHasCommittedInTerm,
    WithdrawnBeforeVote,
    GivenUpForTransfer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    promises: [u8; 3],
    /// What the response in the network is still worth.
    response: Option<u8>,
    lease: u8,
    /// The addressee and the term of a `MsgTimeoutNow` of node 0, which may arrive at any later time.
    transfer: Option<(usize, u8)>,
}

#[derive(Clone, Copy, Debug)]
struct ReadLease {
    terms: u8,
    without: Option<Guard>,
}

impl ReadLease {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn lease_ticks(&self) -> u8 {
        let percent = if self.has(Guard::MarginForDrift) {
            READ_LEASE_PERCENT
        } else {
            100
        };
        let tick_ms = PROMISE_MS_MAX / u64::from(PROMISE_TICKS) * CLOCK_RATE_PERCENT / 100;
        (PROMISE_MS_MAX * percent / 100).div_ceil(tick_ms) as u8
    }

    fn holds_lease(&self, State { raft, own }: &State<Own>) -> bool {
        let node = raft.nodes[0];
        let has_transferred = own.transfer.is_some_and(|it| it.1 == node.term);
        let may_hold = match node.leads {
            true => node.has_committed_in_term() || !self.has(Guard::LeaderHasCommittedInTerm),
            false => !self.has(Guard::WithdrawnBeforeVote),
        };
        own.lease > 0 && may_hold && !(has_transferred && self.has(Guard::GivenUpForTransfer))
    }

    fn election_steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        let is_free = |id: usize, guard| own.promises[id] == 0 || !self.has(guard);
        for (candidate, voter, term) in raft.elections(self.terms) {
            let is_transfer = own.transfer == Some((candidate, term - 1));
            if is_transfer
                || is_free(candidate, Guard::PromiseBarsEarlyCampaign)
                    && is_free(voter, Guard::PromiseBarsVote)
            {
                next.add("elect", &[candidate, voter], |raft, own| {
                    raft.elect(candidate, &[voter], term);
                    // Promises count only in the term in which they were made.
                    if candidate == 0 || voter == 0 && self.has(Guard::WithdrawnBeforeVote) {
                        (own.lease, own.response) = (0, None);
                    }
                });
            }
        }
    }
}

impl Protocol for ReadLease {
    type Own = Own;

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        let holder = raft.nodes[0];
        self.election_steps(next);
        next.write();
        next.replicate(2, |_, _| true);
        next.add("tick", &[], |_, own| {
            for timer in own
                .promises
                .iter_mut()
                .chain(&mut own.response)
                .chain([&mut own.lease])
            {
                *timer = timer.saturating_sub(1);
            }
        });
        for follower in [1, 2] {
            if holder.leads && raft.nodes[follower].term == holder.term {
                next.add("promise", &[follower], |_, own| {
                    own.promises[follower] = PROMISE_TICKS;
                    own.response = Some(self.lease_ticks());
                });
                if own.transfer.is_none() {
                    next.add("transfer", &[follower], |_, own| {
                        own.transfer = Some((follower, holder.term))
                    });
                }
            }
            // With the guard, a restart only prolongs the promise.
            if !self.has(Guard::PromiseSurvivesRestart) {
                next.add("restart", &[follower], |_, own| own.promises[follower] = 0);
            }
        }
        if let Some(left) = own.response.filter(|_| holder.leads) {
            let ticks = if self.has(Guard::CountsFromSending) {
                left
            } else {
                self.lease_ticks()
            };
            next.add("count the promise", &[], |_, own| {
                (own.lease, own.response) = (own.lease.max(ticks), None)
            });
        }
        if self.holds_lease(next.from) {
            next.add("read", &[], |raft, _| raft.read(holder.commit));
        }
    }

    fn is_exercised(&self, state: &State<Own>) -> bool {
        self.holds_lease(state) && state.raft.nodes[0].term > 1
    }
}

#[test]
fn is_safe() {
    let (terms, without) = (rusd_kit::test_size(2, 3), None);
    assert_eq!(violation(ReadLease { terms, without }), None);
}

#[test]
fn needs_each_guard() {
    for (guard, expected) in [
        (Guard::PromiseBarsVote, Violation::StaleRead),
        (Guard::PromiseBarsEarlyCampaign, Violation::StaleRead),
        (Guard::PromiseSurvivesRestart, Violation::StaleRead),
        (Guard::MarginForDrift, Violation::StaleRead),
        (Guard::CountsFromSending, Violation::StaleRead),
        (Guard::LeaderHasCommittedInTerm, Violation::StaleRead),
        (Guard::WithdrawnBeforeVote, Violation::StaleRead),
        (Guard::GivenUpForTransfer, Violation::StaleRead),
    ] {
        let without = Some(guard);
        assert_eq!(violation(ReadLease { terms: 2, without }), Some(expected));
    }
}
