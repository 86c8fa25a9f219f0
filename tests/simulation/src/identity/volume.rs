//! A member's data: its log, its key and a small state machine. Also what the offline tools do to it.

use crate::disk::LogDisk;
use crate::network::{id, row};
use crate::random::Random;
use prost::Message as _;
use rusd_messages::lineage::{Lineage, Span};
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::participation::FormerPeer;
use rusd_messages::peer_keys::PublicKey;
use rusd_messages::{ClusterId, Index, MemberId, Published, Term};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::{Incarnation, admission};
use rusd_raft::log::{Append, Conf, Truncated, Vote, force};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct State {
    /// The digest of the log through each applied entry.
    pub(super) history: Vec<u64>,
    pub(super) term: Term,
    pub(super) published: Arc<Published>,
}

impl State {
    fn new() -> Self {
        let published = Published {
            cluster_version: Some("3.7.0".to_owned()),
            ..Published::default()
        };
        Self {
            history: Vec::new(),
            term: Term(0),
            published: published.into(),
        }
    }

    pub(super) fn applied(&self) -> Index {
        Index(self.history.len() as u64)
    }

    /// False if the entry is a membership change that is refused.
    pub(super) fn apply(&mut self, entry: &CommittedEntry) -> bool {
        let chained = (self.history.last(), entry.term.0, &entry.data);
        self.history
            .push(BuildHasherDefault::<DefaultHasher>::new().hash_one(chained));
        self.term = entry.term;
        if entry.kind == EntryKind::ConfChange {
            return self.change(ConfChange::decode(&entry.data).unwrap());
        }
        let request = InternalRaftRequest::decode(entry.data.clone()).unwrap();
        let Some(start) = request.cluster_member_attr_set else {
            return true;
        };
        let (state, id) = (
            Arc::make_mut(&mut self.published),
            MemberId(start.member_id),
        );
        let is_admission = admission::is_marked(request.header.as_ref());
        let known = state.incarnations.get(&id).copied().unwrap_or_default();
        let has_lost = !is_admission && start.incarnation.is_some_and(|it| it.has_lost(known));
        if let Some(member) = state
            .members
            .iter_mut()
            .find(|it| it.id == id.0 && !has_lost)
        {
            let attributes = start.member_attributes.unwrap();
            (member.name, member.client_ur_ls) = (attributes.name, attributes.client_urls);
            let kept = state.pins.remove(&id).filter(|_| is_admission);
            state.pins.extend(kept.or(start.pin).map(|it| (id, it)));
            state.incarnations.remove(&id);
            (state.incarnations).extend(start.incarnation.map(|it| (id, it)));
        }
        true
    }

    fn change(&mut self, ConfChange { id, change }: ConfChange) -> bool {
        let state = Arc::make_mut(&mut self.published);
        match (
            change,
            state.members.binary_search_by_key(&id.0, |it| it.id),
        ) {
            (Change::Add { member, .. }, Err(at)) if !state.removed.contains(&id) => {
                state.members.insert(at, member);
            }
            (Change::Promote, Ok(at)) if state.members[at].is_learner => {
                state.members[at].is_learner = false;
            }
            (Change::Remove, Ok(at)) => {
                state.members.remove(at);
                state.removed.insert(id);
                state.incarnations.remove(&id);
                state.pins.remove(&id);
            }
            _ => return false,
        }
        true
    }

    /// etcd stores neither starts nor keys.
    pub(super) fn forget_starts(&mut self) {
        if !self.published.incarnations.is_empty() {
            let state = Arc::make_mut(&mut self.published);
            (state.incarnations, state.pins) = Default::default();
        }
    }
}

#[derive(Clone)]
pub(super) struct Volume {
    pub(super) epoch: usize,
    pub(super) cluster: ClusterId,
    pub(super) log: LogDisk,
    pub(super) incarnation: Incarnation,
    /// None for etcd.
    pub(super) key: Option<PublicKey>,
    pub(super) state: State,
    /// The state before each entry that is applied and not yet synced. A start goes back to the first.
    pub(super) unstored: Vec<(Index, Term, Arc<Published>)>,
    pub(super) former: Vec<FormerPeer>,
    /// The members of the cluster that its restore has replaced.
    pub(super) replaced: Arc<[MemberId]>,
    pub(super) has_bootstrapped_alone: bool,
    /// Whether the next start is the one that has forced the cluster.
    pub(super) was_just_forced: bool,
    /// Whether it records a loss or a fork, so that its process ends and no other starts.
    pub(super) is_refused: bool,
    /// Whether it records its removal, so that no further process starts.
    pub(super) is_removed: bool,
}

fn draw_key(random: &mut Random) -> PublicKey {
    std::array::from_fn(|_| random.within(0..256) as u8)
}

/// As in the product, the first members and the token determine it.
pub(super) fn cluster_id(members: impl IntoIterator<Item = usize>, token: u64) -> ClusterId {
    ClusterId(members.into_iter().map(|it| 1 << it).sum::<u64>() | token << 32)
}

impl Volume {
    /// That of a member which joins.
    pub(super) fn empty(epoch: usize, cluster: ClusterId, random: &mut Random) -> Self {
        Self {
            epoch,
            cluster,
            log: LogDisk::empty(),
            incarnation: Incarnation::default(),
            key: Some(draw_key(random)),
            state: State::new(),
            unstored: Vec::new(),
            former: Vec::new(),
            replaced: Arc::default(),
            has_bootstrapped_alone: false,
            was_just_forced: false,
            is_refused: false,
            is_removed: false,
        }
    }

    pub(super) fn founded(size: usize, random: &mut Random) -> Self {
        Self {
            log: LogDisk::founded(size),
            has_bootstrapped_alone: size == 1,
            ..Self::empty(0, cluster_id(0..size, 0), random)
        }
    }

    /// What `rusdutl snapshot restore` makes of an empty volume.
    pub(super) fn restored(mut self, members: &[usize], fingerprint: u64) -> Self {
        let (index, mut conf) = (members.len() as u64 + 1, Conf::default());
        conf.state.voters = members.iter().map(|it| id(*it).0).collect();
        let mut lineage = Lineage::default();
        lineage.extend(Span::new(1, index, index, fingerprint));
        self.write(Append {
            lineage: Some(lineage.into()),
            ..Append::reset(Truncated { index, term: 1 }, Vote::default(), conf)
        });
        (self.state.history, self.state.term) = (vec![fingerprint; index as usize], Term(1));
        Arc::make_mut(&mut self.state.published).members =
            members.iter().map(|it| row(*it)).collect();
        self
    }

    /// `--force-new-cluster`.
    pub(super) fn force(&mut self, own: MemberId, epoch: usize) {
        self.lose_unstored();
        self.write(force::begin(
            self.log.durable_last(),
            self.log.durable_vote(),
        ));
        let applied = self.state.applied().0;
        for entry in self.log.durable_entries().filter(|it| it.index > applied) {
            self.state.apply(&force::committed(entry.clone()));
        }
        let state = Arc::make_mut(&mut self.state.published);
        for member in state.members.extract_if(.., |it| it.id != own.0) {
            let (id, urls) = (MemberId(member.id), member.peer_ur_ls);
            let key = state.pins.remove(&id).and_then(|it| it.public_key());
            state.incarnations.remove(&id);
            state.removed.insert(id);
            self.former.push(FormerPeer { id, urls, key });
        }
        let (last, vote) = (self.log.durable_last(), self.log.durable_vote());
        self.write(force::finish(last, vote, own));
        (self.epoch, self.was_just_forced) = (epoch, true);
    }

    /// `rusdutl revert`, or the adoption of etcd's directory.
    pub(super) fn change_program(&mut self, random: &mut Random) {
        self.lose_unstored();
        self.key = self.key.xor(Some(draw_key(random)));
        self.former.clear();
        self.state.forget_starts();
        self.write(Append {
            lineage: Some(Box::default()),
            ..Append::default()
        });
    }

    pub(super) fn write(&mut self, append: Append) {
        self.log.write(append);
        self.log.sync();
    }

    pub(super) fn stored(&self) -> Index {
        self.unstored
            .first()
            .map_or(self.state.applied(), |it| it.0)
    }

    pub(super) fn lose_unstored(&mut self) {
        if let Some((applied, term, published)) = self.unstored.drain(..).next() {
            self.state.history.truncate(applied.0 as usize);
            (self.state.term, self.state.published) = (term, published);
        }
    }
}
