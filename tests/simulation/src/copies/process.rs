//! One process: its cores, their shells, a small state machine and a client.

use super::transport::Links;
use super::{Bug, Scenario, World};
use crate::disk::LogDisk;
use crate::network::{id, row};
use crate::vetting;
use prost::Message as _;
use rusd_members::participation::{self, Participation, ParticipationConfig};
use rusd_messages::lineage::Lineage;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::raft::{EnginePersisted, OfferSnapshot, Propose, ReadIndex};
use rusd_messages::{
    Index, MemberId, MemberStatus, MemoryBudget, Pending, Published, Reply, RequestId, Term,
};
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::membershippb::ClusterMemberAttrSetRequest;
use rusd_proto::{EtcdError, Incarnation, admission, request};
use rusd_raft::core::{Effect, LostData};
use rusd_raft::log::Append;
use rusd_raft::{Core, CoreConfig};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

#[derive(Clone, Default)]
pub(super) struct State {
    /// The digest of the log through each applied entry.
    pub(super) history: Vec<u64>,
    term: Term,
    pub(super) published: Arc<Published>,
}

impl State {
    pub(super) fn applied(&self) -> Index {
        Index(self.history.len() as u64)
    }

    fn apply(&mut self, entry: &CommittedEntry) {
        let chained = (self.history.last(), entry.term.0, &entry.data);
        self.history
            .push(BuildHasherDefault::<DefaultHasher>::new().hash_one(chained));
        self.term = entry.term;
        if entry.kind == EntryKind::ConfChange {
            let mut member = row(self.published.members.len());
            member.client_ur_ls.clear();
            return Arc::make_mut(&mut self.published).members.push(member);
        }
        let request = InternalRaftRequest::decode(entry.data.clone()).unwrap();
        if let Some(start) = request.cluster_member_attr_set {
            let starts = &mut Arc::make_mut(&mut self.published).incarnations;
            let (known, process) = (
                starts.entry(MemberId(start.member_id)).or_default(),
                start.incarnation.unwrap(),
            );
            if admission::is_marked(request.header.as_ref()) || !process.has_lost(*known) {
                *known = process;
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct Volume {
    pub(super) log: LogDisk,
    incarnation: Incarnation,
    pub(super) state: State,
    /// The state before each entry that is applied and not yet synced. A start goes back to the first.
    unstored: Vec<(Index, Term, Arc<Published>)>,
    /// Whether it records a loss or a fork, so that no process starts on it.
    pub(super) is_refused: bool,
}

impl Volume {
    pub(super) fn new(log: LogDisk) -> Self {
        let (incarnation, state, unstored) = Default::default();
        Self {
            log,
            incarnation,
            state,
            unstored,
            is_refused: false,
        }
    }

    fn stored(&self) -> Index {
        self.unstored
            .first()
            .map_or(self.state.applied(), |it| it.0)
    }

    fn lose_unstored(&mut self) {
        if let Some((applied, term, published)) = self.unstored.drain(..).next() {
            self.state.history.truncate(applied.0 as usize);
            (self.state.term, self.state.published) = (term, published);
        }
    }
}

struct Read {
    began_ms: u64,
    least: Index,
    response: Pending<Result<Index, EtcdError>>,
}

pub(super) struct Process {
    host: usize,
    member: MemberId,
    pub(super) incarnation: Incarnation,
    pub(super) raft: Core,
    pub(super) status: MemberStatus,
    pub(super) participation: Participation,
    pub(super) links: Links,
    writing: Option<Append>,
    staged: Option<(State, Pending<bool>)>,
    read: Option<Read>,
    /// When the last read began that it has served.
    pub(super) served_ms: u64,
}

impl Process {
    pub(super) fn start(host: usize, volume: &mut Volume, world: &mut World) -> Self {
        let (member, status) = (id(host % world.size), MemberStatus::default());
        let vetting = vetting::next_start(&mut volume.incarnation, &mut world.random);
        let incarnation = vetting.incarnation;
        volume.lose_unstored();
        world.checks.hosts.insert(incarnation.mark, host);
        world.trace(format_args!("{host} starts as {incarnation}"));
        let config = CoreConfig {
            member,
            applied: volume.state.applied(),
            heartbeat_ms: 200,
            election_ms: 1_000,
            pre_vote: world.pre_vote,
            initial_election_tick_advance: true,
            members: volume.state.published.members.clone(),
            vetting,
            catch_up_entries: 2,
            priority_requests: false,
            inline_append: true,
            read_lease: false,
            has_promised: false,
            budget: MemoryBudget::AMPLE.raft,
        };
        let (tail, mut lineage) = volume.log.open();
        match world.bug {
            Some(Bug::AdmissionsNotStored) => lineage.admissions.clear(),
            Some(Bug::TermsNotStored) => lineage.spans.clear(),
            _ => {}
        }
        let (log, now_ms) = ((tail, lineage), world.now_ms);
        let raft = Core::new(config, log, status.clone(), now_ms).unwrap();
        // The log is then not kept for lagging members.
        rusd_messages::Writer::of(&status.disk).set_retained_bytes_max(Some(0));
        let config = ParticipationConfig {
            member,
            incarnation,
            peers: (0..world.size).map(id).collect(),
            former_peers: Vec::new(),
            timeout_ms: 2_000,
        };
        Self {
            host,
            member,
            incarnation,
            raft,
            status,
            participation: Participation::new(config, world.now_ms),
            links: Links::default(),
            writing: None,
            staged: None,
            read: None,
            served_ms: 0,
        }
    }

    pub(super) fn step(&mut self, volume: &mut Volume, world: &mut World) {
        self.raft.tick(world.now_ms);
        self.receive(self.host, world);
        if world.truncates && world.random.percent(3) {
            let (applied, checkpoint) = (volume.stored(), None);
            self.raft.engine_persisted(EnginePersisted {
                applied,
                checkpoint,
            });
        }
        while self.drive(volume, world) {}
        if world.random.percent(70) {
            self.sync(volume);
            while self.drive(volume, world) {}
        }
        self.install(volume, world);
        self.supervise(&volume.state, world);
        self.serve(&volume.state, world);
    }

    fn sync(&mut self, volume: &mut Volume) {
        if let Some(record) = self.writing.take() {
            let ready = record.ready;
            volume.log.write(record);
            volume.log.sync();
            self.raft.persisted(ready);
        }
    }

    /// True if Raft has got new input.
    fn drive(&mut self, volume: &mut Volume, world: &mut World) -> bool {
        let (mut effects, host, applied) = (Vec::new(), self.host, volume.state.applied());
        self.raft.drive(&mut effects);
        for effect in effects {
            match effect {
                Effect::Append(append) => self.writing = Some(append),
                Effect::Send(messages) => self.links.outbox.extend(messages),
                Effect::Apply(apply) => apply
                    .entries
                    .iter()
                    .for_each(|it| self.apply(it, volume, world)),
                Effect::RoleChanged(role) if role.leader == Some(self.member) => {
                    world.trace(format_args!("{host} leads in term {}", role.term));
                    world
                        .tally
                        .add("copies that lead", u64::from(host >= world.size));
                    world.checks.leads(role.term, self.incarnation);
                }
                Effect::LostData(lost) => {
                    let fork = self.status.raft.fork();
                    world.trace(format_args!("{host} stops: {lost:?}, {fork:?}"));
                    // A loss lets the data be replaced, so the newest members may record only a fork.
                    let is_stale = host <= world.size / 2;
                    let is_old_copy = host >= world.size && lost == LostData::Incarnation;
                    let may_stop =
                        is_old_copy || world.checks.has_forked && (is_stale || fork.is_some());
                    assert!(may_stop, "false alarm: host {host} stops, because {lost}");
                    world.tally.count(match fork {
                        Some(it) if it.contains("snapshot") => "stops for a snapshot",
                        Some(_) => "stops for a forked quorum",
                        None => "stops for lost data",
                    });
                    volume.is_refused = true;
                }
                Effect::RoleChanged(_) | Effect::Transferred(_) | Effect::Stopped(_) => {}
            }
        }
        let synced = &self.status.raft.synced;
        volume
            .unstored
            .retain(|it| !synced.covers(Index(it.0.0 + 1)));
        volume.state.applied() > applied
    }

    fn apply(&mut self, entry: &CommittedEntry, volume: &mut Volume, world: &mut World) {
        if !self.status.raft.synced.covers(entry.index) {
            world.tally.count("entries applied early");
            let state = &volume.state;
            volume
                .unstored
                .push((state.applied(), state.term, state.published.clone()));
        }
        volume.state.apply(entry);
        if let Some((_, process)) = admission::decode(&entry.data) {
            let (host, admitted, index) =
                (self.host, world.checks.hosts[&process.mark], entry.index);
            world.trace(format_args!(
                "{host} applies the admission of {admitted} as {process} at {index}"
            ));
            world
                .tally
                .count(["admissions of originals", "admissions of copies"][admitted / world.size]);
        }
        // Only a sighting shows a fork whose entries have the same terms and indexes.
        if !(world.checks.has_forked && world.scenario == Scenario::HiddenFork) {
            world.checks.applied(entry, &volume.state);
        }
        self.raft.applied(entry.index);
        if entry.kind == EntryKind::ConfChange {
            self.raft.conf_applied(entry.index, false);
        }
    }

    pub(super) fn offer(&mut self, state: State, lineage: &Lineage) {
        if self.staged.is_none() {
            let ((reply, response), members) = (Reply::channel(), state.published.members.clone());
            let (index, term) = (state.applied(), state.term);
            self.raft.offer_snapshot(
                OfferSnapshot {
                    index,
                    term,
                    members,
                    reply,
                },
                lineage,
            );
            self.staged = Some((state, response));
        }
    }

    /// A crash can come between the new lineage and the new state, but not between the state and the log's reset.
    fn install(&mut self, volume: &mut Volume, world: &mut World) {
        let staged = self.staged.as_mut().filter(|_| world.random.percent(30));
        let Some(response) = staged.and_then(|it| it.1.now()) else {
            return;
        };
        if let (Some((state, _)), Ok(true)) = (self.staged.take(), response) {
            world.trace(format_args!(
                "{} installs a snapshot at {}",
                self.host,
                state.applied()
            ));
            assert!(
                state.history.starts_with(&volume.state.history),
                "a snapshot replaces committed entries on host {}",
                self.host
            );
            world.tally.count("snapshots installed");
            volume.state = state;
            volume.unstored.clear();
            self.sync(volume);
            self.raft.snapshot_installed(Reply::ignored());
            self.drive(volume, world);
            self.sync(volume);
        }
    }

    fn supervise(&mut self, state: &State, world: &World) {
        if self.status.raft.vetted.read(|it| it.was_admitted)
            && !world.has(Bug::StartOfCopyProvesLoss)
        {
            self.participation.expect_foreign_starts();
        }
        self.participation.tick(world.now_ms);
        self.participation.changed(state.published.clone());
        for effect in self.participation.effects() {
            if let participation::Effect::Rule(ruling) = effect {
                self.raft.ruled(ruling);
            }
        }
    }

    /// Publishes this start, and then writes and reads.
    fn serve(&mut self, state: &State, world: &mut World) {
        let is_published =
            state.published.incarnations.get(&self.member) == Some(&self.incarnation);
        let has_joined = is_published || self.status.joined.get().is_some();
        if self.status.raft.leader().is_some() && world.random.percent(10) {
            let mut request = InternalRaftRequest::default();
            if has_joined {
                request.put = Some(Default::default());
            } else {
                request.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest {
                    member_id: self.member.0,
                    member_attributes: Some(Default::default()),
                    incarnation: Some(self.incarnation),
                    pin: None,
                });
            }
            let id = RequestId(world.random.within(2..u64::MAX));
            let (data, reply) = (request::encode(id, request), Reply::ignored());
            self.raft.propose(Propose {
                id,
                data,
                only_in_term: None,
                reply,
            });
        }
        if let Some(response) = self.read.as_mut().and_then(|it| it.response.now())
            && let (Some(read), Ok(Ok(index))) = (self.read.take(), response)
        {
            assert!(
                index >= read.least,
                "two quorums: a stale read on host {}",
                self.host
            );
            if is_published && index <= state.applied() {
                rusd_messages::Writer::of(&self.status.joined).set_once(state.applied());
                self.served_ms = read.began_ms;
            }
        }
        if has_joined && self.read.is_none() && world.random.percent(15) {
            let ((reply, response), least) = (Reply::channel(), world.checks.acknowledged());
            self.raft.read_index(ReadIndex { reply });
            self.read = Some(Read {
                began_ms: world.now_ms,
                least,
                response,
            });
        }
    }
}
