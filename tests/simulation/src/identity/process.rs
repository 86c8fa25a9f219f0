//! One process: its cores, their shells and a client.

use super::transport::Links;
use super::volume::{State, Volume};
use super::{Bug, Fault, SLOTS, STEP_MS, Scenario, World};
use crate::network::id;
use crate::vetting;
use rusd_members::participation::{self, Participation, ParticipationConfig};
use rusd_members::reconciler::Reconciler;
use rusd_members::version::ClusterVersion;
use rusd_members::{MembersConfig, Proposal};
use rusd_messages::lineage::Lineage;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::participation::{PeerVerdict, Ruling, Verdict};
use rusd_messages::raft::{EnginePersisted, OfferSnapshot, Propose, ReadIndex};
use rusd_messages::{
    Index, MemberId, MemberStatus, MemoryBudget, Pending, Published, Reply, RequestId,
};
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::{ApplyResult, EtcdError, Incarnation, admission, request};
use rusd_raft::core::{Effect, LostData};
use rusd_raft::log::Append;
use rusd_raft::{Core, CoreConfig};
use std::sync::Arc;

struct Read {
    began_ms: u64,
    least: Index,
    response: Pending<Result<Index, EtcdError>>,
}

pub(super) struct Process {
    host: usize,
    member: MemberId,
    pub(super) epoch: usize,
    pub(super) incarnation: Incarnation,
    pub(super) previous: Option<Incarnation>,
    pub(super) is_etcd: bool,
    pub(super) has_met_etcd: bool,
    /// Until then, it dials its peers, and its port answers only call-backs.
    pub(super) opens_ms: u64,
    pub(super) raft: Core,
    pub(super) status: MemberStatus,
    participation: Participation,
    reconciler: Reconciler,
    /// The state that those two have seen last.
    seen: Option<Arc<Published>>,
    proposed: Vec<(Proposal, Pending<ApplyResult>)>,
    pub(super) has_joined: bool,
    /// Whether it has dialed the member that has forced it out.
    pub(super) must_stop: bool,
    pub(super) links: Links,
    writing: Option<Append>,
    staged: Option<(State, Pending<bool>)>,
    /// Raft drops a proposal for which nobody waits.
    last_put: Option<Pending<ApplyResult>>,
    read: Option<Read>,
    /// When the last read began that it has served.
    pub(super) served_ms: u64,
}

impl Process {
    pub(super) fn start(host: usize, volume: &mut Volume, world: &mut World) -> Self {
        let (member, status) = (id(host % SLOTS), MemberStatus::default());
        let mut vetting = vetting::next_start(&mut volume.incarnation, &mut world.random);
        (vetting.previous).take_if(|_| std::mem::take(&mut volume.was_just_forced));
        let incarnation = vetting.incarnation;
        volume.lose_unstored();
        world.hosts.insert(incarnation.mark, host);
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
        rusd_messages::Writer::of(&status.disk).amend(|plan| plan.retained_bytes_max = Some(1));
        let stored = volume.state.published.members.iter().map(|it| it.id);
        let config = ParticipationConfig {
            member,
            incarnation,
            peers: stored
                .chain(volume.log.durable_members())
                .map(MemberId)
                .collect(),
            former_peers: volume.former.clone(),
            timeout_ms: 2_000,
            bootstrapped_ms_ago: (volume.has_bootstrapped_alone
                && !world.has(Bug::BootstrapNotStored))
            .then_some(0),
            has_overruled: false,
        };
        let reconciler = Reconciler::new(MembersConfig {
            member,
            name: "m".to_owned(),
            client_urls: vec!["http://m:2379".to_owned()],
            incarnation,
            pinner: Arc::new(volume.key.unwrap_or_default()),
            cluster_version: ClusterVersion { major: 3, minor: 7 },
        });
        Self {
            host,
            member,
            epoch: volume.epoch,
            incarnation,
            previous: vetting.previous,
            is_etcd: volume.key.is_none(),
            has_met_etcd: false,
            opens_ms: now_ms + STEP_MS * world.random.within(0..4),
            raft,
            status,
            participation: Participation::new(config, world.now_ms),
            reconciler,
            seen: None,
            proposed: Vec::new(),
            has_joined: false,
            must_stop: false,
            links: Links::default(),
            writing: None,
            staged: None,
            last_put: None,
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
        let is_full = world.suffers(Fault::FullDisk(self.host));
        if world.random.percent(70) && !is_full {
            self.sync(volume);
            while self.drive(volume, world) {}
        }
        if !is_full {
            self.install(volume, world);
        }
        self.supervise(volume, world);
        self.publish(world);
        self.serve(&volume.state, world);
    }

    fn sync(&mut self, volume: &mut Volume) {
        if let Some(record) = self.writing.take() {
            let ready = record.ready;
            volume.write(record);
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
                Effect::RoleChanged(role) => {
                    self.reconciler.role(&role);
                    if role.leader == Some(self.member) {
                        world.trace(format_args!("{host} leads in term {}", role.term));
                        world
                            .tally
                            .add("copies that lead", u64::from(host >= SLOTS));
                        world.tally.add("etcd leaders", u64::from(self.is_etcd));
                        // A sole voter leads before its term is durable, and can use that term again after a crash.
                        if !world.has_forked && !self.raft.is_sole_voter() {
                            world.epochs[self.epoch].leads(role.term, self.incarnation);
                        }
                    }
                }
                Effect::LostData(lost) => {
                    let fork = self.status.raft.fork();
                    world.trace(format_args!("{host} stops: {lost:?}, {fork:?}"));
                    // A loss lets the data be replaced, so the newest members may record only a fork.
                    let is_stale = host <= world.size / 2;
                    let is_old_copy = host >= SLOTS && lost == LostData::Incarnation;
                    let may_stop = is_old_copy
                        || volume.has_bootstrapped_alone && self.epoch > 0
                        || self.is_outdated(world)
                        || world.has_forked && (is_stale || fork.is_some());
                    assert!(may_stop, "false alarm: host {host} stops, because {lost}");
                    world.tally.count(match fork {
                        Some(it) if it.contains("snapshot") => "stops for a snapshot",
                        Some(_) => "stops for a forked quorum",
                        None => "stops for lost data",
                    });
                    volume.is_refused = true;
                }
                Effect::Transferred(_) | Effect::Stopped(_) => {}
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
        let stands = volume.state.apply(entry);
        if self.is_etcd {
            volume.state.forget_starts();
        }
        if let Some((_, process)) = admission::decode(&entry.data) {
            let (host, admitted, index) = (self.host, world.hosts[&process.mark], entry.index);
            world.trace(format_args!(
                "{host} applies the admission of {admitted} as {process} at {index}"
            ));
            world
                .tally
                .count(["admissions of originals", "admissions of copies"][admitted / SLOTS]);
        }
        let epoch = &mut world.epochs[self.epoch];
        match (world.has_forked, world.scenario) {
            (false, _) => epoch.applied(entry, &volume.state, &world.hosts),
            // Only a sighting shows a fork whose entries have the same terms and indexes.
            (true, Scenario::HiddenFork) => {}
            (true, _) => epoch.applied_on_fork(entry, &volume.state),
        }
        self.raft.applied(entry.index);
        if entry.kind == EntryKind::ConfChange {
            self.raft.conf_applied(entry.index, !stands);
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
            if self.is_etcd {
                volume.state.forget_starts();
            }
            volume.unstored.clear();
            self.sync(volume);
            self.raft.snapshot_installed(Reply::ignored());
            self.drive(volume, world);
            self.sync(volume);
        }
    }

    /// Whether a force or a restore has replaced its cluster.
    fn is_outdated(&self, world: &World) -> bool {
        self.epoch + 1 < world.epochs.len()
    }

    pub(super) fn heard(&mut self, peer: MemberId, verdict: Verdict, world: &World) {
        if verdict == Verdict::Linked && !world.has(Bug::PublicationNotRepeated) {
            self.reconciler.linked(peer);
        }
        let is_logged = self.status.raft.vetted.read(|it| it.has_own_removal);
        self.participation.logged_removal(is_logged);
        self.participation.heard(PeerVerdict { peer, verdict });
    }

    fn supervise(&mut self, volume: &mut Volume, world: &mut World) {
        let (host, state) = (self.host, &volume.state.published);
        if self.status.raft.vetted.read(|it| it.was_admitted)
            && !world.has(Bug::StartOfCopyProvesLoss)
        {
            self.participation.expect_foreign_starts();
        }
        self.participation.tick(world.now_ms);
        if self.seen.as_ref().is_none_or(|it| !Arc::ptr_eq(it, state)) {
            self.seen = Some(state.clone());
            self.has_met_etcd |= state.has_etcd();
            self.participation.changed(state.clone());
            self.reconciler.changed(state.clone()).unwrap();
        }
        for effect in self.participation.effects() {
            match effect {
                participation::Effect::Rule(ruling) => {
                    volume.is_removed |= matches!(ruling, Ruling::RemovedBy(_));
                    self.raft.ruled(ruling);
                }
                participation::Effect::Poll(former) => self.links.polls.push(former.id),
                participation::Effect::Removed(by) => {
                    world.trace(format_args!("{host} learns of its removal from {by:?}"));
                    assert!(
                        self.is_outdated(world)
                            || world.epoch().state.removed.contains(&self.member),
                        "false alarm: host {host} is told of a removal"
                    );
                }
                participation::Effect::Delayed(_) => {}
                participation::Effect::Exit => volume.is_refused = true,
            }
        }
        assert!(
            !self.must_stop || volume.is_removed || volume.is_refused,
            "an old member goes on: host {host} has dialed its forced successor"
        );
    }

    /// The state machine here drops a proposal's reply when it applies the entry. Raft replies only with errors.
    fn publish(&mut self, world: &mut World) {
        self.reconciler.tick(world.now_ms);
        self.proposed.retain_mut(|(proposal, pending)| {
            let reply = pending.now();
            if let Some(reply) = &reply {
                self.reconciler.finished(proposal, reply.is_err());
            }
            reply.is_none()
        });
        self.has_joined |= self.participation.is_admitted() && self.reconciler.just_joined();
        if self.has_joined && !world.has(Bug::ServingNotReported) {
            self.participation.serves();
        }
        for proposal in self.reconciler.proposals() {
            let mut request = self.reconciler.request(&proposal);
            if let Some(start) = request
                .cluster_member_attr_set
                .as_mut()
                .filter(|_| self.is_etcd)
            {
                (start.incarnation, start.pin) = (None, None);
            }
            let pending = self.propose(request, world);
            self.proposed.push((proposal, pending));
        }
    }

    fn propose(&mut self, request: InternalRaftRequest, world: &mut World) -> Pending<ApplyResult> {
        let id = RequestId(world.random.within(2..u64::MAX));
        let (reply, pending) = Reply::channel();
        self.raft.propose(Propose {
            id,
            data: request::encode(id, request),
            only_in_term: None,
            reply,
        });
        pending
    }

    pub(super) fn put(&mut self, world: &mut World) {
        let request = InternalRaftRequest {
            put: Some(Default::default()),
            ..InternalRaftRequest::default()
        };
        self.last_put = Some(self.propose(request, world));
    }

    /// Writes and reads, once this start is published.
    fn serve(&mut self, state: &State, world: &mut World) {
        let is_published = self.is_etcd
            || state.published.incarnations.get(&self.member) == Some(&self.incarnation);
        let has_joined = self.has_joined;
        if has_joined && self.status.raft.leader().is_some() && world.random.percent(10) {
            self.put(world);
        }
        if let Some(response) = self.read.as_mut().and_then(|it| it.response.now())
            && let (Some(read), Ok(Ok(index))) = (self.read.take(), response)
        {
            assert!(
                index >= read.least || world.has_forked,
                "two quorums: a stale read on host {}",
                self.host
            );
            // A snapshot from etcd drops this start from the state.
            if (is_published || self.has_met_etcd) && index <= state.applied() {
                rusd_messages::Writer::of(&self.status.joined).set_once(state.applied());
                self.served_ms = read.began_ms;
            }
        }
        if has_joined && self.read.is_none() && world.random.percent(15) {
            let ((reply, response), least) =
                (Reply::channel(), world.epochs[self.epoch].acknowledged());
            self.raft.read_index(ReadIndex { reply });
            self.read = Some(Read {
                began_ms: world.now_ms,
                least,
                response,
            });
        }
    }
}
