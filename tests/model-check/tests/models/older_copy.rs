//! Node 0 is put back from an older copy, and knows that. It has forgotten entries, acknowledgements, terms and votes.
//!
//! Its earlier acknowledgements and one earlier vote may still be counted. The reports of its peers arrive in any order.

use crate::check::{Protocol, State, Steps, violation};
use crate::log::Log;
use crate::raft::{Node, Raft};

/// The value of the entry that publishes the copy's start.
const START: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    /// The copy waits for the report of every voter. A quorum is not enough.
    AwaitsEveryReport,
    /// It votes only for a log that is as new as each reported one.
    VotesForNewest,
    /// It campaigns only with such a log.
    CampaignsIfNewest,
    /// It takes the highest reported term.
    TakesTerm,
    /// It does not vote in that term.
    VotesInLaterTerm,
    /// Before the last report, it acknowledges no uncommitted entry.
    WithholdsAcks,
    /// Before the last report, it confirms no leader for a read.
    WithholdsConfirmations,
    /// The rules end only when its start is committed.
    AwaitsCommittedStart,
    /// A restart does not end them.
    SurvivesRestart,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Original,
    /// The log and the term of the copy, before it is put back.
    Copied(Log, u8),
    /// The reported logs of nodes 1 and 2, and the highest reported term.
    PutBack([Option<Log>; 2], u8),
    Recovered,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    phase: Phase,
    /// A candidate that has yet to count the original's vote, and the term of that vote.
    late_vote: Option<(usize, u8)>,
    has_proposed_start: bool,
}

#[derive(Clone, Copy, Debug)]
struct OlderCopy {
    terms: u8,
    without: Option<Guard>,
}

impl OlderCopy {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn waits(&self, own: &Own) -> bool {
        let needed = 1 + usize::from(self.has(Guard::AwaitsEveryReport));
        matches!(own.phase, Phase::PutBack(logs, _) if logs.iter().flatten().count() < needed)
    }

    /// Whether node 0 takes part in the election of a candidate with this log.
    fn supports(&self, own: &Own, log: Log, guard: Guard) -> bool {
        let Phase::PutBack(logs, _) = own.phase else {
            return true;
        };
        let is_newest = logs.iter().flatten().all(|it| log.is_as_recent_as(*it));
        !self.waits(own) && (is_newest || !self.has(guard))
    }

    fn election_steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        for (candidate, voter, mut term) in raft.elections(self.terms) {
            let log = raft.nodes[candidate].log;
            if candidate == 0 && !self.supports(own, log, Guard::CampaignsIfNewest)
                || voter == 0 && !self.supports(own, log, Guard::VotesForNewest)
            {
                continue;
            }
            // The copy has no vote on record in a term that it has taken from a report.
            if let Phase::PutBack(_, reported) = own.phase
                && !self.has(Guard::VotesInLaterTerm)
                && (voter, raft.nodes[0].term) == (0, reported)
                && raft.nodes[candidate].term < reported
            {
                term = reported;
            }
            next.add("elect", &[candidate, voter], |raft, _| {
                raft.elect(candidate, &[voter], term)
            });
            if voter == 0 && matches!(own.phase, Phase::Copied(..)) && own.late_vote.is_none() {
                next.add("send a vote", &[candidate], |raft, own| {
                    raft.nodes[0].follow(term);
                    raft.nodes[candidate].follow(term);
                    own.late_vote = Some((candidate, term));
                });
            }
        }
        if let Some((candidate, term)) = own.late_vote {
            next.add("count the vote", &[candidate], |raft, own| {
                own.late_vote = None;
                if raft.nodes[candidate].term == term {
                    raft.elect(candidate, &[], term);
                }
            });
        }
    }

    fn leader_steps(&self, leader: usize, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        let node = raft.nodes[leader];
        let withholds = self.waits(own) && self.has(Guard::WithholdsConfirmations);
        let confirms =
            |it: usize| it != leader && raft.nodes[it].term <= node.term && !(it == 0 && withholds);
        if node.has_committed_in_term() && (0..3).any(confirms) {
            next.add("read", &[leader], |raft, _| raft.read(node.commit));
        }
        if matches!(own.phase, Phase::PutBack(..)) && !own.has_proposed_start {
            next.add("append the start", &[leader], |raft, own| {
                own.has_proposed_start = true;
                raft.append(leader, START);
            });
        }
    }

    fn recovery_steps(&self, logs: [Option<Log>; 2], term: u8, next: &mut Steps<'_, Own>) {
        let raft = &next.from.raft;
        for peer in [1, 2] {
            next.add("report", &[peer], |raft, own| {
                let (mut logs, mut term, node) = (logs, term, raft.nodes[peer]);
                // A later report replaces the log, and leaves the term.
                if logs[peer - 1].replace(node.log).is_none() {
                    term = term.max(node.term);
                }
                if raft.nodes[0].term < term && self.has(Guard::TakesTerm) {
                    raft.nodes[0].follow(term);
                }
                own.phase = Phase::PutBack(logs, term);
            });
        }
        next.add("restart", &[], |raft, own| {
            let term = raft.nodes[0].term;
            raft.nodes[0].follow(term);
            own.phase = match self.has(Guard::SurvivesRestart) {
                true => Phase::PutBack([None; 2], 0),
                false => Phase::Recovered,
            };
        });
        let log = raft.nodes[0].log;
        let known = |it: &Node| match self.has(Guard::AwaitsCommittedStart) {
            true => log.through(log.shared(it.log).min(it.commit)),
            false => log,
        };
        let has_start = |log: Log| log.entries().any(|it| it.value == START);
        if raft.nodes[..3].iter().map(known).any(has_start) {
            next.add("recover", &[], |_, own| own.phase = Phase::Recovered);
        }
    }
}

impl Protocol for OlderCopy {
    type Own = Own;

    fn initial(&self) -> Vec<Raft> {
        let mut all = vec![Raft::led_by(0, 3), Raft::led_by(1, 3)];
        all.iter_mut().for_each(|it| it.defers_acks = true);
        all
    }

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        next.write();
        next.replicate(2, |_, _| true);
        let withholds = self.waits(own) && self.has(Guard::WithholdsAcks);
        for node in usize::from(withholds)..3 {
            next.add("acknowledge", &[node], |raft, _| raft.acknowledge(node));
        }
        self.election_steps(next);
        raft.leaders().for_each(|it| self.leader_steps(it, next));
        match own.phase {
            Phase::Original => next.add("copy", &[], |raft, own| {
                own.phase = Phase::Copied(raft.nodes[0].log, raft.nodes[0].term)
            }),
            Phase::Copied(log, term) => next.add("put the copy back", &[], |raft, own| {
                raft.nodes[0] = Node {
                    log,
                    term,
                    commit: 1,
                    ..Node::default()
                };
                own.phase = Phase::PutBack([None; 2], 0);
            }),
            Phase::PutBack(logs, term) => self.recovery_steps(logs, term, next),
            Phase::Recovered => {}
        }
    }

    /// The copy has been elected before its start was committed.
    fn is_exercised(&self, State { raft, own }: &State<Own>) -> bool {
        matches!(own.phase, Phase::PutBack(..)) && raft.nodes[0].leads
    }
}

#[test]
fn is_safe() {
    let (terms, without) = (rusd_kit::test_size(2, 3), None);
    assert_eq!(violation(OlderCopy { terms, without }), None);
}

#[test]
fn needs_each_guard() {
    for guard in [
        Guard::AwaitsEveryReport,
        Guard::VotesForNewest,
        Guard::CampaignsIfNewest,
        Guard::TakesTerm,
        Guard::VotesInLaterTerm,
        Guard::WithholdsAcks,
        Guard::WithholdsConfirmations,
        Guard::AwaitsCommittedStart,
        Guard::SurvivesRestart,
    ] {
        let (terms, without) = (3, Some(guard));
        assert!(
            violation(OlderCopy { terms, without }).is_some(),
            "{guard:?}"
        );
    }
}
