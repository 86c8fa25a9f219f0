//! Node 0 proposes a write again after a change of leader (`actors/raft/src/core/carry_over.rs`).

use crate::check::{Protocol, State, Steps, violation};
use crate::log::Log;
use crate::raft::Violation;

const WRITE: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    /// Only the leader of the proposal's term appends it. No node relays it to another leader.
    BoundToTerm,
    /// Knowing of a later term is not enough.
    AwaitsAppliedEntryOfLaterTerm,
    NeverRepeatsAcrossSnapshot,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    /// The term of the last submission, or 0.
    submitted_in: u8,
    /// A bit for the term of each proposal in the network.
    in_flight: u8,
    /// The index through which node 0 has looked for its proposal.
    handed: u8,
    is_settled: bool,
}

fn copies(log: Log) -> usize {
    log.entries().filter(|it| it.value == WRITE).count()
}

#[derive(Clone, Copy, Debug)]
struct Reproposal {
    terms: u8,
    without: Option<Guard>,
}

impl Reproposal {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn proposer_steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        let (node, handed) = (raft.nodes[0], own.handed.max(1));
        let known_term = match self.has(Guard::AwaitsAppliedEntryOfLaterTerm) {
            true => node.log.at(handed).term,
            false => node.term,
        };
        if known_term > own.submitted_in {
            next.add("propose", &[], |_, own| {
                own.submitted_in = node.term;
                own.in_flight |= 1 << node.term;
            });
        }
        if handed < node.commit {
            next.add("hand over an entry", &[], |_, own| {
                own.handed = handed + 1;
                own.is_settled = node.log.at(own.handed).value == WRITE;
            });
            next.add("install a snapshot", &[], |_, own| {
                own.handed = node.commit;
                own.is_settled =
                    own.submitted_in > 0 && self.has(Guard::NeverRepeatsAcrossSnapshot);
            });
        }
        next.learn_commit(0);
    }
}

impl Protocol for Reproposal {
    type Own = Own;

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        next.elect(self.terms);
        next.replicate(2, |_, _| true);
        if !own.is_settled {
            self.proposer_steps(next);
        }
        for term in (1..=self.terms).filter(|it| own.in_flight & (1 << it) != 0) {
            let accepts =
                |it: &usize| raft.nodes[*it].term == term || !self.has(Guard::BoundToTerm);
            for leader in raft.leaders().filter(accepts) {
                next.add(
                    "append the proposal",
                    &[leader, term.into()],
                    |raft, own| {
                        own.in_flight &= !(1 << term);
                        raft.append(leader, WRITE);
                    },
                );
            }
        }
        next.add("count the write", &[], |raft, _| {
            raft.require(copies(raft.history) <= 1, Violation::AppliedTwice)
        });
    }

    /// One submission is applied while another is still in the network.
    fn is_exercised(&self, State { raft, own }: &State<Own>) -> bool {
        own.in_flight != 0 && copies(raft.history) == 1
    }
}

#[test]
fn is_safe() {
    let (terms, without) = (rusd_kit::test_size(3, 4), None);
    assert_eq!(violation(Reproposal { terms, without }), None);
}

#[test]
fn needs_each_guard() {
    for (guard, expected) in [
        (Guard::BoundToTerm, Violation::AppliedTwice),
        (
            Guard::AwaitsAppliedEntryOfLaterTerm,
            Violation::AppliedTwice,
        ),
        (Guard::NeverRepeatsAcrossSnapshot, Violation::AppliedTwice),
    ] {
        let without = Some(guard);
        assert_eq!(violation(Reproposal { terms: 2, without }), Some(expected));
    }
}
