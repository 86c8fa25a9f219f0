//! The server's lifecycle: binds the listeners, starts the node, serves until a signal or its removal ends it.

mod accept;
mod bind;
mod directory;
mod disk_waits;
mod dispatch;
mod error;
mod insight;
mod limits;
pub mod proxy;
mod restore;
mod runtimes;

pub use error::ServeError;

use crate::api;
use crate::config::{Config, MetricsDetail};
use crate::disk::DataDir;
use crate::disk::adoption::Locked;
use crate::http::{Http, Surface};
use crate::listen::Placement;
use crate::node::{self, Node, NodeParts, Parts};
use crate::operations::Operations;
use crate::process::{self, ServiceState, StopSignal};
use crate::tls::{Connector, Endpoints};
use accept::{DRAIN_TIMEOUT, Server};
use bind::bind_all;
use directory::Directory;
use runtimes::{Runtimes, runtime};
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tracing::info;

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
    // Signals are listened for all the time, also while the start waits for the disk.
    let signals = runtime("signals", 1)?;
    let mut signal = signals.spawn(process::stop_signal());
    crate::http::health::init();
    crate::http::metrics::init();
    crate::process_metrics::init();
    let mut parts = Parts::of(config.clone());
    process::limit_memory(parts.memory_limit_bytes);
    let claim_id = restore::if_empty(&config)?;
    crate::node::backup::obstacles::report(&config);
    let compared = insight::compared(&config);
    parts.node.continue_claim(claim_id);
    api::metrics::init(parts.metrics == MetricsDetail::Extensive);
    let locked = Directory::lock(&parts)?;
    // The directory stays locked until the runtimes have stopped.
    let mut held = None;
    let runtimes = Runtimes::start()?;
    let serving = serve(
        parts,
        compared,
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
    removed: watch::Receiver<bool>,
}

impl End<'_> {
    /// Waits for it.
    async fn comes(&mut self) -> Result<Ended, ServeError> {
        // The sender lives as long as the node.
        let signal = tokio::select! {
            signal = &mut *self.signal => signal,
            Ok(_) = self.removed.wait_for(|removed| *removed) => return Ok(Ended::Removed),
        };
        Ok(Ended::Signal(caught(signal)?))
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
    parts: Parts,
    compared: insight::Compared,
    locked: Directory,
    held: &mut Option<DataDir>,
    clients: Placement,
    signal: &mut JoinHandle<io::Result<StopSignal>>,
) -> Result<Ended, ServeError> {
    let tls = Endpoints::load(&parts.tls, &parts.listen)?;
    let (listeners, options, origins) = bind_all(parts.listen.clone(), &tls)?;
    let setup = insight::setup(&parts.listen, &parts.tls, &origins, compared);
    let mut server = Server::new(options, clients);
    let operations = Operations::start(parts.operations)?;
    let pprof = operations.serves_pprof;
    let joined = Arc::new(OnceLock::new());
    // Health and metrics answer while the member still starts: its probes fail until it has joined (O-13).
    let probes = Http::new(joined.clone(), Surface::Metrics, origins.clone());
    for listener in listeners.metrics {
        info!(address = %listener.urls, "serving metrics");
        server.accept_metrics(listener, probes.clone());
    }
    let connector = tls.connector.with_local_address(parts.local_address);
    // An adoption may take long, and a member without data may wait long for others.
    let mut node = tokio::select! {
        node = launch(parts.node, locked, held, connector) => match node {
            Err(ServeError::Node(error)) if error.report_removal() => return Ok(Ended::Removed),
            node => node?,
        },
        signal = &mut *signal => return Ok(Ended::Signal(caught(signal)?)),
    };
    process::storage_is_open();
    insight::start(&node, setup)?;
    tokio::spawn(operations.follow_hangups(node.tuner()));
    // Others may have to be heard before this member has joined them.
    for listener in listeners.peer {
        info!(address = %listener.urls, "serving peer traffic");
        server.accept_peers(listener, node.peers());
    }
    let mut end = End {
        signal,
        removed: node.removed(),
    };
    // Members of a new cluster wait for each other, and may have to be told that nobody comes.
    let early = tokio::select! {
        joined = node.joined() => joined.map(|()| None)?,
        ended = end.comes() => Some(ended?),
    };
    let ended = match early {
        Some(ended) => ended,
        None => {
            // The order that etcd has: first the member is ready, then its listeners say that they serve.
            let _set_once = joined.set(node.api());
            info!("ready to serve client requests");
            let http = Http::new(joined, Surface::Client, origins)
                .with_gateway(parts.listen.gateway)
                .with_console(parts.has_console)
                .with_pprof(pprof);
            let grpc = Arc::new(node.grpc());
            server.accept_clients(listeners.client, listeners.client_http, grpc, http);
            process::notify_service_manager(ServiceState::Ready);
            end.comes().await?
        }
    };
    shut_down(ended, server, node).await;
    Ok(ended)
}

/// Adopts etcd's directory if there is one, and starts the node.
async fn launch(
    parts: NodeParts,
    locked: Directory,
    held: &mut Option<DataDir>,
    connector: Connector,
) -> Result<Node, ServeError> {
    let data_dir = match locked.open(&parts)? {
        Locked::Rusd(data_dir) => data_dir,
        Locked::Etcd(etcd) => node::adopt(etcd, &parts, &connector).await?,
    };
    Ok(Node::launch(parts, held.insert(data_dir), connector).await?)
}

/// Stops serving, so that the other members can continue without this one.
async fn shut_down(ended: Ended, mut server: Server, mut node: Node) {
    node.api().context().raft.set_stopping();
    if let Ended::Signal(signal) = ended {
        info!(signal = signal.name(), "received signal; shutting down");
        node.api().context().hand_over().await;
    }
    process::notify_service_manager(ServiceState::Stopping);
    server.drain_clients().await;
    if let Ended::Removed = ended {
        node.may_exit().await;
    }
    drop(server);
    node.stop().await;
}
