//! What must hold across the processes of one epoch.

use super::SLOTS;
use super::volume::{State, Volume};
use crate::network::number;
use rusd_messages::mvcc::CommittedEntry;
use rusd_messages::{ClusterId, Index, MemberId, Published, RequestId, Term};
use rusd_proto::{Incarnation, admission, request};
use std::collections::BTreeMap;
use std::sync::Arc;

/// One cluster's history, from a bootstrap, a force or a restore on.
#[derive(Default)]
pub(super) struct Epoch {
    pub(super) cluster: ClusterId,
    /// The epoch that a force has ended, and the forced member.
    pub(super) forced_from: Option<(usize, usize)>,
    /// Whether a member has run etcd. Names may be open from then on.
    pub(super) has_had_etcd: bool,
    /// The newest state.
    pub(super) state: Arc<Published>,
    /// For each member, the host of its last admitted process.
    pub(super) admitted: Vec<usize>,
    /// The voters before the last change. A leader counts them until it has applied the change.
    earlier_voters: Vec<usize>,
    /// The digest of the log through each applied entry.
    pub(super) history: Vec<u64>,
    /// The same for each write after a fork.
    writes: BTreeMap<RequestId, u64>,
    leaders: BTreeMap<Term, Incarnation>,
    /// Newly applied entries, and for each configuration the hosts whose acknowledgements may have committed them.
    unchecked: Vec<(Index, Term, [Hosts; 2])>,
}

/// The host of each voter. None if the voter does not count.
type Hosts = Vec<Option<usize>>;

pub(super) fn voters(state: &Published) -> Vec<usize> {
    let voters = state.members.iter().filter(|it| !it.is_learner);
    voters.map(|it| number(MemberId(it.id))).collect()
}

impl Epoch {
    /// It begins with the state of this volume.
    pub(super) fn new(first: &Volume) -> Self {
        Self {
            cluster: first.cluster,
            state: first.state.published.clone(),
            history: first.state.history.clone(),
            admitted: (0..SLOTS).collect(),
            ..Self::default()
        }
    }

    /// The last entry that a new read must include.
    pub(super) fn acknowledged(&self) -> Index {
        Index(self.history.len() as u64)
    }

    pub(super) fn leads(&mut self, term: Term, process: Incarnation) {
        let first = *self.leaders.entry(term).or_insert(process);
        assert!(first == process, "two quorums: term {term} has two leaders");
    }

    /// After a fork, each write must still have one past.
    pub(super) fn applied_on_fork(&mut self, entry: &CommittedEntry, state: &State) {
        let digest = state.history[entry.index.0 as usize - 1];
        let is_write = admission::decode(&entry.data).is_none();
        let write = request::request_id(&entry.data).filter(|_| is_write);
        let first = write.map_or(digest, |it| *self.writes.entry(it).or_insert(digest));
        assert!(
            first == digest,
            "a member mixes two forks at entry {}",
            entry.index
        );
    }

    /// `hosts` has the host of each process, by its mark.
    pub(super) fn applied(
        &mut self,
        entry: &CommittedEntry,
        state: &State,
        hosts: &BTreeMap<u64, usize>,
    ) {
        let (index, at) = (entry.index, entry.index.0 as usize - 1);
        if let Some(first) = self.history.get(at) {
            return assert!(
                *first == state.history[at],
                "two quorums: entry {index} differs"
            );
        }
        self.history.push(state.history[at]);
        let (before, admitted) = (voters(&self.state), self.admitted.clone());
        if let Some((member, process)) = admission::decode(&entry.data) {
            self.admitted[number(member)] = hosts[&process.mark];
        }
        // An admission commits without its member, unless the process stays on its host.
        let counted = |voters: &[usize]| {
            let host = |it: &usize| Some(admitted[*it]).filter(|host| *host == self.admitted[*it]);
            voters.iter().map(host).collect()
        };
        if entry.term > Term(1) {
            let configurations = [counted(&before), counted(&self.earlier_voters)];
            self.unchecked.push((index, entry.term, configurations));
            if before != voters(&state.published) {
                self.earlier_voters = before;
            }
        }
        self.state = state.published.clone();
    }

    /// Finds a wrongly counted process at once. Only further faults would turn that into a lost write.
    /// A volume that a later recovery has replaced may have had the entry.
    pub(super) fn check_quorums(&mut self, epoch: usize, volumes: &[Option<Volume>]) {
        for (Index(index), Term(term), configurations) in self.unchecked.drain(..) {
            let has_majority = |hosts: &Vec<Option<usize>>| {
                let volumes = hosts.iter().filter_map(|it| volumes[(*it)?].as_ref());
                volumes
                    .filter(|it| it.epoch > epoch || it.log.term(index) == Some(term))
                    .count()
                    > hosts.len() / 2
            };
            assert!(
                configurations.iter().any(has_majority),
                "two quorums: entry {index} is committed without a majority among {configurations:?}"
            );
        }
    }
}
