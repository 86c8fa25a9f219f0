//! An abstract Raft, and the properties that every model checks.
//!
//! An election is one step, and can happen at any time. Appending, committing and applying are separate steps. A
//! message that is lost or late is a step that is not taken, or taken later.

use crate::check::Steps;
use crate::log::{Entry, Log};

pub(crate) const NODES_MAX: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    TwoLeaders,
    LostWrite,
    AppliedTwice,
    StaleRead,
    DeposedRenewal,
    StoredAheadOfLog,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) log: Log,
    pub(crate) term: u8,
    pub(crate) leads: bool,
    pub(crate) commit: u8,
    /// The acknowledgements that were sent to this leader. It may count them much later.
    pub(crate) acked: [u8; NODES_MAX],
}

impl Node {
    pub(crate) fn follow(&mut self, term: u8) {
        (self.term, self.leads, self.acked) = (term, false, [0; NODES_MAX]);
    }

    pub(crate) fn has_committed_in_term(&self) -> bool {
        self.log.at(self.commit).term == self.term
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Raft {
    pub(crate) nodes: [Node; NODES_MAX],
    count: usize,
    /// If set, the model syncs and acknowledges in steps of its own.
    pub(crate) defers_acks: bool,
    /// The longest log that any node has applied. Each of its entries counts as an acknowledged write.
    pub(crate) history: Log,
    /// A bit for each term that has had a leader.
    led_terms: u8,
    pub(crate) violation: Option<Violation>,
}

/// The ordered pairs among three nodes. Each is a quorum.
const PAIRS: [(usize, usize); 6] = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];

impl Raft {
    /// All nodes are in term 1, and have applied its first entry.
    pub(crate) fn led_by(leader: usize, count: usize) -> Self {
        let mut raft = Self {
            count,
            led_terms: 1 << 1,
            ..Self::default()
        };
        raft.history.push(Entry { term: 1, value: 0 });
        for node in &mut raft.nodes[..count] {
            (node.log, node.term, node.commit) = (raft.history, 1, 1);
        }
        raft.nodes[leader].leads = true;
        raft
    }

    pub(crate) fn require(&mut self, holds: bool, otherwise: Violation) {
        self.violation = self.violation.or((!holds).then_some(otherwise));
    }

    pub(crate) fn leaders(&self) -> impl Iterator<Item = usize> {
        (0..self.count).filter(|it| self.nodes[*it].leads)
    }

    /// The lowest term in which these voters would elect the candidate.
    pub(crate) fn winning_term(&self, candidate: usize, voters: &[usize]) -> Option<u8> {
        let own = self.nodes[candidate];
        voters.iter().try_fold(own.term + 1, |term, voter| {
            let voter = self.nodes[*voter];
            own.log
                .is_as_recent_as(voter.log)
                .then_some(term.max(voter.term + 1))
        })
    }

    /// Each candidate and voter among three nodes, with their term.
    pub(crate) fn elections(&self, terms: u8) -> impl Iterator<Item = (usize, usize, u8)> {
        let with_term =
            |(candidate, voter)| Some((candidate, voter, self.winning_term(candidate, &[voter])?));
        PAIRS
            .into_iter()
            .filter_map(with_term)
            .filter(move |it| it.2 <= terms)
    }

    pub(crate) fn elect(&mut self, candidate: usize, voters: &[usize], term: u8) {
        self.require(self.led_terms & (1 << term) == 0, Violation::TwoLeaders);
        self.led_terms |= 1 << term;
        for node in voters.iter().chain([&candidate]) {
            self.nodes[*node].follow(term);
        }
        self.nodes[candidate].leads = true;
        self.append(candidate, 0);
        self.check_newest_leader();
    }

    fn check_newest_leader(&mut self) {
        let lacks_history = |it: &Node| {
            it.leads && self.led_terms >> it.term == 1 && !it.log.starts_with(self.history)
        };
        self.require(!self.nodes.iter().any(lacks_history), Violation::LostWrite);
    }

    pub(crate) fn append(&mut self, leader: usize, value: u8) {
        let Node { log, term, .. } = &mut self.nodes[leader];
        log.push(Entry { term: *term, value });
        if !self.defers_acks {
            self.acknowledge(leader);
        }
    }

    /// Acknowledges a node's log to the leader of its term. Only entries of that term are committed by counting.
    pub(crate) fn acknowledge(&mut self, from: usize) {
        let Node { log, term, .. } = self.nodes[from];
        for node in &mut self.nodes {
            if node.leads && node.term == term && log.last().term == term && log.len() > node.commit
            {
                node.acked[from] = node.acked[from].max(log.len());
            }
        }
    }

    fn replicate(&mut self, leader: usize, to: usize) {
        let (Node { log, term, .. }, node) = (self.nodes[leader], &mut self.nodes[to]);
        node.follow(term);
        node.log = log.through(log.shared(node.log) + 1);
        if !self.defers_acks {
            self.acknowledge(to);
        }
    }

    /// A node applies this log, and its clients see the result.
    pub(crate) fn apply(&mut self, log: Log) {
        if log.starts_with(self.history) {
            self.history = log;
        }
        self.require(self.history.starts_with(log), Violation::LostWrite);
        self.check_newest_leader();
    }

    /// A read that begins now is served at this index.
    pub(crate) fn read(&mut self, index: u8) {
        self.require(index >= self.history.len(), Violation::StaleRead);
    }
}

impl<T: Copy + Eq> Steps<'_, T> {
    /// Any two of three nodes elect one of them.
    pub(crate) fn elect(&mut self, terms: u8) {
        for (candidate, voter, term) in self.from.raft.elections(terms) {
            self.add("elect", &[candidate, voter], |raft, _| {
                raft.elect(candidate, &[voter], term)
            });
        }
    }

    /// Leaders spread their terms and entries, commit and apply. `counts` says whose acknowledgements a leader counts.
    pub(crate) fn replicate(&mut self, quorum: usize, counts: impl Fn(usize, usize) -> bool) {
        let raft = &self.from.raft;
        for leader in raft.leaders() {
            let Node {
                log,
                term,
                commit,
                acked,
                ..
            } = raft.nodes[leader];
            for (to, node) in raft.nodes[..raft.count].iter().enumerate() {
                if node.term < term {
                    self.add("send the term", &[leader, to], |raft, _| {
                        raft.nodes[to].follow(term)
                    });
                } else if node.term == term && !node.log.starts_with(log) {
                    self.add("send an entry", &[leader, to], |raft, _| {
                        raft.replicate(leader, to)
                    });
                }
            }
            for index in (commit + 1..=log.len()).filter(|it| log.at(*it).term == term) {
                let holders =
                    (0..raft.count).filter(|it| acked[*it] >= index && counts(leader, *it));
                if holders.count() >= quorum {
                    self.add("commit", &[leader, index.into()], |raft, _| {
                        raft.nodes[leader].commit = index;
                        // Forgetting what no longer matters merges states.
                        raft.nodes[leader].acked = acked.map(|it| if it > index { it } else { 0 });
                    });
                }
            }
        }
        for (id, node) in raft.nodes[..raft.count].iter().enumerate() {
            self.add("apply", &[id], |raft, _| {
                raft.apply(node.log.through(node.commit))
            });
        }
    }

    /// A follower learns the commit index of its leader.
    pub(crate) fn learn_commit(&mut self, follower: usize) {
        let (nodes, own) = (&self.from.raft.nodes, self.from.raft.nodes[follower]);
        for leader in nodes.iter().filter(|it| it.leads && it.term == own.term) {
            let commit = leader
                .commit
                .min(leader.log.shared(own.log))
                .max(own.commit);
            self.add("learn the commit", &[follower], |raft, _| {
                raft.nodes[follower].commit = commit
            });
        }
    }

    /// The leader of term 1 takes one write. In later terms, the first entry stands for a write.
    pub(crate) fn write(&mut self) {
        let raft = &self.from.raft;
        for leader in raft.leaders().filter(|it| raft.nodes[*it].log.len() == 1) {
            self.add("write", &[leader], |raft, _| raft.append(leader, 0));
        }
    }
}
