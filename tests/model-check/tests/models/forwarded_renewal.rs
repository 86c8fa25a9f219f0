//! A leader answers a forwarded renewal or TTL query without a round (`server/peer/src/lease_batches`).
//!
//! The answer is right if no later term had a leader when the call began. A later leader then counts a full TTL from a
//! time after the call. The answer must also know of every grant and revocation that was acknowledged by then.

use crate::check::{Protocol, State, Steps, violation};
use crate::raft::Violation;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    LeaderHasCommittedInTerm,
    /// Without it, the leader answers a query of any term.
    LeaderHasNamedTerm,
    FollowerKeepsTerm,
    /// Without it, the leader also answers a learner.
    PairIsQuorum,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    /// The acknowledged entries and the newest term with a leader, when the call began.
    began: Option<(u8, u8)>,
    /// The term in the query.
    named: u8,
    /// The term and the applied index of a leader that has answered.
    answer: Option<(u8, u8)>,
}

#[derive(Clone, Copy, Debug)]
struct ForwardedRenewal {
    terms: u8,
    without: Option<Guard>,
}

impl ForwardedRenewal {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }
}

impl Protocol for ForwardedRenewal {
    type Own = Own;

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        next.elect(self.terms);
        next.write();
        next.replicate(2, |_, _| true);
        // No election needs a learner, so it may stay in the first term.
        let followers_term = match self.has(Guard::PairIsQuorum) {
            true => raft.nodes[0].term,
            false => 1,
        };
        let Some((acknowledged, newest_term)) = own.began else {
            // Nothing rests on when the follower has read its term.
            for named in 1..=followers_term {
                next.add("begin a call", &[named.into()], |raft, own| {
                    let newest = raft.nodes.iter().map(|it| it.term).max();
                    (own.began, own.named) = (newest.map(|it| (raft.history.len(), it)), named);
                });
            }
            return;
        };
        for leader in raft.leaders().filter(|it| *it != 0) {
            let node = raft.nodes[leader];
            if (node.has_committed_in_term() || !self.has(Guard::LeaderHasCommittedInTerm))
                && (node.term == own.named || !self.has(Guard::LeaderHasNamedTerm))
            {
                next.add("answer", &[leader], |_, own| {
                    own.answer = Some((node.term, node.commit));
                });
            }
        }
        if let Some((term, index)) = own.answer
            && (followers_term == own.named || !self.has(Guard::FollowerKeepsTerm))
        {
            next.add("tell the client", &[], |raft, _| {
                raft.require(term >= newest_term, Violation::DeposedRenewal);
                raft.require(index >= acknowledged, Violation::StaleRead);
            });
        }
    }

    fn is_exercised(&self, State { raft, own }: &State<Own>) -> bool {
        own.answer
            .is_some_and(|(term, _)| term > 1 && term == raft.nodes[0].term)
    }
}

#[test]
fn is_safe() {
    let (terms, without) = (rusd_kit::test_size(3, 4), None);
    assert_eq!(violation(ForwardedRenewal { terms, without }), None);
}

#[test]
fn needs_each_guard() {
    for (guard, expected) in [
        (Guard::LeaderHasCommittedInTerm, Violation::StaleRead),
        (Guard::LeaderHasNamedTerm, Violation::DeposedRenewal),
        (Guard::FollowerKeepsTerm, Violation::DeposedRenewal),
        (Guard::PairIsQuorum, Violation::DeposedRenewal),
    ] {
        let without = Some(guard);
        assert_eq!(
            violation(ForwardedRenewal { terms: 2, without }),
            Some(expected)
        );
    }
}
