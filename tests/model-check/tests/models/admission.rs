//! A design that is NOT BUILT: the log admits a process that its peers cannot call back.
//!
//! A member can run as two processes, its original and a copy. A leader may append a *start* of either at any time.
//! Every process takes entries from every leader, so a copy can have the data of any moment.

use crate::check::{Protocol, State, Steps, violation};
use crate::log::Log;
use crate::raft::{NODES_MAX, Raft};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    /// Without it, each peer counts whichever process calls, as in etcd.
    LogDecides,
    /// A process counts only once its start is committed, so it is no part of that quorum.
    StartIsCommitted,
    /// A process counts only once it has the log through its start.
    HasCaughtUp,
    /// The earlier process stops counting when a start is appended, and not when it is committed.
    EarlierStopsAtOnce,
    /// A voter also checks that the candidate counts.
    VoterChecksCandidate,
    /// A process applies these rules to itself. Otherwise an original could commit the start of its copy.
    ChecksItself,
    /// A process takes the term of the leader that admits it, and casts no vote in that term.
    TakesLeadersTerm,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    starts: u8,
    /// For each process, the log through the start with which it was admitted.
    admitted: [Log; NODES_MAX],
}

/// The first nodes are the originals. Node `members + n` is a copy of node `n`.
#[derive(Clone, Copy, Debug)]
struct Admission {
    members: usize,
    copies: usize,
    starts: u8,
    terms: u8,
    without: &'static [Rule],
}

impl Admission {
    fn has(&self, rule: Rule) -> bool {
        !self.without.contains(&rule)
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.members + self.copies
    }

    fn is_same_member(&self, one: usize, other: usize) -> bool {
        one % self.members == other % self.members
    }

    /// The process and the index of the newest start of a node's member. An entry's value is the process plus 1.
    fn newest_start(&self, log: Log, node: usize) -> (usize, u8) {
        let start = |index| Some((usize::from(log.at(index).value.checked_sub(1)?), index));
        let mut starts = (1..=log.len()).rev().filter_map(start);
        starts
            .find(|it| self.is_same_member(it.0, node))
            .unwrap_or((node % self.members, 0))
    }

    /// Whether the votes and acknowledgements of `peer` count at `node`. At most one process of a member does.
    fn counts(&self, State { raft, own }: &State<Own>, node: usize, peer: usize) -> bool {
        if self.is_same_member(node, peer) && !(node == peer && self.has(Rule::ChecksItself)) {
            return node == peer;
        }
        let admitted_by = |log: Log| {
            let (process, index) = self.newest_start(log, peer);
            (own.admitted[process] == log.through(index)).then_some(process)
        };
        let node = raft.nodes[node];
        let earlier = || {
            admitted_by(node.log.through(node.commit))
                .filter(|_| !self.has(Rule::EarlierStopsAtOnce))
        };
        !self.has(Rule::LogDecides) || admitted_by(node.log).or_else(earlier) == Some(peer)
    }

    fn election_steps(&self, candidate: usize, next: &mut Steps<'_, Own>) {
        let state = next.from;
        let votes = |voter: &usize| {
            *voter != candidate
                && [candidate, *voter]
                    .iter()
                    .all(|it| self.counts(state, *it, *it))
                && self.counts(state, candidate, *voter)
                && (self.counts(state, *voter, candidate) || !self.has(Rule::VoterChecksCandidate))
        };
        let mut elect = |voters: &[usize]| {
            if let Some(term) = state
                .raft
                .winning_term(candidate, voters)
                .filter(|it| *it <= self.terms)
            {
                next.add("elect", &[candidate, voters[0]], |raft, _| {
                    raft.elect(candidate, voters, term)
                });
            }
        };
        for first in self.nodes().filter(votes) {
            match self.members / 2 {
                1 => elect(&[first]),
                _ => (0..first)
                    .filter(votes)
                    .for_each(|second| elect(&[first, second])),
            }
        }
    }

    fn leader_steps(&self, leader: usize, next: &mut Steps<'_, Own>) {
        let state @ State { raft, own } = next.from;
        let node = raft.nodes[leader];
        for caller in self.nodes().filter(|it| it % self.members < self.copies) {
            let (newest, index) = self.newest_start(node.log, caller);
            if newest != caller && own.starts < self.starts && !self.is_same_member(leader, caller)
            {
                next.add("append a start", &[leader, caller], |raft, own| {
                    own.starts += 1;
                    raft.append(leader, caller as u8 + 1);
                });
            }
            let start = node.log.through(index);
            if newest == caller
                && index > 0
                && (raft.nodes[caller].term >= node.term || !self.has(Rule::TakesLeadersTerm))
                && (index <= node.commit || !self.has(Rule::StartIsCommitted))
                && (raft.nodes[caller].log.starts_with(start) || !self.has(Rule::HasCaughtUp))
            {
                next.add("admit", &[leader, caller], |_, own| {
                    own.admitted[caller] = start
                });
            }
        }
        let confirms =
            |it: &usize| raft.nodes[*it].term <= node.term && self.counts(state, leader, *it);
        if node.has_committed_in_term() && self.nodes().filter(confirms).count() > self.members / 2
        {
            next.add("read", &[leader], |raft, _| raft.read(node.commit));
        }
    }
}

impl Protocol for Admission {
    type Own = Own;

    fn initial(&self) -> Vec<Raft> {
        // The first leader has a copy, or has none.
        [0, self.members - 1]
            .map(|it| Raft::led_by(it, self.nodes().len()))
            .into()
    }

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let state = next.from;
        next.replicate(self.members / 2 + 1, |leader, peer| {
            self.counts(state, leader, peer)
        });
        self.nodes().for_each(|it| self.election_steps(it, next));
        state
            .raft
            .leaders()
            .for_each(|it| self.leader_steps(it, next));
    }

    /// An admitted copy leads, and has committed an entry.
    fn is_exercised(&self, State { raft, own }: &State<Own>) -> bool {
        let copy = raft.nodes[self.members];
        own.admitted[self.members].len() > 0 && copy.leads && copy.has_committed_in_term()
    }
}

/// The bound is the number of members, copies, starts and terms.
fn is_safe_within(
    (members, copies, starts, terms): (usize, usize, u8, u8),
    without: &'static [Rule],
) -> bool {
    violation(Admission {
        members,
        copies,
        starts,
        terms,
        without,
    })
    .is_none()
}

#[test]
fn is_safe_with_all_rules_and_with_the_needed_ones() {
    const SPARE: &[Rule] = &[
        Rule::HasCaughtUp,
        Rule::VoterChecksCandidate,
        Rule::TakesLeadersTerm,
    ];
    let long = vec![(3, 1, 2, 3), (3, 2, 2, 2), (5, 1, 1, 2)];
    for bound in rusd_kit::test_size(vec![(3, 1, 2, 2), (5, 1, 1, 2)], long) {
        assert!(is_safe_within(bound, &[]));
        assert!(is_safe_within(bound, SPARE));
    }
}

#[test]
fn needs_four_rules() {
    for rule in [
        &[Rule::LogDecides],
        &[Rule::StartIsCommitted],
        &[Rule::EarlierStopsAtOnce],
        &[Rule::ChecksItself],
    ] {
        assert!(!is_safe_within((3, 1, 2, 3), rule));
    }
}
