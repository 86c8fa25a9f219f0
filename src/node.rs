//! One member: opens its disk, builds the graph of actors, and holds it together until it stops. This module is the
//! only place that names concrete actors.
//!
//! ```text
//!   thread       what runs on it
//!   grpc         client connections      shared          listeners, TLS handshakes, the peer port
//!   raft         consensus, peer streams log-writer      raft-engine, fdatasync
//!   mvcc         state machine           engine-writer, engine-persist
//!   watch        hub                     history, reader-*
//!   timers       lease, compactor, members, consistency, snapshot, backup     backup-log, -base, -proof
//!   auth         logins, signing keys    password-*
//! ```

mod adoption;
mod auth;
pub(crate) mod backup;
mod bootstrap;
mod callers;
mod clock;
mod disk_monitor;
mod file_integrity;
mod graph;
mod initial_root;
mod membership;
mod parts;
mod peering;
mod raise;
mod start_gate;
mod supervision;
mod threads;
mod tuner;
mod version;

pub(crate) use adoption::adopt;
pub(crate) use auth::signing_keys;
use bootstrap::{Beginning, BootstrapError, BootstrapParts};
use disk_monitor::{DiskMonitor, Files};
use graph::Graph;
pub(crate) use initial_root::InitialRoot;
pub(crate) use membership::{Membership, doubts_callers};
use parts::RequestParts;
pub(crate) use parts::{NodeParts, Parts};
use peering::Peering;
use rusd_api::auth::Guard;
use rusd_api::stalls::Stalls;
use rusd_api::{Api, Context, context};
use rusd_disk::{DataDir, Disk, DiskError, PromiseMarker, Unstarted};
use rusd_messages::mvcc::Defragment;
use rusd_messages::{Dropped, MemoryBudget, Pending, Port, Proposer, Renewer, Reply, Stop, Writer};
use rusd_net::tls::Connector;
use rusd_peer::PeerServer;
use rusd_proto::member_json::MemberJson;
use rusd_raft::{Identity, StartError};
use rusd_rpc::grpc::Grpc;
use rusd_settings::RaftLog;
pub(crate) use start_gate::Gate as StartGate;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use threads::Threads;
pub(crate) use threads::detached;
use tokio::sync::watch;
use tracing::warn;
pub(crate) use tuner::Tuner;

/// How long an actor may take to let go of its files.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A member that loses its quorum for this many reads names no index of its start to its peers.
const JOINED_READS_MAX: usize = 100;

/// Why a member cannot start.
#[derive(Debug, Error)]
pub enum NodeError {
    /// What is on disk cannot be served.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// There is no data, and it cannot begin.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The log and the store do not fit together.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The keys for tokens or for peers, or root's first password, are of no use.
    #[error("{0}")]
    Credentials(String),
    /// The system gives no more threads.
    #[error("cannot start the threads of the server: {0}")]
    Threads(#[from] io::Error),
    /// Its data is not that of the other members.
    #[error(transparent)]
    Differs(#[from] rusd_peer::Differs),
    /// Its state or its flags are not those of the members of etcd.
    #[error(transparent)]
    Disagrees(#[from] rusd_peer::mixed::Disagrees),
    /// Its storage is damaged, and the others do not want it any more.
    #[error(transparent)]
    Removed(#[from] rusd_peer::snapshot::Removed),
    /// An actor stopped while the member started.
    #[error("the member stopped while it started")]
    Stopped,
}

impl NodeError {
    /// Whether the log records that this member was removed. Logs that as a running member would.
    pub(crate) fn report_removal(&self) -> bool {
        let Self::Disk(DiskError::Removed(by)) = self else {
            return false;
        };
        rusd_members::report::removed(Some(*by));
        true
    }
}

/// A member, from start to stop.
pub struct Node {
    api: Arc<Api>,
    joined: Option<Pending<()>>,
    compares_at_start: bool,
    peers: PeerServer,
    removed: Arc<watch::Sender<bool>>,
    exit: Option<Pending<()>>,
    threads: Threads,
    tuner: Tuner,
    clearance: Arc<backup::Clearance>,
    stops: Vec<Port<Stop>>,
    handover: Port<rusd_messages::leadership::HandOver>,
    marker: PromiseMarker,
    monitor: DiskMonitor,
    intent: rusd_state::intent::IntentView,
    raising: raise::Raising,
}

impl Node {
    /// Opens what is on disk, builds the graph and sets it in motion. Only a member without data waits for others in
    /// here; nothing is left of it if nobody waits for this any more.
    pub(crate) async fn launch(
        parts: NodeParts,
        data_dir: &DataDir,
        connector: Connector,
        budget: &'static MemoryBudget,
    ) -> Result<Self, NodeError> {
        let NodeParts {
            log,
            bootstrap,
            disk,
            mut actors,
            mut requests,
            auth,
            mut facts,
            peers,
            backup,
        } = parts;
        let auth = auth::AuthParts::load(auth, budget).map_err(NodeError::Credentials)?;
        let introduce = |own| peering::introduction(&peers, &requests, own, &connector);
        let segment_bytes = log.segment_bytes;
        let gate = bootstrap.gate.clone();
        let (mut disk, listed, previous) =
            open_disk(log, bootstrap, disk, data_dir, &connector, introduce).await?;
        version::settle(&mut disk, &mut requests, &mut actors.members, &mut facts)?;
        (actors.vetting.incarnation, actors.vetting.previous) = (disk.incarnation, previous);
        let (identity, engines) = (disk.identity, disk.setup.engines.clone());
        let files =
            Files::hold(data_dir, &disk.log, &engines, segment_bytes).map_err(DiskError::from)?;
        let own = (identity, disk.incarnation, disk.private_key);
        let own = peering::introduction(&peers, &requests, own, &connector)?;
        // The peers are dialed before the peer port serves, and they call back at once.
        gate.port.show(&own);
        let (intent, has_grown) = (disk.machine.intent_view(), disk.has_grown);
        let raising = raise::Raising {
            view: disk.machine.raise_view(),
            store: data_dir.store.clone(),
        };
        let (key, start) = (own.credential.clone(), (own, previous));
        rusd_process::metrics::show(facts, identity.member);
        let threads = Threads::start()?;
        let later = supervision::prepare(&actors.members, (&disk, key), &requests, threads.clock);
        let marker = PromiseMarker::open(data_dir, actors.raft.read_lease)?;
        let backup = backup::prepare(backup, &disk, data_dir);
        let (graph, raft) = Graph::start(actors, auth, (disk, &later), &threads, budget, &marker)?;
        let backup = backup.start(&graph, &threads, gate.clone())?;
        let monitor = DiskMonitor::start(files, &engines, identity.member, &graph)?;
        let (ends, own) = supervision::start(later, &graph, &threads, &requests, &monitor.budget);
        let handover = graph.ports.leadership.hand_over.clone();
        graph.start_raft(raft, &threads)?;
        rewrite_if(has_grown, &graph);
        let stops = backup.with_stops(graph.ports.stops());
        let (compactor, demand) = (
            graph.ports.compactor.configure.clone(),
            graph.demand.clone(),
        );
        let (peers, links, store) = ((peers, listed), (&graph, ends), (data_dir, engines));
        let peering = Peering::start(peers, &requests, start, links, store);
        backup.connect(&peering.peers);
        let api = api(requests, identity, graph, &peering, (&monitor, &backup))?;
        let tuner = Tuner::start(api.clone(), compactor, demand, data_dir.store.clone());
        data_dir.share();
        Ok(Self {
            tuner,
            clearance: backup.clearance(),
            peers: peering.server(api.clone()),
            compares_at_start: peering.compares_at_start,
            removed: peering.removed,
            exit: Some(own.exit),
            api,
            joined: Some(own.joined),
            threads,
            stops,
            handover,
            marker,
            monitor,
            intent,
            raising,
        })
    }

    /// Resolves once the member leads or follows, has published itself, and has compared its data if it is to.
    pub async fn joined(&mut self) -> Result<(), NodeError> {
        match self.joined.take() {
            Some(joined) => joined.await.map_err(|Dropped| NodeError::Stopped)?,
            None => return Ok(()),
        }
        rusd_messages::spawn(note_joined(self.context()));
        self.peers.agreement.check().await?;
        if self.compares_at_start {
            rusd_peer::check_data(&self.peers.peers, self.api.context()).await?;
        }
        Ok(())
    }

    /// Resolves once the revision is raised, if a recovery has asked for that. Call it after [`Self::joined`].
    pub(crate) async fn raised(&self) {
        self.raising.settle(self.api.context()).await;
    }

    /// Resolves unless the backup archive shows that another cluster has taken this one's place.
    pub(crate) async fn cleared(&self) {
        self.clearance.wait().await;
    }

    /// Whether a raise of the revision is due, done or skipped.
    pub(crate) fn raise_view(&self) -> rusd_state::raise::RaiseView {
        self.raising.view.clone()
    }

    /// The requests it answers.
    pub fn api(&self) -> Arc<Api> {
        self.api.clone()
    }

    /// The state that requests share: the member's ids, its limits and its read views.
    pub fn context(&self) -> Arc<Context> {
        self.api.shared_context()
    }

    /// Turns true when this member is known to have been removed from its cluster.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Resolves when a removed member may exit: the remaining voters no longer need it, or its wait has timed out.
    pub(crate) async fn may_exit(&mut self) {
        if let Some(exit) = self.exit.take() {
            let _stopped = exit.await;
        }
    }

    /// Transfers leadership, if this member leads and there is a successor.
    pub(crate) async fn hand_over(&self) {
        self.api.context().hand_over(&self.handover).await;
    }

    /// What gives it new settings.
    pub(crate) fn tuner(&self) -> Tuner {
        self.tuner.clone()
    }

    /// What other members ask of it.
    pub fn peers(&self) -> PeerServer {
        self.peers.clone()
    }

    /// The gRPC services.
    pub fn grpc(&self) -> Grpc {
        Grpc::new(self.api.clone())
    }

    /// One of its open files that was deleted, moved or replaced.
    pub(crate) async fn missing_file(&self) -> Option<std::path::PathBuf> {
        let watch = self.monitor.watch.clone();
        tokio::task::spawn_blocking(move || watch.poll())
            .await
            .ok()?
    }

    /// Stops the actors in order.
    pub async fn stop(self) {
        let _guards_the_stop = self.monitor.watch.clone();
        drop(self.monitor);
        let mut is_clean = true;
        for stop in &self.stops {
            let (reply, stopped) = Reply::channel();
            if stop.deliver(Stop { reply }).is_err() {
                is_clean = false;
                continue;
            }
            let stopped = tokio::time::timeout(STOP_TIMEOUT, stopped).await;
            if stopped.is_err() && !rusd_held_files::is_any_missing() {
                warn!("timed out waiting for an actor to stop; acknowledged writes are on disk");
            }
            is_clean &= matches!(stopped, Ok(Ok(())));
        }
        if is_clean {
            self.marker.remove();
        }
        self.threads.stop().await;
    }
}

/// Opens log and storage, with the help of other members where one of them is not there. Also returns the member list
/// that a joining member has fetched, and the member's previous start unless this one forces a new cluster.
async fn open_disk(
    config: RaftLog,
    mut bootstrap: BootstrapParts,
    mut settings: rusd_disk::Settings,
    data_dir: &DataDir,
    connector: &Connector,
    introduce: impl FnOnce(peering::Own) -> Result<rusd_peer::Identity, NodeError>,
) -> Result<(Disk, Vec<MemberJson>, Option<rusd_proto::Incarnation>), NodeError> {
    let mut log = rusd_disk::open_log(config.clone(), settings.log_compression, data_dir)?;
    // As in etcd, the flag does nothing without data.
    settings.cluster.force_new &= log.last_index() > 0;
    let (identity, listed) = match log.identity() {
        Some(identity) => (identity, bootstrap.pass_over(identity)),
        None => {
            let Beginning {
                bootstrap,
                survey,
                listed,
            } = bootstrap.begin(connector).await?;
            let inheritance = survey.inheritance(settings.log_compression);
            if log.compresses() != inheritance.compresses_log {
                // The compression is chosen when a log is opened.
                drop(log);
                log = rusd_disk::open_log(
                    config.clone(),
                    Some(inheritance.compresses_log),
                    data_dir,
                )?;
            }
            let begun = log.bootstrap(&bootstrap, inheritance.for_log());
            begun.map_err(DiskError::from)?;
            if bootstrap.members.len() == 1 {
                let noted = log.note_bootstrapped_alone(jiff::Timestamp::now().as_second());
                noted.map_err(DiskError::from)?;
            }
            (bootstrap.identity, listed)
        }
    };
    let previous = (!settings.cluster.force_new).then(|| log.incarnation());
    let opened = match Unstarted::open(settings.clone(), data_dir, log, identity) {
        Err(DiskError::Damaged(damaged)) => {
            let log = rusd_disk::open_log(config, settings.log_compression, data_dir)?;
            let adopt = |source: &rusd_messages::lineage::Lineage, index, term| {
                let adopted = log.adopt_lineage(source, index, term);
                adopted.unwrap_or_else(|error| rusd_messages::fatal("writing the log", &error))
            };
            // A log of release 1.3.0 has no key yet. Peers find a temporary one at this member's URL.
            let key = log.private_key().unwrap_or_else(rand::random);
            // No start has begun while the state is fetched, and nobody asks which it is.
            let own = introduce((identity, Default::default(), key))?;
            bootstrap.gate.port.show(&own);
            rusd_peer::snapshot::rescue(&own, &damaged, &adopt).await?;
            Unstarted::open(settings.clone(), data_dir, log, identity)?
        }
        opened => opened?,
    };
    if let Some((fingerprint, members)) = opened.note_restore()?
        && !settings.cluster.force_new
    {
        let (restored, flags) = (
            (identity, fingerprint, members),
            (&*bootstrap.name, &settings.cluster),
        );
        let passed = bootstrap.gate.pass_restored(restored, flags, connector);
        passed.await.map_err(BootstrapError::from)?;
    }
    Ok((opened.begin(data_dir)?, listed, previous))
}

/// The read makes sure that the applied index covers this start, also if that came in a snapshot.
async fn note_joined(context: Arc<Context>) {
    for _ in 0..JOINED_READS_MAX {
        if context.linearize().await.is_ok() {
            return Writer::of(&context.status.joined).set_once(*context.applied.borrow());
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Begins to rewrite the storage.
fn rewrite_if(has_grown: bool, graph: &Graph) {
    let reply = Reply::ignored();
    let defragment = &graph.ports.mvcc.defragment;
    if has_grown && defragment.tell(Defragment { reply }).is_err() {
        warn!("failed to start defragmentation at startup");
    }
}

/// The requests over the graph.
fn api(
    parts: RequestParts,
    identity: Identity,
    graph: Graph,
    peering: &Peering,
    (monitor, backup): (&DiskMonitor, &backup::Running),
) -> Result<Arc<Api>, NodeError> {
    let RequestParts {
        version,
        is_version_given: _,
        modes,
        policies,
        limits,
        usage,
        stop_serving_on_defragment,
        strict_reconfig_check,
        learners_max,
    } = parts;
    let (publications, ports, clock) = (graph.publications, graph.ports, graph.clock);
    let proposer = Proposer::new(ports.raft.propose.clone(), graph.request_ids.clone());
    let context = Context {
        cluster: identity.cluster,
        member: identity.member,
        versions: context::Versions {
            server: version.to_string(),
            storage: version.cluster().to_string(),
        },
        proposer: proposer.for_clients(limits.max_request_bytes),
        request_ids: graph.request_ids,
        connections: graph.connections,
        strict_reconfig_check,
        learners_max,
        guard: Guard::new(
            graph.credentials,
            publications.auth,
            publications.tokens,
            ports.mvcc.check_leases.clone(),
            publications.access_changes,
        ),
        renewer: Renewer::new(publications.live_leases, ports.lease.keep_alive.clone()),
        limits,
        stalls: Stalls::watch(clock, graph.status.clone(), publications.ticked),
        clock,
        budget: graph.budget,
        status: graph.status,
        serving: Arc::new(watch::Sender::new(true)),
        stop_serving_on_defragment,
        ports: api_ports(&ports, peering),
        views: publications.views,
        applied: publications.applied,
        published: publications.published,
    };
    let api = Api::new(context)
        .with_modes(modes)
        .with_usage(usage)
        .with_backup(backup.orders());
    let api = api.with_disk_budget(monitor.budget.clone());
    Ok(Arc::new(api.with_policies(policies)))
}

fn api_ports(ports: &graph::Ports, peering: &Peering) -> context::Ports {
    let (raft, hub) = (ports.raft.clone(), ports.watch.clone());
    let (lease, mvcc) = (ports.lease.clone(), ports.mvcc.clone());
    context::Ports {
        read_index: raft.read_index,
        urgent_read_index: raft.urgent_reads,
        propose_change: raft.propose_change,
        is_in_sync: raft.is_in_sync,
        ask_leader: peering.ask_leader.clone(),
        transfer_leader: raft.transfer_leader,
        read: ports.read.clone(),
        time_to_live: lease.time_to_live,
        list_leases: lease.list,
        lease_keys: mvcc.lease_keys,
        digest_at: mvcc.digest_at,
        pin: mvcc.pin,
        defragment: mvcc.defragment,
        raise_alarm: ports.members.raise_alarm.clone(),
        watch: context::WatchPorts {
            open: hub.open,
            request: hub.request,
            sink_ready: hub.sink_ready,
            close: hub.close,
            wakes: Arc::new(Some(ports.wake.1.clone()).into()),
            sink_limits: rusd_watch::limits::SINK,
        },
    }
}
