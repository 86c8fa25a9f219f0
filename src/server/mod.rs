//! The server's lifecycle: binds the listeners, starts the node, serves until a signal or its removal ends it.

mod accept;
mod bind;
mod check;
mod directory;
mod disk_waits;
mod dispatch;
mod error;
mod greeting;
mod insight;
mod launch;
mod limits;
pub mod proxy;
mod restore;
mod runtimes;
mod throwaway;

pub use check::check_files;
pub use error::ServeError;
pub use throwaway::Throwaway;

use crate::node::{InitialRoot, Membership, Node, NodeError, Parts, StartGate};
use crate::operations::Operations;
use accept::{DRAIN_TIMEOUT, Server, UNARY_DRAIN_TIMEOUT};
use bind::bind_all;
use futures_util::future::{Either, FutureExt, OptionFuture, join, select};
use launch::{Held, membership_error};
use runtimes::{Runtimes, runtime};
use rusd_api::Context;
use rusd_disk::DataDir;
use rusd_messages::{MemoryBudget, Seldom};
use rusd_net::listen::Placement;
use rusd_net::tls::Endpoints;
use rusd_peer::Peers;
use rusd_process::{ServiceState, StopSignal};
use rusd_rpc::http::health::Waiting;
use rusd_rpc::http::{Http, Surface};
use rusd_settings::{Config, MetricsDetail};
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::timeout;
use tracing::{info, warn};

/// A started member that has no leader after this time answers probes at its client URLs.
const QUORUM_WAIT: Duration = Duration::from_secs(3);
/// On a terminal, a start that takes longer shows its log.
const QUIET_START: Duration = Duration::from_secs(5);

/// Why a server that served well does not go on.
#[derive(Clone, Copy, Debug)]
pub enum Ended {
    /// It was told to.
    Signal(StopSignal),
    /// It does not belong to its cluster any more (PR-07).
    Removed,
}

/// Serves until a signal comes, or the member is removed from its cluster.
pub fn run(config: Config) -> Result<Ended, ServeError> {
    let root = InitialRoot::load(&config).map_err(NodeError::Credentials)?;
    // Signals are listened for all the time, also while the start waits for the disk.
    let signals = runtime("signals", 1)?;
    let mut signal = signals.spawn(rusd_process::stop_signal());
    signals.spawn(async {
        tokio::time::sleep(QUIET_START).await;
        rusd_process::logging::show_slow_start();
    });
    rusd_rpc::http::health::init();
    rusd_rpc::http::metrics::init();
    rusd_process::metrics::init();
    let mut parts = Parts::of(config.clone());
    let budget = rusd_process::limit_memory(parts.memory_limit_bytes);
    crate::node::backup::obstacles::report(&config);
    let compared = insight::compared(&config);
    rusd_api::metrics::init(parts.metrics == MetricsDetail::Extensive);
    match signals.block_on(select(pin!(restore::if_empty(config.clone())), &mut signal)) {
        Either::Left((claim, _)) => parts.node.continue_claim(claim?),
        Either::Right((signal, _)) => return caught(signal).map(Ended::Signal),
    }
    let locked = Held::lock(config, &mut parts)?;
    // The directory stays locked until the runtimes have stopped.
    let mut held = None;
    let runtimes = Runtimes::start(budget)?;
    let serving = serve(
        (parts, budget),
        compared,
        root,
        locked,
        &mut held,
        runtimes.clients(),
        &mut signal,
    );
    let ended = runtimes.shared.block_on(serving)?;
    runtimes.shut_down(DRAIN_TIMEOUT);
    Ok(ended)
}

/// What ends a server.
struct End<'a> {
    signal: &'a mut JoinHandle<io::Result<StopSignal>>,
    /// Closed until the node runs.
    removed: watch::Receiver<bool>,
    membership: Option<Arc<Membership>>,
}

impl<'a> End<'a> {
    fn new(
        signal: &'a mut JoinHandle<io::Result<StopSignal>>,
        membership: Option<Arc<Membership>>,
    ) -> Self {
        Self {
            signal,
            removed: watch::channel(false).1,
            membership,
        }
    }

    /// Waits for it.
    async fn comes(&mut self) -> Result<Ended, ServeError> {
        let decided = OptionFuture::from(self.membership.as_deref().map(Membership::ends));
        tokio::select! {
            signal = &mut *self.signal => return Ok(Ended::Signal(caught(signal)?)),
            Ok(_) = self.removed.wait_for(|removed| *removed) => {}
            Some(decided) = decided => decided.map_err(membership_error)?,
        }
        self.by_removal()
    }

    fn by_removal(&self) -> Result<Ended, ServeError> {
        let noted = self
            .membership
            .as_deref()
            .map_or(Ok(()), Membership::note_removal);
        noted.map(|()| Ended::Removed).map_err(membership_error)
    }
}

/// What came of listening for signals.
fn caught(signal: Result<io::Result<StopSignal>, JoinError>) -> Result<StopSignal, ServeError> {
    let signal = signal.map_err(io::Error::other).flatten();
    signal.map_err(|source| ServeError::System {
        doing: "listen for signals",
        source,
    })
}

/// Serves until something ends it.
async fn serve(
    (mut parts, budget): (Parts, &'static MemoryBudget),
    compared: insight::Compared,
    root: Option<Arc<InitialRoot>>,
    locked: Held,
    held: &mut Option<DataDir>,
    clients: Placement,
    signal: &mut JoinHandle<io::Result<StopSignal>>,
) -> Result<Ended, ServeError> {
    let tls = Endpoints::load(&parts.tls, &parts.listen)?;
    let (mut listeners, options, origins) = bind_all(parts.listen.clone(), &tls, budget)?;
    parts.listen_at(listeners.client_urls());
    let setup = insight::setup(&parts, &origins, compared);
    let mut server = Server::new(options, clients);
    let operations = Operations::start(parts.operations, budget)?;
    let connector = tls.connector.with_local_address(parts.local_address);
    let gate = parts.node.start_gate();
    gate.open((!parts.is_dev).then_some(&parts.listen.peer_urls));
    let launch = locked.start(gate.clone(), &connector)?;
    let copy = rusd_disk::witness::is_copy(&parts.data_dir).then_some(&*gate);
    let (membership, joined) = (launch.membership(), Arc::new(OnceLock::new()));
    let waiting = waiting(&gate, &root, &membership, parts.readyz_peer_links);
    let http =
        |surface| Http::new(joined.clone(), surface, origins.clone()).with_waiting(waiting.clone());
    // Health and metrics answer while the member still starts: it is not ready until it has joined (O-13).
    server.accept_metrics(&mut listeners, &http(Surface::Metrics));
    let http = http(Surface::Client)
        .with_gateway(parts.listen.gateway)
        .with_console(parts.has_console)
        .with_pprof(operations.serves_pprof);
    server.accept_early(&mut listeners, &gate, membership.as_ref());
    let accept_probes = || server.accept_probes(&mut listeners, &http);
    let mut end = End::new(signal, membership.clone());
    // An adoption may take long, and a member without data may wait long for others.
    let mut node = tokio::select! {
        node = launch.run(parts.node, held, connector, budget) => match node {
            Err(ServeError::Node(error)) if error.report_removal() => return end.by_removal(),
            node => node?,
        },
        ended = end.comes() => return ended,
        never = once_waiting(&gate, membership.is_some(), accept_probes) => match never {},
    };
    rusd_process::storage_is_open();
    node.api().set_connections(server.table.clone());
    insight::start(&node, setup)?;
    rusd_messages::spawn(operations.follow_hangups(node.tuner()));
    // Others may have to be heard before this member has joined them.
    server.serve_peers(node.peers());
    end.removed = node.removed();
    let when_stuck = once_stuck(&waiting, &gate, node.context(), node.peers().peers, || {
        server.accept_probes(&mut listeners, &http);
    });
    // Members of a new cluster wait for each other, and may have to be told that nobody comes.
    let ended = tokio::select! {
        ended = end.comes() => ended?,
        ready = ready(&mut node, membership.as_deref(), copy, root, when_stuck) => {
            ready?;
            server.start_relay(node.peers(), &parts.tls.peer);
            // The order that etcd has: first the member is ready, then its listeners say that they serve.
            let _set_once = joined.set(node.api());
            info!("ready to serve client requests");
            server.serve_clients(listeners, &parts.listen, node.grpc(), &http);
            greeting::greet(&parts.listen, &parts.data_dir, parts.is_dev);
            end.comes().await?
        }
    };
    shut_down(ended, server, node, end.signal).await
}

fn waiting(
    gate: &Arc<StartGate>,
    root: &Option<Arc<InitialRoot>>,
    membership: &Option<Arc<Membership>>,
    for_links: bool,
) -> Waiting {
    let (gate, root, membership) = (gate.clone(), root.clone(), membership.clone());
    let reason = move || {
        let at_gate = gate.waiting.borrow().clone();
        at_gate
            .or_else(|| root.as_deref().and_then(InitialRoot::waiting))
            .or_else(|| membership.as_deref().map(Membership::waiting))
    };
    Waiting {
        for_links,
        membership: Some(Arc::new(reason)),
        ..Waiting::default()
    }
}

/// Calls `accept` once the member may wait long before its node runs.
async fn once_waiting(gate: &StartGate, is_automatic: bool, accept: impl FnOnce()) -> Infallible {
    let mut reason = gate.waiting.subscribe();
    // The gate owns the sender, so the channel is open.
    drop(reason.wait_for(|it| is_automatic || it.is_some()).await);
    accept();
    std::future::pending().await
}

/// Lets the probes see the node. The future calls `accept` once a full disk, the lack of a quorum or a successor delays
/// the member, and logs whom the member waits for.
fn once_stuck(
    waiting: &Waiting,
    gate: &StartGate,
    context: Arc<Context>,
    peers: Arc<Peers>,
    accept: impl FnOnce(),
) -> impl Future<Output = ()> {
    waiting.opened.get_or_init(|| context.clone());
    (waiting.absent_voters).get_or_init(|| Box::new(move || peers.absent_voters()));
    async move {
        let mut when_full = pin!(async {
            context.status.disk.appends_paused.raised().await;
            waiting.full.get_or_init(|| context.clone());
        });
        let (mut accept, logged) = (Some(accept), Seldom::default());
        while timeout(QUORUM_WAIT, &mut when_full).await.is_err() {
            if gate.waiting.borrow().is_some() {
                accept.take().into_iter().for_each(|it| it());
            } else if let Some(reason) = waiting.lack_of_quorum() {
                accept.take().into_iter().for_each(|it| it());
                if logged.due("quorum", 1).is_some() {
                    warn!(reason, "the member waits for a leader");
                }
            }
        }
        accept.into_iter().for_each(|it| it());
    }
}

/// With `--auto-membership`, a learner serves no clients, which would only get errors from it.
async fn ready(
    node: &mut Node,
    membership: Option<&Membership>,
    copy: Option<&StartGate>,
    root: Option<Arc<InitialRoot>>,
    meanwhile: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let listening = OptionFuture::from(copy.map(StartGate::listen_as_copy));
    let joined = async {
        join(node.joined(), listening).await.0?;
        node.cleared().await;
        Ok::<(), NodeError>(())
    };
    tokio::select! {
        joined = joined => joined?,
        () = meanwhile.then(|()| std::future::pending()) => {}
    }
    OptionFuture::from(membership.map(Membership::serves)).await;
    node.raised().await;
    if let Some(root) = root {
        let settled = root.settle(&node.context()).await;
        settled.map_err(NodeError::Credentials)?;
    }
    node.peers().peers.vetting().begin_serving();
    rusd_messages::Writer::of(&node.context().status.serving).set(true);
    Ok(())
}

/// Stops serving, so that the other members can continue without this one.
async fn shut_down(
    mut ended: Ended,
    mut server: Server,
    mut node: Node,
    signal: &mut JoinHandle<io::Result<StopSignal>>,
) -> Result<Ended, ServeError> {
    rusd_messages::Writer::of(&node.api().context().status.stopping).set(true);
    if let Ended::Signal(signal) = ended {
        info!(signal = signal.name(), "received signal; shutting down");
        node.hand_over().await;
    }
    if matches!(ended, Ended::Signal(_)) || !rusd_process::may_restart() {
        rusd_process::notify_service_manager(ServiceState::Stopping);
    }
    let deadline = tokio::time::Instant::now() + UNARY_DRAIN_TIMEOUT;
    server.drain_clients().await;
    node.api().dismiss_waiters().await;
    if matches!(ended, Ended::Signal(_)) && node.api().finish_unary_calls(deadline).await {
        // Their responses are not written yet.
        server.drain_clients().await;
    }
    if matches!(ended, Ended::Removed) && *node.removed().borrow() {
        server.close_clients();
        ended = keep_voting(&mut node, signal).await?;
    }
    drop(server);
    if let Some(path) = node.missing_file().await {
        // The actors would work on files that may belong to someone else now.
        let error = format!("{} was deleted, moved or replaced", path.display());
        rusd_messages::fatal("stopping", &error);
    }
    node.stop().await;
    Ok(ended)
}

/// Waits until a removed member may exit. A signal leaves it only the time that it needs beside healthy peers.
async fn keep_voting(
    node: &mut Node,
    signal: &mut JoinHandle<io::Result<StopSignal>>,
) -> Result<Ended, ServeError> {
    const LINGER: Duration = Duration::from_secs(1);
    let Either::Right((signal, may_exit)) = select(Box::pin(node.may_exit()), signal).await else {
        return Ok(Ended::Removed);
    };
    match tokio::time::timeout(LINGER, may_exit).await {
        Ok(()) => Ok(Ended::Removed),
        Err(_) => caught(signal).map(Ended::Signal),
    }
}
