//! The actors and the ports between them. First every mailbox is created, so that all ports exist. Then each actor
//! starts with all its links.

use super::NodeError;
use super::auth::AuthParts;
use super::clock;
use super::parts::{ActorParts, RaftParts};
use super::supervision;
use super::threads::Threads;
use rusd_api::auth::Credentials;
use rusd_compactor::{self as compactor, CompactorConfig};
use rusd_consistency::{self as consistency, Check, Checker, ConsistencyConfig};
use rusd_disk::{Disk, PromiseMarker};
use rusd_lease::{self as lease, LeaseConfig};
use rusd_members as members;
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::consistency::Collect;
use rusd_messages::lease::LeaseTimes;
use rusd_messages::members::MembersChanged;
use rusd_messages::reader::Read;
use rusd_messages::watch::{WakeStreams, WatchDemand};
use rusd_messages::{
    Clock, Delivery, Mailbox, MemberId, MemberStatus, MemoryBudget, Port, Proposer, Stop,
};
use rusd_mvcc::engine::DiskReports;
use rusd_mvcc::{self as mvcc, Publications, readers};
use rusd_peer::{LeaseTimesLink, snapshot};
use rusd_process::{MemoryUse, Pools, Work};
use rusd_proto::request::RequestIds;
use rusd_raft::{self as raft, Core as RaftCore, CoreConfig};
use rusd_state::StateMachine;
use rusd_watch::{self as watch, WatchConfig};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Changes of the membership are rare; the credits of Apply bound them.
const CHANGES_QUEUE: usize = 4_096;
/// Each of the four corruption checks collects one thing at a time.
const COLLECT_QUEUE: usize = 4;
/// The hub wakes each stream once, so the number of streams bounds this.
const WAKE_QUEUE: usize = 1_024;
/// How often a restored member that has not joined compares itself with its leader.
const RESTORE_CHECK_MS: u64 = 1_000;

/// What is sent to each actor, and to the tasks and threads beside them.
pub struct Ports {
    pub auth: rusd_auth::Ports,
    pub raft: raft::Ports,
    pub mvcc: mvcc::Ports,
    pub watch: watch::Ports,
    pub lease: lease::Ports,
    pub compactor: compactor::Ports,
    pub consistency: consistency::Ports,
    pub members: members::Ports,
    pub leadership: rusd_leadership::Ports,
    pub snapshot: snapshot::Handle,
    pub read: Port<Read>,
    pub lease_times: LeaseTimesLink,
    pub collect: Queue<Collect>,
    pub membership: Queue<MembersChanged>,
    pub wake: Queue<WakeStreams>,
}

/// A port to a task of the transports, and the task's end of it.
pub type Queue<M> = (Port<M>, flume::Receiver<Delivery<M>>);

/// The ports of a member, and the cells that its parts read in place.
pub struct Graph {
    pub ports: Ports,
    pub clock: Clock,
    pub budget: &'static MemoryBudget,
    /// The handle that requests have on the auth actor.
    pub credentials: Credentials,
    /// The runtime of Raft's thread.
    pub raft_runtime: Handle,
    /// What the state machine publishes.
    pub publications: Publications,
    /// Where the disk monitor sends its reports.
    pub disk_reports: DiskReports,
    /// What Raft and the other parts publish about this member.
    pub status: MemberStatus,
    /// The header ids of proposals.
    pub request_ids: Arc<RequestIds>,
    /// With whom this member is connected.
    pub connections: Arc<Connections>,
    /// What the watch hub and the state machine share.
    pub demand: Arc<WatchDemand>,
    /// Messages for the other members.
    pub outbox: Arc<Outbox>,
}

/// Raft starts after the backup and the disk monitor.
pub struct UnstartedRaft {
    mailbox: Mailbox<rusd_raft::Raft>,
    ports: raft::Ports,
    core: RaftCore,
    writer: raft::log::LogWriter,
}

/// The mailboxes of the actors that start with the graph, and the links that only one of them may keep.
struct Mailboxes {
    auth: Mailbox<rusd_auth::AuthActor>,
    mvcc: Mailbox<mvcc::Mvcc>,
    watch: Mailbox<watch::Watch>,
    lease: (Mailbox<lease::Lease>, Port<LeaseTimes>),
    compactor: Mailbox<compactor::Compactor>,
    consistency: Mailbox<consistency::Consistency>,
    snapshot: (Mailbox<rusd_snapshot::Snapshots>, rusd_snapshot::Links),
}

impl Ports {
    fn new(
        raft: &UnstartedRaft,
        later: &supervision::Unstarted,
        parts: &ActorParts,
        threads: &Threads,
        budget: &MemoryBudget,
    ) -> io::Result<(Mailboxes, Self)> {
        let (auth, mvcc, watch) = (
            rusd_auth::mailbox(),
            mvcc::mailbox(),
            watch::mailbox(budget),
        );
        let (lease, compactor) = (lease::mailbox(), compactor::mailbox());
        let (consistency, snapshot) = (consistency::mailbox(), rusd_snapshot::mailbox());
        let readers = Pools::for_machine(budget).readers(parts.reader_threads);
        let (lease_times, send_times) =
            LeaseTimesLink::new(lease.1.times.clone(), parts.lease.passes_times);
        let (handle, snapshot_links) =
            snapshot::Handle::new(snapshot.1, raft.ports.peer_inputs.clone());
        let ports = Self {
            auth: auth.1,
            raft: raft.ports.clone(),
            mvcc: mvcc.1,
            watch: watch.1,
            lease_times,
            lease: lease.1,
            compactor: compactor.1,
            consistency: consistency.1,
            members: later.members.1.clone(),
            leadership: later.leadership.1.clone(),
            snapshot: handle,
            read: readers::spawn_readers(readers, budget)?,
            collect: Port::to_thread("collect_hashes", COLLECT_QUEUE),
            membership: Port::to_thread("peers_changed", CHANGES_QUEUE),
            wake: Port::to_thread("watch_wake", WAKE_QUEUE),
        };
        let mailboxes = Mailboxes {
            auth: auth.0.ticking(threads.ticks()),
            mvcc: mvcc.0.ticking(threads.ticks()),
            watch: watch.0.ticking(threads.ticks()),
            lease: (lease.0.ticking(threads.ticks()), send_times),
            compactor: compactor.0.ticking(threads.ticks()),
            consistency: consistency.0.ticking(threads.ticks()),
            snapshot: (snapshot.0.ticking(threads.ticks()), snapshot_links),
        };
        Ok((mailboxes, ports))
    }

    fn mvcc_links(
        &self,
        status: MemberStatus,
        demand: Arc<WatchDemand>,
        clock: Clock,
    ) -> mvcc::Links {
        mvcc::Links {
            applied: self.raft.applied.clone(),
            conf_applied: self.raft.conf_applied.clone(),
            engine_persisted: self.raft.engine_persisted.clone(),
            committed: self.watch.committed.clone(),
            lagged: self.watch.lagged.clone(),
            compacted: self.watch.compacted.clone(),
            leases: self.lease.changes.clone(),
            revision: self.compactor.revision.clone(),
            compaction: self.compactor.pending.clone(),
            stepped: self.compactor.stepped.clone(),
            members: vec![
                // First, so that it has the voters before the members actor reports the join.
                self.leadership.changed.clone(),
                self.members.changed.clone(),
                self.consistency.changed.clone(),
                self.membership.0.clone(),
            ],
            read: self.read.clone(),
            demand,
            clock,
            status,
            check_memory: || MemoryUse::now().check_running_copy(),
            has_memory_for_history: || MemoryUse::now().allows(Work::HistoryForWatchers),
        }
    }

    /// In which order the actors stop. From the edge inwards: what still answers clients goes last.
    pub fn stops(&self) -> Vec<Port<Stop>> {
        vec![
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
            self.lease_times.stop.clone(),
        ]
    }
}

impl Graph {
    /// Creates every mailbox, and starts the actors that wait for Raft.
    pub fn start(
        parts: ActorParts,
        auth: AuthParts,
        (disk, later): (Disk, &supervision::Unstarted),
        threads: &Threads,
        budget: &'static MemoryBudget,
        marker: &PromiseMarker,
    ) -> Result<(Self, UnstartedRaft), NodeError> {
        let (member, clock) = (disk.identity.member, threads.clock);
        let (status, connections) = (MemberStatus::default(), Arc::<Connections>::default());
        let checker = checker(parts.checks_ms.clone(), &disk, clock);
        let config = raft_config(&parts, member, &disk.machine, marker, budget);
        let raft = UnstartedRaft::new(config, disk.log, &status, threads, budget)?;
        let (boxes, ports) = Ports::new(&raft, later, &parts, threads, budget)?;
        let demand = Arc::<WatchDemand>::default();
        let links = ports.mvcc_links(status.clone(), demand.clone(), clock);
        let store = (disk.machine, disk.setup);
        let (publications, disk_reports) =
            mvcc::start(boxes.mvcc, &threads.mvcc, store, parts.mvcc, budget, links)?;
        let request_ids = Arc::new(RequestIds::new(member, clock::unix_ms()));
        let proposer = Proposer::new(ports.raft.propose_in_order.clone(), request_ids.clone());
        let graph = Self {
            credentials: auth.start(
                boxes.auth,
                &ports.auth,
                &threads.auth,
                proposer,
                &publications,
            ),
            ports,
            clock,
            budget,
            raft_runtime: threads.raft_runtime.clone(),
            publications,
            disk_reports,
            status,
            request_ids,
            connections,
            demand,
            outbox: Arc::new(Outbox::new(budget)),
        };
        graph.start_watch(boxes.watch, threads, parts.watch)?;
        graph.start_lease(boxes.lease, threads, parts.lease);
        graph.start_compactor(boxes.compactor, threads, parts.compactor);
        graph.start_consistency(boxes.consistency, threads, checker);
        let (mailbox, links) = boxes.snapshot;
        rusd_snapshot::start(mailbox, &threads.timers, graph.status.raft.clone(), links);
        Ok((graph, raft))
    }

    /// For an actor, whose proposals stay in order.
    pub fn proposer(&self) -> Proposer {
        Proposer::new(
            self.ports.raft.propose_in_order.clone(),
            self.request_ids.clone(),
        )
    }

    fn start_watch(
        &self,
        mailbox: Mailbox<watch::Watch>,
        threads: &Threads,
        config: WatchConfig,
    ) -> io::Result<()> {
        let (views, readers) = (
            &self.publications.views,
            Pools::for_machine(self.budget).history,
        );
        let links = watch::Links {
            history: readers::spawn_history(views, self.demand.clone(), readers, self.budget)?,
            wake: self.ports.wake.0.clone(),
            demand: self.demand.clone(),
        };
        watch::start(mailbox, &threads.watch, config, self.budget, links);
        Ok(())
    }

    fn start_lease(
        &self,
        (mailbox, send_times): (Mailbox<lease::Lease>, Port<LeaseTimes>),
        threads: &Threads,
        config: LeaseConfig,
    ) {
        let links = lease::Links {
            proposer: self.proposer(),
            send_times,
            raft: self.status.raft.clone(),
        };
        let live = self.publications.live_leases.clone();
        lease::start(mailbox, &threads.timers, config, live, self.clock, links);
    }

    fn start_compactor(
        &self,
        mailbox: Mailbox<compactor::Compactor>,
        threads: &Threads,
        config: CompactorConfig,
    ) {
        let links = compactor::Links {
            proposer: self.proposer(),
            compact_step: self.ports.mvcc.compact_step.clone(),
        };
        compactor::start(mailbox, &threads.timers, config, links);
    }

    fn start_consistency(
        &self,
        mailbox: Mailbox<consistency::Consistency>,
        threads: &Threads,
        checker: Checker,
    ) {
        let links = consistency::Links {
            collect: self.ports.collect.0.clone(),
            raft: self.ports.raft.rulings.clone(),
            proposer: self.proposer(),
        };
        consistency::start(mailbox, &threads.timers, checker, links);
    }

    /// Raft comes last, as it sets everything in motion.
    pub(crate) fn start_raft(&self, raft: UnstartedRaft, threads: &Threads) -> io::Result<()> {
        let ports = &self.ports;
        let links = raft::Links {
            apply: ports.mvcc.apply.clone(),
            role_changed: vec![
                ports.lease.role.clone(),
                ports.compactor.role.clone(),
                ports.members.role.clone(),
                ports.leadership.role.clone(),
                ports.consistency.role.clone(),
            ],
            send_snapshot: ports.snapshot.ports.send.clone(),
            outbox: self.outbox.clone(),
            clock: self.clock,
        };
        let mailbox = (raft.mailbox, &raft.ports);
        raft::start(mailbox, &threads.raft, raft.core, raft.writer, links)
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

impl UnstartedRaft {
    fn new(
        config: CoreConfig,
        log: raft::Log,
        status: &MemberStatus,
        threads: &Threads,
        budget: &MemoryBudget,
    ) -> Result<Self, NodeError> {
        let (mailbox, ports) = raft::mailbox(budget);
        let lineage = log.lineage().map_err(rusd_disk::DiskError::from)?;
        let (writer, log) = (log.writer(), (log.into_tail(), lineage));
        Ok(Self {
            mailbox: mailbox.ticking(threads.ticks()),
            ports,
            core: RaftCore::new(config, log, status.clone(), threads.clock.now_ms())?,
            writer,
        })
    }
}

fn raft_config(
    parts: &ActorParts,
    member: MemberId,
    machine: &StateMachine,
    marker: &PromiseMarker,
    budget: &MemoryBudget,
) -> CoreConfig {
    let RaftParts {
        heartbeat_ms,
        election_ms,
        pre_vote,
        initial_election_tick_advance,
        catch_up_entries,
        inline_append,
        priority_requests,
        read_lease,
    } = parts.raft;
    CoreConfig {
        member,
        applied: machine.applied().0,
        members: machine.members().configuration(),
        heartbeat_ms,
        election_ms,
        pre_vote,
        initial_election_tick_advance,
        vetting: parts.vetting,
        catch_up_entries,
        priority_requests,
        inline_append,
        read_lease,
        has_promised: marker.was_left,
        budget: budget.raft,
    }
}
