//! The log admits a process that its peers cannot call back. The product's `counts` decides whose responses count.
//!
//! A node is a volume. An original is at its member's URL, so each peer may accept it at any time.
//! Every node takes entries from every leader, so a copy can have the log of any moment. Knowing of a commit only gives
//! rights, so each node knows of every commit in its log at once.

use crate::check::{Protocol, State, Steps, violation};
use crate::log::Log;
use crate::raft::{NODES_MAX, Raft};
use rusd_messages::vetting::Claims;
use rusd_messages::{Index, lineage};
use rusd_proto::Incarnation;
use rusd_raft::vetting::counts;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    /// A process that is not at the URL is accepted only once its admission is committed.
    AcceptanceAwaitsCommit,
    /// The receiver of a vote or an acknowledgement checks that its sender counts.
    ReceiverChecks,
    /// A process that does not count starts no election.
    CandidateChecksItself,
    /// An admission excludes the member's other processes as soon as it is appended.
    ExcludesAtOnce,
    /// An excluded process counts again only once its new admission is committed.
    ReturnAwaitsCommit,
    /// A process holds only a committed admission.
    HoldingAwaitsCommit,
    /// A process does not take an admission of the process before it on its data, which may be a running original.
    NamesOneProcess,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    admissions: u8,
    /// The node that runs its second process.
    restarted: Option<u8>,
}

impl Own {
    /// The process of a node. An admission has it as its value.
    fn process(self, node: usize) -> usize {
        1 + node + NODES_MAX * usize::from(self.restarted == Some(node as u8))
    }
}

fn incarnation(process: usize) -> Incarnation {
    Incarnation {
        number: 0,
        mark: process as u64,
    }
}

fn committed(raft: &Raft) -> Log {
    let newest = raft.nodes.iter().max_by_key(|it| it.commit);
    newest.map_or(raft.history, |it| it.log.through(it.commit))
}

/// For each node, the nodes that count there.
type Counted = [[bool; NODES_MAX]; NODES_MAX];

/// The first nodes are the originals. Node `members + n` is a copy of node `n`.
#[derive(Clone, Copy, Debug)]
struct Admission {
    members: usize,
    copies: usize,
    admissions: u8,
    terms: u8,
    restarts: bool,
    without: Option<Guard>,
}

impl Admission {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.members + self.copies
    }

    /// The copies and their originals.
    fn twins(&self) -> impl Iterator<Item = usize> + use<> {
        (0..self.copies).chain(self.members..self.members + self.copies)
    }

    fn is_same_member(&self, one: usize, other: usize) -> bool {
        one % self.members == other % self.members
    }

    /// The admissions of a node's member, newest first.
    fn admissions_in(&self, log: Log, node: usize) -> Vec<lineage::Admission> {
        let admission = |index| {
            let entry = log.at(index);
            let admitted = usize::from(entry.value.checked_sub(1)?) % NODES_MAX;
            let process = incarnation(entry.value.into());
            let (term, index) = (entry.term.into(), index.into());
            self.is_same_member(admitted, node)
                .then_some(lineage::Admission::new(term, index, 0, process))
        };
        (1..=log.len()).rev().filter_map(admission).collect()
    }

    /// The claims of a node's process. `known` is the committed part of its log.
    fn claims(&self, node: usize, known: Log) -> Claims {
        let (mut claims, mut admissions) = (Claims::default(), self.admissions_in(known, node));
        // A copy also has what its original held, until the first admission of its own.
        let is_on = |node: usize, it: &lineage::Admission| {
            (it.process.mark as usize - 1) % NODES_MAX == node
        };
        if node < self.members
            || self.has(Guard::NamesOneProcess) && admissions.iter().any(|it| is_on(node, it))
        {
            admissions.retain(|it| is_on(node, it));
        }
        claims.held = admissions.first().copied();
        claims
    }

    /// A copy's admission must be in one of the two logs. Otherwise two stale processes could form a quorum.
    fn accepts(&self, State { raft, own }: &State<Own>, node: usize, peer: usize) -> bool {
        let admits = |log: Log| {
            log.entries()
                .any(|it| usize::from(it.value) == own.process(peer))
        };
        let knows = |log: Log| match self.has(Guard::AcceptanceAwaitsCommit) {
            true => admits(log.through(log.shared(committed(raft)))),
            false => admits(log),
        };
        peer < self.members || knows(raft.nodes[node].log) || knows(raft.nodes[peer].log)
    }

    fn counted(&self, state @ State { raft, own }: &State<Own>) -> Counted {
        let committed = committed(raft);
        let known = |log: Log, waits: bool| {
            if waits {
                log.through(log.shared(committed))
            } else {
                log
            }
        };
        let mut counted = [[true; NODES_MAX]; NODES_MAX];
        for peer in self.twins() {
            let process = own.process(peer);
            let claims = self.claims(
                peer,
                known(raft.nodes[peer].log, self.has(Guard::HoldingAwaitsCommit)),
            );
            for node in self.nodes() {
                let log = raft.nodes[node].log;
                let is_accepted = node == peer || self.accepts(state, node, peer);
                let check = if node == peer {
                    Guard::CandidateChecksItself
                } else {
                    Guard::ReceiverChecks
                };
                let admissions =
                    self.admissions_in(known(log, !self.has(Guard::ExcludesAtOnce)), peer);
                let commit = Index(known(log, self.has(Guard::ReturnAwaitsCommit)).len().into());
                counted[node][peer] = is_accepted
                    && (node == peer || !self.is_same_member(node, peer))
                    && (!self.has(check)
                        || counts(&admissions, commit, incarnation(process), &claims));
            }
        }
        counted
    }

    /// A voter checks neither itself nor that the candidate counts.
    fn election_steps(&self, candidate: usize, counted: &Counted, next: &mut Steps<'_, Own>) {
        let state = next.from;
        let votes = |voter: &usize| {
            *voter != candidate
                && counted[candidate][candidate]
                && counted[candidate][*voter]
                && self.accepts(state, *voter, candidate)
        };
        let mut elect = |voters: &[usize]| {
            if let Some(term) = next
                .from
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
                    .filter(|it| votes(it) && !self.is_same_member(*it, first))
                    .for_each(|second| elect(&[first, second])),
            }
        }
    }

    fn leader_steps(&self, leader: usize, counted: &Counted, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        let node = raft.nodes[leader];
        if node.commit == node.log.len() && own.admissions < self.admissions {
            for caller in self.twins().filter(|it| !self.is_same_member(leader, *it)) {
                next.add("append an admission", &[leader, caller], |raft, own| {
                    own.admissions += 1;
                    raft.append(leader, own.process(caller) as u8);
                });
            }
        }
        let confirms =
            |it: &usize| *it == leader || raft.nodes[*it].term <= node.term && counted[leader][*it];
        let members = self
            .nodes()
            .filter(confirms)
            .fold(0_u8, |set, it| set | 1 << (it % self.members));
        if node.has_committed_in_term() && members.count_ones() as usize > self.members / 2 {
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
        let (State { raft, own }, counted) = (next.from, self.counted(next.from));
        next.replicate(self.members / 2 + 1, |leader, peer| {
            // A leader keeps only the highest acknowledgement of each member.
            let counts = |it: &usize| self.is_same_member(*it, peer) && counted[leader][*it];
            peer == leader
                || self
                    .nodes()
                    .filter(counts)
                    .max_by_key(|it| raft.nodes[leader].acked[*it])
                    == Some(peer)
        });
        self.nodes()
            .for_each(|it| self.election_steps(it, &counted, next));
        raft.leaders()
            .for_each(|it| self.leader_steps(it, &counted, next));
        for node in self
            .twins()
            .filter(|_| self.restarts && own.restarted.is_none())
        {
            next.add("restart", &[node], |raft, own| {
                own.restarted = Some(node as u8);
                raft.nodes[node].follow(raft.nodes[node].term);
            });
        }
    }

    /// A copy leads, and has committed an entry.
    fn is_exercised(&self, State { raft, .. }: &State<Own>) -> bool {
        let copy = raft.nodes[self.members];
        copy.leads && copy.has_committed_in_term()
    }
}

fn is_safe_within(
    (members, copies, admissions, terms, restarts): (usize, usize, u8, u8, bool),
    without: Option<Guard>,
) -> bool {
    violation(Admission {
        members,
        copies,
        admissions,
        terms,
        restarts,
        without,
    })
    .is_none()
}

#[test]
fn is_safe() {
    let short = vec![(3, 1, 2, 2, true), (5, 1, 1, 2, false)];
    let long = vec![
        (3, 2, 2, 2, false),
        (5, 1, 1, 2, true),
        (3, 1, 3, 2, true),
        (3, 1, 2, 3, false),
    ];
    for bound in rusd_kit::test_size(short, long) {
        assert!(is_safe_within(bound, None));
    }
}

#[test]
fn needs_each_guard() {
    for guard in [
        Guard::AcceptanceAwaitsCommit,
        Guard::ReceiverChecks,
        Guard::CandidateChecksItself,
        Guard::ExcludesAtOnce,
        Guard::ReturnAwaitsCommit,
        Guard::HoldingAwaitsCommit,
        Guard::NamesOneProcess,
    ] {
        assert!(
            !is_safe_within((3, 1, 2, 3, false), Some(guard)),
            "{guard:?}"
        );
    }
}
