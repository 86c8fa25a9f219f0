//! The actors and the ports between them. First every actor is started, so that all ports exist; then the links are
//! made.

use super::NodeError;
use super::auth::{self, AuthParts};
use super::clock;
use super::parts::{ActorParts, RaftParts};
use super::supervision;
use super::threads::Threads;
use rusd_api::auth::Credentials;
use rusd_compactor as compactor;
use rusd_consistency::{self as consistency, Check, Checker, ConsistencyConfig};
use rusd_disk::{Disk, PromiseMarker};
use rusd_leadership as leadership;
use rusd_lease as lease;
use rusd_members as members;
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::consistency::Collect;
use rusd_messages::members::MembersChanged;
use rusd_messages::reader::Read;
use rusd_messages::ticker::StartTicking;
use rusd_messages::{Clock, Delivery, MemberId, Port, Proposer, RaftStatus, Stop};
use rusd_mvcc::{self as mvcc, Publications, readers};
use rusd_peer::{LeaseTimesLink, snapshot};
use rusd_process::Pools;
use rusd_proto::Incarnation;
use rusd_proto::request::RequestIds;
use rusd_raft::{self as raft, Core as RaftCore, CoreConfig, RaftConfig};
use rusd_state::StateMachine;
use rusd_watch as watch;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Changes of the membership are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;

/// Each of the four corruption checks collects one thing at a time.
const COLLECT_QUEUE: usize = 4;
/// How often a restored member that has not joined compares itself with its leader.
const RESTORE_CHECK_MS: u64 = 1_000;

/// Every actor, started, and none linked to another.
pub struct Unlinked {
    pub(super) raft: raft::Started,
    raft_runtime: Handle,
    auth: auth::Started,
    credentials: Credentials,
    pub(super) mvcc: mvcc::Started,
    watch: watch::Started,
    lease: lease::Started,
    lease_times: Option<LeaseTimesLink>,
    compactor: compactor::Started,
    consistency: consistency::Started,
    pub(super) members: members::Ports,
    pub(super) leadership: leadership::Ports,
    read: Port<Read>,
    pub(super) publications: Publications,
    pub(super) status: Arc<RaftStatus>,
    pub(super) request_ids: Arc<RequestIds>,
    pub(super) clock: Clock,
    pub(super) connections: Arc<Connections>,
    pub(super) outbox: Arc<Outbox>,
    snapshot: rusd_snapshot::Started,
    membership: Port<MembersChanged>,
    membership_changes: flume::Receiver<Delivery<MembersChanged>>,
}

/// The graph at work: its ports, and what it publishes.
pub struct Graph {
    /// The auth actor.
    pub auth: rusd_auth::Ports,
    /// The handle that requests have on it.
    pub credentials: Credentials,
    /// What Raft receives.
    pub raft: raft::Ports,
    /// What it receives from the transport.
    pub(super) peer_inputs: Port<rusd_messages::vetting::PeerInput>,
    /// What it receives from the Lease service.
    pub(super) urgent_reads: Port<rusd_messages::raft::UrgentReadIndex>,
    /// The runtime of its thread.
    pub raft_runtime: Handle,
    /// The state machine.
    pub mvcc: mvcc::Ports,
    /// Its port for permission checks.
    pub(super) check_leases: Port<rusd_messages::mvcc::CheckLeases<rusd_state::lease::Leases>>,
    /// The watch hub.
    pub watch: watch::Ports,
    /// The lease timer.
    pub lease: lease::Ports,
    /// None without the feature gate `LeaseHandover`.
    pub(super) lease_times: Option<LeaseTimesLink>,
    /// The compactor.
    pub compactor: compactor::Ports,
    /// The corruption checks.
    pub consistency: consistency::Ports,
    /// The hashes that they want from the transport.
    pub collections: flume::Receiver<Delivery<Collect>>,
    /// Membership.
    pub members: members::Ports,
    /// Health, and the changes of leader.
    pub leadership: leadership::Ports,
    /// The readers.
    pub read: Port<Read>,
    /// What the state machine publishes.
    pub publications: Publications,
    /// What Raft publishes.
    pub status: Arc<RaftStatus>,
    /// The header ids of proposals.
    pub request_ids: Arc<RequestIds>,
    /// With whom this member is connected.
    pub connections: Arc<Connections>,
    /// Messages for the other members.
    pub outbox: Arc<Outbox>,
    /// The snapshot actor.
    pub snapshot: snapshot::Handle,
    /// Who the members are, whenever that changes.
    pub membership: flume::Receiver<Delivery<MembersChanged>>,
}

impl Unlinked {
    /// Starts every actor over what is on disk.
    pub fn start(
        parts: ActorParts,
        auth: AuthParts,
        (disk, later): (Disk, &supervision::Unstarted),
        threads: &Threads,
        clock: Clock,
        marker: &PromiseMarker,
    ) -> Result<Self, NodeError> {
        let ActorParts {
            raft,
            vetting,
            mvcc,
            auto_defrag,
            reader_threads,
            watch,
            lease,
            lease_handover,
            compactor,
            checks_ms,
            members: _,
        } = parts;
        let (member, incarnation) = (disk.identity.member, disk.incarnation);
        let status = Arc::new(RaftStatus::default());
        let request_ids = Arc::new(RequestIds::new(member, clock::unix_ms()));
        let checker = checker(checks_ms, &disk, clock);
        let (read_lease, connections) = (raft.read_lease, Arc::<Connections>::default());
        let configs = raft_configs(raft, member, incarnation, &disk.machine);
        let start = (vetting, marker, clock.now_ms());
        let raft = start_raft(configs, disk.log, &status, start, threads)?;
        raft.observe_peers(connections.clone(), read_lease.then_some(clock));
        let mvcc = mvcc::start_with(&threads.mvcc, disk.machine, disk.setup, mvcc, auto_defrag)?;
        mvcc.check_memory_with(|| rusd_process::MemoryUse::now().check_running_copy());
        let publications = mvcc.publications.clone();
        let snapshot = rusd_snapshot::start(&threads.timers, status.clone());
        let (membership, membership_changes) = Port::to_thread("peers_changed", CHANGES_QUEUE);
        let (auth, credentials) = auth.start(&threads.auth);
        let live = publications.live_leases.clone();
        let lease = lease::start(&threads.timers, lease, live, clock);
        let exchange = |send| lease.exchange_times(status.clone(), send);
        Ok(Self {
            auth,
            credentials,
            raft,
            raft_runtime: threads.raft_runtime.clone(),
            mvcc,
            watch: watch::start(&threads.watch, watch),
            lease_times: lease_handover.then(|| LeaseTimesLink::new(exchange)),
            lease,
            compactor: compactor::start(&threads.timers, compactor, request_ids.clone()),
            consistency: consistency::start(&threads.timers, checker),
            members: later.members.1.clone(),
            leadership: later.leadership.1.clone(),
            read: readers::spawn_reader_pool(Pools::of_process().readers(reader_threads))?,
            publications,
            status,
            request_ids,
            clock,
            connections,
            outbox: Arc::default(),
            snapshot,
            membership,
            membership_changes,
        })
    }

    /// The actors that tick themselves once they are linked.
    pub fn tickers(&self) -> Vec<Port<StartTicking>> {
        vec![
            self.raft.ticker(),
            self.mvcc.ticker(),
            self.compactor.ticker(),
            self.auth.ticker(),
            self.watch.ticker(),
            self.lease.ticker(),
            self.snapshot.ticker(),
            self.consistency.ticker(),
        ]
    }

    fn mvcc_links(&self) -> mvcc::Links {
        let (raft, watch, lease) = (&self.raft.ports, &self.watch.ports, &self.lease.ports);
        let (compactor, members) = (&self.compactor.ports, &self.members);
        let consistency = &self.consistency.ports;
        mvcc::Links {
            applied: self.raft.deferring_ports().applied,
            conf_applied: raft.conf_applied.clone(),
            engine_persisted: raft.engine_persisted.clone(),
            committed: watch.committed.clone(),
            lagged: watch.lagged.clone(),
            compacted: watch.compacted.clone(),
            leases: lease.changes.clone(),
            revision: compactor.revision.clone(),
            compaction: compactor.pending.clone(),
            stepped: compactor.stepped.clone(),
            members: vec![
                // First, so that it has the voters before the members actor reports the join.
                self.leadership.changed.clone(),
                members.changed.clone(),
                consistency.changed.clone(),
                self.membership.clone(),
            ],
            read: self.read.clone(),
            demand: self.watch.demand.clone(),
            clock: self.clock,
        }
    }

    /// Links them. Raft comes last, as it sets everything in motion.
    pub fn link(self) -> Result<Graph, NodeError> {
        let links = self.mvcc_links();
        let (raft, mvcc) = (&self.raft.ports, &self.mvcc.ports);
        let proposer = Proposer::new(raft.propose.clone(), self.request_ids.clone());
        let Publications { auth, tokens, .. } = self.publications.clone();
        let auth = self.auth.connect(proposer.clone(), auth, tokens);
        let demand = self.watch.demand.clone();
        let threads = Pools::of_process().history;
        let history = readers::spawn_history_pool(&self.publications.views, demand, threads)?;
        let watch = self.watch.connect(watch::Links { history });
        let lease = self.lease.connect(lease::Links {
            proposer: proposer.clone(),
        });
        let (collect, collections) = Port::to_thread("collect_hashes", COLLECT_QUEUE);
        let consistency = self.consistency.connect(consistency::Links {
            collect,
            raft: self.raft.rulings(),
            proposer,
        });
        let compactor = self.compactor.connect(compactor::Links {
            propose: raft.propose.clone(),
            compact_step: mvcc.compact_step.clone(),
        });
        let snapshot = snapshot::Handle::connect(self.snapshot, raft.peer.clone());
        let (check_leases, urgent_reads) = (self.mvcc.lease_checks(), self.raft.urgent_reads());
        let mvcc = self.mvcc.connect_reporting(links, self.status.clone());
        // The proposals of one actor must stay in order. Those of clients have none.
        let (raft, peer_inputs) = (self.raft.deferring_ports(), self.raft.peer_inputs());
        self.raft.connect(raft::Links {
            apply: mvcc.apply.clone(),
            role_changed: vec![
                lease.role.clone(),
                compactor.role.clone(),
                self.members.role.clone(),
                self.leadership.role.clone(),
                consistency.role.clone(),
            ],
            send_snapshot: snapshot.ports.send.clone(),
            outbox: self.outbox.clone(),
        });
        Ok(Graph {
            auth,
            credentials: self.credentials,
            raft,
            peer_inputs,
            urgent_reads,
            raft_runtime: self.raft_runtime,
            mvcc,
            check_leases,
            watch,
            lease,
            lease_times: self.lease_times,
            compactor,
            consistency,
            collections,
            members: self.members,
            leadership: self.leadership,
            read: self.read,
            publications: self.publications,
            status: self.status,
            request_ids: self.request_ids,
            connections: self.connections,
            outbox: self.outbox,
            snapshot,
            membership: self.membership_changes,
        })
    }
}

impl Graph {
    /// In which order they stop. From the edge inwards: what still answers clients goes last.
    pub fn stops(&self) -> Vec<Port<Stop>> {
        let mut stops = vec![
            self.auth.stop.clone(),
            self.watch.stop.clone(),
            self.compactor.stop.clone(),
            self.consistency.stop.clone(),
            self.members.stop.clone(),
            self.leadership.stop.clone(),
            self.raft.stop.clone(),
            // A handover may end after its caller's timeout. The lease timer then still hears of the successor.
            self.lease.stop.clone(),
            self.mvcc.stop.clone(),
            self.snapshot.ports.stop.clone(),
        ];
        stops.extend(self.lease_times.iter().map(|it| it.stop.clone()));
        stops
    }
}

fn checker(mut intervals_ms: BTreeMap<Check, u64>, disk: &Disk, clock: Clock) -> Checker {
    // Only `rusdutl` truncates a log at term 1.
    let truncated = disk.log.truncated();
    if truncated.term == 1 && truncated.index == disk.machine.applied().0.0 {
        intervals_ms.insert(Check::Restore, RESTORE_CHECK_MS);
    }
    let member = disk.identity.member;
    Checker::new(
        ConsistencyConfig {
            member,
            intervals_ms,
        },
        clock.now_ms(),
    )
}

fn start_raft(
    (config, raft_config): (CoreConfig, RaftConfig),
    log: raft::Log,
    status: &Arc<RaftStatus>,
    (vetting, marker, now_ms): (raft::vetting::VettingConfig, &PromiseMarker, u64),
    threads: &Threads,
) -> Result<raft::Started, NodeError> {
    let (writer, lineage) = (
        log.writer(),
        log.lineage().map_err(rusd_disk::DiskError::from)?,
    );
    let (log, status) = ((log.into_tail(), lineage), status.clone());
    let core = RaftCore::for_server(config, log, status, vetting, marker.was_left, now_ms)?;
    Ok(raft::start(&threads.raft, core, writer, raft_config)?)
}

fn raft_configs(
    parts: RaftParts,
    member: MemberId,
    incarnation: Incarnation,
    machine: &StateMachine,
) -> (CoreConfig, RaftConfig) {
    let RaftParts {
        heartbeat_ms,
        election_ms,
        pre_vote,
        initial_election_tick_advance,
        catch_up_entries,
        inline_append,
        priority_requests,
        read_lease: _,
    } = parts;
    let config = CoreConfig {
        member,
        applied: machine.applied().0,
        members: machine.members().configuration(),
        heartbeat_ms,
        election_ms,
        pre_vote,
        initial_election_tick_advance,
        incarnation: incarnation.mark,
        catch_up_entries,
        priority_requests,
    };
    let inline_bytes_max = if inline_append {
        raft::limits::INLINE_BYTES_MAX
    } else {
        0
    };
    (config, RaftConfig { inline_bytes_max })
}
