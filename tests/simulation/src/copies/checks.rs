//! What must hold across processes.

use super::process::{State, Volume};
use crate::network::number;
use rusd_messages::mvcc::CommittedEntry;
use rusd_messages::{Index, RequestId, Term};
use rusd_proto::{Incarnation, admission, request};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Checks {
    /// Whether a quorum has lost data. Raft then guarantees nothing, but each member must keep its own history.
    pub(super) has_forked: bool,
    /// The host of each process, by its mark.
    pub(super) hosts: BTreeMap<u64, usize>,
    /// For each member, the host of its last admitted process.
    pub(super) admitted: Vec<usize>,
    /// The digest of the log through each applied entry.
    history: Vec<u64>,
    /// The same for each write after the fork.
    writes: BTreeMap<RequestId, u64>,
    leaders: BTreeMap<Term, Incarnation>,
    /// Newly applied entries, and the hosts whose acknowledgements may have committed each.
    unchecked: Vec<(Index, Term, Vec<usize>)>,
}

impl Checks {
    pub(super) fn new(size: usize) -> Self {
        Self {
            admitted: (0..size).collect(),
            ..Self::default()
        }
    }

    /// The last entry that a new read must include.
    pub(super) fn acknowledged(&self) -> Index {
        Index(if self.has_forked {
            0
        } else {
            self.history.len() as u64
        })
    }

    pub(super) fn leads(&mut self, term: Term, process: Incarnation) {
        let first = *self.leaders.entry(term).or_insert(process);
        assert!(
            self.has_forked || first == process,
            "two quorums: term {term} has two leaders"
        );
    }

    pub(super) fn applied(&mut self, entry: &CommittedEntry, state: &State) {
        let (index, at) = (entry.index, entry.index.0 as usize - 1);
        let (digest, admission) = (state.history[at], admission::decode(&entry.data));
        if self.has_forked {
            let write = request::request_id(&entry.data).filter(|_| admission.is_none());
            let first = write.map_or(digest, |it| *self.writes.entry(it).or_insert(digest));
            assert!(first == digest, "a member mixes two forks at entry {index}");
        } else if let Some(first) = self.history.get(at) {
            assert!(*first == digest, "two quorums: entry {index} differs");
        } else {
            self.history.push(digest);
            let mut hosts = self.admitted.clone();
            if let Some((member, process)) = admission {
                self.admitted[number(member)] = self.hosts[&process.mark];
                hosts.retain(|it| self.admitted.contains(it));
            }
            self.unchecked.push((index, entry.term, hosts));
        }
    }

    /// Finds a wrongly counted process at once. Only further faults would turn that into a lost write.
    pub(super) fn check_quorums(&mut self, volumes: &[Option<Volume>]) {
        for (Index(index), Term(term), hosts) in self.unchecked.drain(..) {
            let volumes = hosts.iter().filter_map(|it| volumes[*it].as_ref());
            let holders = volumes.filter(|it| it.log.term(index) == Some(term));
            assert!(
                holders.count() > self.admitted.len() / 2,
                "two quorums: entry {index} is committed without a majority among {hosts:?}"
            );
        }
    }
}
