//! A leader answers a follower's read without heartbeats (`actors/raft/src/gate/follower_reads.rs`).

use crate::check::{Protocol, State, Steps, violation};
use crate::raft::Violation;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    LeaderHasCommittedInTerm,
    IgnoresEarlierTerm,
    /// Without it, the leader also answers a learner.
    PairIsQuorum,
    /// Without it, the response to one read can confirm a later one.
    UniqueNames,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    /// How many entries were acknowledged when the read began.
    began_after: Option<u8>,
    /// The term and the index of a response in the network.
    response: Option<(u8, u8)>,
}

#[derive(Clone, Copy, Debug)]
struct FollowerRead {
    terms: u8,
    without: Option<Guard>,
}

impl FollowerRead {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }
}

impl Protocol for FollowerRead {
    type Own = Own;

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        next.elect(self.terms);
        next.write();
        next.replicate(2, |_, _| true);
        next.add("begin a read", &[], |raft, own| {
            own.began_after = Some(raft.history.len());
            own.response = own.response.filter(|_| !self.has(Guard::UniqueNames));
        });
        let Some(began_after) = own.began_after else {
            return;
        };
        for leader in raft.leaders().filter(|it| *it != 0) {
            let node = raft.nodes[leader];
            if node.has_committed_in_term() || !self.has(Guard::LeaderHasCommittedInTerm) {
                next.add("respond", &[leader], |_, own| {
                    own.response = Some((node.term, node.commit))
                });
            }
        }
        // No election needs a learner, so it may stay in the first term.
        let readers_term = if self.has(Guard::PairIsQuorum) {
            raft.nodes[0].term
        } else {
            1
        };
        if let Some((term, index)) = own.response
            && (term >= readers_term || !self.has(Guard::IgnoresEarlierTerm))
        {
            next.add("serve the read", &[], |raft, _| {
                raft.require(index >= began_after, Violation::StaleRead)
            });
        }
    }

    fn is_exercised(&self, State { raft, own }: &State<Own>) -> bool {
        own.response
            .is_some_and(|(term, _)| term > 1 && term == raft.nodes[0].term)
    }
}

#[test]
fn is_safe() {
    let (terms, without) = (rusd_kit::test_size(3, 4), None);
    assert_eq!(violation(FollowerRead { terms, without }), None);
}

#[test]
fn needs_each_guard() {
    for (guard, expected) in [
        (Guard::LeaderHasCommittedInTerm, Violation::StaleRead),
        (Guard::IgnoresEarlierTerm, Violation::StaleRead),
        (Guard::PairIsQuorum, Violation::StaleRead),
        (Guard::UniqueNames, Violation::StaleRead),
    ] {
        let without = Some(guard);
        assert_eq!(
            violation(FollowerRead { terms: 2, without }),
            Some(expected)
        );
    }
}
