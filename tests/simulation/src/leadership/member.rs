//! One member: its cores, what their shells do, and its clients.

use super::{Bug, ONSET_US, World};
use crate::clock::{LocalClock, Micros, ms};
use crate::disk::LogDisk;
use crate::monitor::{self, Monitor};
use crate::network::{id, number};
use crate::vetting;
use prost::Message as _;
use rusd_leadership::health::Facts;
use rusd_leadership::priority::{self, Priorities, PriorityConfig};
use rusd_lease::LeaseConfig;
use rusd_lease::timer::LeaseTimer;
use rusd_messages::health::Report;
use rusd_messages::leadership::{LeaderCommand, Notice};
use rusd_messages::lease::{LeaseChange, LeaseTimes};
use rusd_messages::live_leases::InPlace;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_messages::participation::Ruling;
use rusd_messages::raft::{Propose, ReadIndex, TransferLeader};
use rusd_messages::{
    Index, LeaseId, LiveLeases, MemberId, MemberStatus, MemoryBudget, Pending, Reply, RequestId,
    Role, RoleChanged, Term,
};
use rusd_proto::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest};
use rusd_proto::{EtcdError, Incarnation, request};
use rusd_raft::core::Effect;
use rusd_raft::log::Append;
use rusd_raft::{Core, CoreConfig, PeerMessage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const ELECTION_MS: u64 = 1_000;
const TICK_MS: u64 = 50;
/// The lease that nobody renews. The others have the next IDs, and are granted again after their end.
const ABANDONED: i64 = 1;
const LEASES: u64 = 12;
const TTL_S: i64 = 20;

pub(super) enum Input {
    Tick,
    Client,
    Synced(Append, Micros),
    Raft((MemberId, Incarnation), Box<PeerMessage>),
    Report(MemberId, Report),
    Notice(Notice),
    Times(LeaseTimes),
    MoveLeader(MemberId),
    Shutdown,
    Exit,
    Gone(MemberId),
}

/// A renewal that waits until leadership is confirmed.
struct Renewal {
    asked_us: Micros,
    confirmed: Pending<Result<Index, EtcdError>>,
}

pub(super) struct Member {
    at: usize,
    incarnation: Incarnation,
    clock: LocalClock,
    status: MemberStatus,
    raft: Core,
    log: LogDisk,
    health: Monitor,
    health_due_ms: u64,
    priorities: Priorities,
    peers: BTreeSet<MemberId>,
    live: Arc<LiveLeases>,
    leases: LeaseTimer,
    leads: Option<Term>,
    proposed: BTreeSet<RequestId>,
    renewal: Option<Renewal>,
}

impl Member {
    pub(super) fn start(at: usize, world: &mut World) -> Self {
        let (log, status) = (LogDisk::founded(world.plan.size()), MemberStatus::default());
        let vetting = vetting::next_start(&mut Incarnation::default(), &mut world.random);
        let config = CoreConfig {
            member: id(at),
            applied: Index(0),
            heartbeat_ms: 100,
            election_ms: ELECTION_MS,
            pre_vote: !world.plan.lacks_pre_vote,
            initial_election_tick_advance: true,
            members: Vec::new(),
            vetting,
            catch_up_entries: 5_000,
            priority_requests: false,
            inline_append: true,
            read_lease: false,
            has_promised: false,
            budget: MemoryBudget::AMPLE.raft,
        };
        let leases = LeaseConfig {
            election_timeout_ms: ELECTION_MS,
            request_timeout_ms: config.request_timeout_ms(),
            checkpoint_interval_ms: None,
            passes_times: true,
        };
        let mut raft = Core::new(config, log.open(), status.clone(), 0).unwrap();
        raft.ruled(Ruling::Admitted);
        let peers: BTreeSet<_> = (0..world.plan.size())
            .filter(|it| *it != at)
            .map(id)
            .collect();
        for peer in &peers {
            raft.connection(*peer, !world.has(Bug::FixedElectionTimeout));
            raft.peer_announced(*peer, true);
        }
        let config = PriorityConfig {
            member: id(at),
            priority: world.plan.priorities[at],
            interval_ms: ELECTION_MS,
        };
        let live = Arc::<LiveLeases>::default();
        world.clock.at(0, (at, Input::Tick));
        world.clock.at(ONSET_US - ms(2_000), (at, Input::Client));
        Self {
            at,
            clock: LocalClock::start(0, &mut world.random),
            incarnation: vetting.incarnation,
            health: Monitor::start(config),
            status,
            raft,
            log,
            health_due_ms: 0,
            priorities: Priorities::new(config),
            peers,
            leases: LeaseTimer::new(leases, live.clone()),
            live,
            leads: None,
            proposed: BTreeSet::new(),
            renewal: None,
        }
    }

    pub(super) fn handle(&mut self, input: Input, world: &mut World) {
        let now_ms = self.clock.shows_ms(world.clock.now_us());
        match input {
            Input::Tick => self.tick(now_ms, world),
            Input::Client => self.serve(world),
            Input::Synced(append, took_us) => {
                rusd_messages::Writer::of(&self.status.log)
                    .add_sync(Duration::from_micros(took_us), 0);
                let ready = append.ready;
                self.log.write(append);
                self.raft.persisted(ready);
            }
            Input::Raft(sender, message) => self.raft.step(*message, sender, None),
            Input::Report(from, report) => {
                if self.health.hear(from, report, now_ms) {
                    self.health_due_ms = 0;
                }
            }
            Input::Notice(notice) => {
                let facts = self.raft_facts(now_ms);
                if let Some(it) = self
                    .health
                    .core
                    .hear_notice(notice, &mut self.priorities, &facts)
                {
                    self.give_up(it.target, it.cause(), world);
                }
            }
            Input::Times(times) => self.leases.adopt_times(times, now_ms),
            Input::MoveLeader(target) => self.transfer(target),
            Input::Shutdown => {
                rusd_messages::Writer::of(&self.status.stopping).set(true);
                self.monitor(now_ms, true, world);
            }
            Input::Gone(peer) => {
                self.peers.remove(&peer);
                self.raft.connection(peer, false);
                self.raft.connection_refused(peer);
                self.health_due_ms = 0;
            }
            Input::Exit => {}
        }
        while self.drive(now_ms, world) {}
        self.renew(world);
    }

    fn tick(&mut self, now_ms: u64, world: &mut World) {
        let next_ms = (now_ms + 1)
            .next_multiple_of(TICK_MS)
            .min(self.health_due_ms.max(now_ms + 10));
        world
            .clock
            .at(self.clock.when_us(next_ms), (self.at, Input::Tick));
        self.raft.tick(now_ms);
        self.leases.tick(now_ms);
        for proposal in self.leases.proposals() {
            let request = self.propose(proposal.request(), world);
            world.promises.expires(request);
        }
        if let Some(notice) = self.priorities.tick(now_ms, &self.raft_facts(now_ms)) {
            let peer = id(self.at);
            world.send(
                self.at,
                number(notice.peer),
                Input::Notice(Notice { peer, ..notice }),
            );
        }
        if now_ms >= self.health_due_ms || self.status.raft.outpaced.get() {
            self.monitor(now_ms, false, world);
        }
    }

    fn raft_facts(&self, now_ms: u64) -> priority::Facts {
        monitor::raft_facts(&self.status, now_ms, ELECTION_MS)
    }

    fn monitor(&mut self, now_ms: u64, is_leaving: bool, world: &mut World) {
        let facts = Facts {
            raft: self.raft_facts(now_ms),
            has_joined: true,
            voters: (0..world.plan.size()).map(id).collect(),
            reporting: self.peers.clone(),
            is_leaving,
            ..Facts::default()
        };
        let (effects, due_ms) = self.health.tick(now_ms, facts, &self.status);
        self.health_due_ms = due_ms;
        let successors = self.health.core.successors();
        self.raft.command(LeaderCommand::Successors(successors));
        if let Some(mut report) = effects.report {
            self.inject(&mut report, world);
            for peer in &self.peers {
                world.send(
                    self.at,
                    number(*peer),
                    Input::Report(id(self.at), report.clone()),
                );
            }
        }
        if let Some(it) = effects.transfer {
            self.give_up(it.target, it.cause(), world);
        }
    }

    fn inject(&mut self, own: &mut Report, world: &mut World) {
        let leads = self.leads.is_some();
        match world.plan.bug {
            Some(Bug::BlindToRoundTrips) => own.sent_ms = None,
            Some(Bug::StepsDownAlone) if leads && !own.summary.can_lead => {
                self.give_up(None, "stalled_disk", world)
            }
            Some(Bug::MovesToFastestDisk) if leads && own.summary.is_slow => {
                let fastest = self.health.reports.iter().min_by_key(|it| it.1.1.sync_ms);
                self.give_up(fastest.map(|it| *it.0), "slow_disk", world);
            }
            _ => {}
        }
    }

    fn give_up(&mut self, target: Option<MemberId>, cause: &'static str, world: &mut World) {
        let (term, to) = (self.status.raft.term(), target.map(number));
        println!(
            "{} us: {} moves to {to:?} for {cause}",
            world.clock.now_us(),
            self.at
        );
        if world.has_faults() {
            world.outcome.moves.push((term.0, cause));
        }
        match target {
            Some(target) => self.transfer(target),
            None => self.raft.command(LeaderCommand::Resign(term)),
        }
    }

    fn transfer(&mut self, target: MemberId) {
        let reply = Reply::ignored();
        self.raft.transfer_leader(TransferLeader { target, reply });
    }

    /// Each write is a grant. It does nothing if its lease exists.
    fn serve(&mut self, world: &mut World) {
        let pause_us = world.random.within(ms(100)..ms(400));
        world.clock.after(pause_us, (self.at, Input::Client));
        if self.leads.is_none() {
            return;
        }
        let id = world
            .outcome
            .granted_us
            .map_or(ABANDONED, |_| any_lease(world));
        let lease_grant = Some(LeaseGrantRequest { id, ttl: TTL_S });
        let request = self.propose(
            InternalRaftRequest {
                lease_grant,
                ..Default::default()
            },
            world,
        );
        let asked_us = world.clock.now_us();
        self.proposed.insert(request);
        if self.renewal.is_none() && world.random.percent(20) {
            let (reply, confirmed) = Reply::channel();
            self.raft.read_index(ReadIndex { reply });
            self.renewal = Some(Renewal {
                asked_us,
                confirmed,
            });
        }
    }

    fn renew(&mut self, world: &mut World) {
        let Some((confirmed, asked_us)) = self
            .renewal
            .as_mut()
            .and_then(|it| Some((it.confirmed.now()?, it.asked_us)))
        else {
            return;
        };
        self.renewal = None;
        let lease = any_lease(world);
        if matches!(confirmed, Ok(Ok(_)))
            && let InPlace::Renewed(ttl_s) = self
                .live
                .renew(LeaseId(lease), self.clock.shows_ms(asked_us))
        {
            world
                .promises
                .lasts(lease, ttl_s, asked_us, self.status.raft.applied().0);
        }
    }

    fn propose(&mut self, request: InternalRaftRequest, world: &mut World) -> RequestId {
        world.requests += 1;
        let id = RequestId(world.requests);
        self.raft.propose(Propose {
            id,
            data: request::encode(id, request),
            only_in_term: self.leads,
            reply: Reply::ignored(),
        });
        id
    }

    /// True if Raft has got new input.
    fn drive(&mut self, now_ms: u64, world: &mut World) -> bool {
        let (mut effects, mut has_input) = (Vec::new(), false);
        self.raft.drive(&mut effects);
        for effect in effects {
            match effect {
                Effect::Append(append) => {
                    let took_us = world.sync_us(self.at);
                    world
                        .clock
                        .after(took_us, (self.at, Input::Synced(append, took_us)));
                }
                Effect::Send(messages) => {
                    for it in messages {
                        let (sender, to) =
                            ((id(self.at), self.incarnation), number(MemberId(it.to)));
                        world.send(self.at, to, Input::Raft(sender, Box::new(it)));
                    }
                }
                Effect::Apply(apply) => {
                    has_input = true;
                    apply
                        .entries
                        .iter()
                        .for_each(|it| self.apply(it, now_ms, world));
                }
                Effect::Transferred(reply) => reply.send(Ok(())),
                Effect::RoleChanged(role) => self.change_role(role, now_ms, world),
                other => panic!("unexpected {other:?}"),
            }
        }
        has_input
    }

    fn apply(&mut self, entry: &CommittedEntry, now_ms: u64, world: &mut World) {
        self.raft.applied(entry.index);
        if entry.kind == EntryKind::ConfChange {
            return self.raft.conf_applied(entry.index, false);
        }
        let Some(request_id) = request::request_id(&entry.data) else {
            return;
        };
        let (request, now_us) = (
            InternalRaftRequest::decode(entry.data.clone()).unwrap(),
            world.clock.now_us(),
        );
        if self.proposed.remove(&request_id) {
            world.outcome.committed_us = now_us;
        }
        let is_first = entry.index > world.applied;
        world.applied = world.applied.max(entry.index);
        self.leases.note_commit(self.status.raft.committed());
        let exists = |id| self.live.get(LeaseId(id)).is_some();
        if let Some(grant) = request.lease_grant.filter(|it| !exists(it.id)) {
            let (id, ttl_s) = (LeaseId(grant.id), grant.ttl);
            self.live.insert(id, ttl_s);
            self.leases
                .change(LeaseChange::Granted { id, ttl_s }, now_ms);
            if is_first {
                world.outcome.granted_us.get_or_insert(now_us);
                world.promises.reuses(id.0);
                world.promises.lasts(id.0, ttl_s, now_us, 0);
            }
        } else if let Some(id) = request
            .lease_revoke
            .filter(|it| exists(it.id))
            .map(|it| LeaseId(it.id))
        {
            self.live.remove(id);
            self.leases.change(LeaseChange::Revoked { id }, now_ms);
            if is_first {
                world
                    .promises
                    .revoked(id.0, request_id, entry.index.0, now_us);
            }
            if is_first && id.0 == ABANDONED {
                world.outcome.abandoned_s =
                    world.outcome.granted_us.map(|it| (now_us - it) / ms(1_000));
            }
        }
    }

    fn change_role(&mut self, role: RoleChanged, now_ms: u64, world: &mut World) {
        let handed_over = |term| self.status.raft.handed_over(term);
        let times = self.leases.pass_times(&role, handed_over, now_ms);
        if let Some(mut times) = times.filter(|_| !world.has(Bug::LeaseTimesDropped)) {
            if world.has(Bug::LeaseTimesTakenEarly) {
                times.remaining_ms.iter_mut().for_each(|it| *it /= 2);
            }
            world.send(self.at, number(MemberId(times.leader)), Input::Times(times));
        }
        (self.leads, self.renewal) = ((role.role == Role::Leader).then_some(role.term), None);
        self.leases.lead(self.leads, now_ms);
        self.leases.check();
        self.proposed.clear();
        if role.leader == Some(id(self.at)) && self.leads.is_none() {
            println!(
                "{} us: {} leads in term {}",
                world.clock.now_us(),
                self.at,
                role.term
            );
            world.outcome.leaders.insert(role.term.0, self.at);
            (world.outcome.leader, world.outcome.elected_us) = (self.at, world.clock.now_us());
        }
    }
}

fn any_lease(world: &mut World) -> i64 {
    ABANDONED + world.random.within(1..LEASES) as i64
}
