//! Accepts connections on the bound listeners, and drains them at shutdown.

use super::bind::{Bound, Listeners, announce};
use super::dispatch::{App, Hop, PeerApp};
use super::limits::{extra_connections, peer_connection_limit, reserve_connections};
use crate::node::{Membership, StartGate};
use rusd_api::{ConnectionTable, Peer};
use rusd_net::listen::guests::Guests;
use rusd_net::listen::memory::Memory;
use rusd_net::listen::reserve::{Probes, Reserve};
use rusd_net::listen::{self, MakeService, Placement, Sequel, ServeOptions};
use rusd_peer::{PeerServer, Tunnels, Upgrading};
use rusd_rpc::grpc::{self, Grpc, relay::Relay};
use rusd_rpc::http::{Client, Http};
use rusd_settings::{Listen, Security};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tracing::{info, warn};

/// How long open calls may take to finish once a signal has come. Streams that never end are cut then.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// After a signal, unary calls may take this long in all, while the member has a leader or expects one.
pub(super) const UNARY_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The listeners at work.
pub(super) struct Server {
    options: ServeOptions,
    /// Where connections run that may carry gRPC.
    clients: Placement,
    memory: Arc<Memory>,
    /// For probes, while clients hold all calls or all memory for responses.
    probe_memory: Arc<Memory>,
    pub(super) table: Arc<ConnectionTable>,
    client_reserve: Arc<Reserve>,
    metrics_reserve: Arc<Reserve>,
    served: JoinSet<()>,
    /// The same for other members. Their streams never end, so nobody waits for them.
    peers: JoinSet<()>,
    peer_addresses: Vec<String>,
    stop: watch::Sender<bool>,
    /// Never set: peers are served until this is dropped.
    stop_peers: watch::Sender<bool>,
    /// What answers peers and clients. Listeners may accept before these exist.
    peer_server: watch::Sender<Option<PeerServer>>,
    grpc: Arc<OnceLock<Arc<Grpc>>>,
    relay: Arc<OnceLock<Arc<Relay>>>,
    tunnels: Arc<OnceLock<Arc<Tunnels>>>,
}

impl Server {
    pub(super) fn new(options: ServeOptions, clients: Placement) -> Self {
        let limits = [
            options.connections.clone(),
            Arc::new(Semaphore::new(extra_connections(options.budget))),
        ];
        let budget = options.budget;
        let memory = || Arc::new(Memory::new(&budget.clients));
        let reserve = |probes| Reserve::new(limits.clone(), reserve_connections(), probes);
        Self {
            client_reserve: reserve(Probes::ByRequest),
            metrics_reserve: reserve(Probes::All),
            probe_memory: memory(),
            table: Arc::default(),
            options,
            clients,
            memory: memory(),
            served: JoinSet::new(),
            peers: JoinSet::new(),
            peer_addresses: Vec::new(),
            stop: watch::Sender::new(false),
            stop_peers: watch::Sender::new(false),
            peer_server: watch::Sender::new(None),
            grpc: Arc::default(),
            relay: Arc::default(),
            tunnels: Arc::default(),
        }
    }

    pub(super) fn accept_metrics(&mut self, listeners: &mut Listeners, http: &Http) {
        for listener in listeners.metrics.drain(..) {
            info!(address = %listener.urls, "serving metrics");
            self.accept(
                listener,
                self.metrics_reserve.clone(),
                None,
                Some(http.clone()),
            );
        }
    }

    /// Makes what answers on each client connection.
    fn apps(
        &self,
        grpc: Option<Arc<OnceLock<Arc<Grpc>>>>,
        http: Option<Http>,
    ) -> impl Fn(Arc<Peer>, Hop) -> App + use<> {
        let (memory, probe_memory) = (self.memory.clone(), self.probe_memory.clone());
        let table = self.table.clone();
        move |peer, hop| {
            let share = memory.share();
            let grpc = grpc.as_ref().and_then(|it| it.get().cloned());
            App {
                client: Client {
                    peer: peer.clone(),
                    sequel: Sequel::default(),
                },
                grpc: grpc.map(|grpc| grpc::Connection::new(grpc, peer, share.clone())),
                http: http.clone(),
                share,
                probe_memory: probe_memory.clone(),
                hop,
                table: table.clone(),
            }
        }
    }

    /// Lets this member relay its clients' calls, and serve the tunnels of others.
    pub(super) fn start_relay(&self, peers: PeerServer, security: &Security) {
        let (make, stop) = (self.apps(Some(self.grpc.clone()), None), self.stop.clone());
        let mut options = self.options.clone();
        // A relaying member pings to detect a frozen peer.
        options.keep_alive.min_interval = Duration::ZERO;
        let options = Arc::new(options);
        let serve = move |client: Peer, upgrading: Upgrading| {
            let (client, options, stop) = (Arc::new(client), options.clone(), stop.subscribe());
            let app = make(client.clone(), Hop::Last);
            let slot = options.connections.clone().try_acquire_owned();
            if slot.is_err() || app.grpc.is_none() || *stop.borrow() {
                return false;
            }
            rusd_messages::spawn(async move {
                if let Ok(io) = upgrading.await {
                    listen::serve_one(io, client, Box::new(app), options, stop).await;
                }
                drop(slot);
            });
            true
        };
        let (api, connections) = (peers.api.clone(), self.options.connections.clone());
        let tunnels = self
            .tunnels
            .get_or_init(|| Arc::new(Tunnels::new(peers, security, Box::new(serve))));
        self.relay
            .get_or_init(|| Relay::start(api, tunnels.clone(), connections, self.memory.share()));
    }

    /// Serves gRPC, HTTP or both on a listener.
    fn accept(
        &mut self,
        listener: Bound,
        reserve: Arc<Reserve>,
        grpc: Option<Arc<OnceLock<Arc<Grpc>>>>,
        http: Option<Http>,
    ) {
        let placement = match grpc {
            Some(_) => self.clients.clone(),
            None => Placement::Shared,
        };
        let (make, relay) = (self.apps(grpc, http), self.relay.clone());
        let app: MakeService = Box::new(move |peer| {
            let (relay, link) = (relay.clone(), OnceLock::new());
            Box::new(make(peer, Hop::First { relay, link }))
        });
        let (options, stop) = (self.options.clone(), self.stop.subscribe());
        self.served.spawn(listen::serve(
            placement,
            Some(reserve),
            listener.socket,
            listener.tls,
            app,
            options,
            stop,
        ));
    }

    /// Accepts before the node runs, because the start gate and `--auto-membership` need to hear and answer peers.
    pub(super) fn accept_early(
        &mut self,
        listeners: &mut Listeners,
        gate: &Arc<StartGate>,
        membership: Option<&Arc<Membership>>,
    ) {
        for listener in listeners.peer.drain(..) {
            self.accept_peers(listener, gate.clone(), membership.cloned());
        }
    }

    /// Answers probes at the client URLs. Other connections wait.
    pub(super) fn accept_probes(&mut self, listeners: &mut Listeners, http: &Http) {
        self.client_reserve.hold_clients(true);
        self.accept_clients(listeners, http);
    }

    pub(super) fn serve_peers(&mut self, peers: PeerServer) {
        self.peer_server.send_replace(Some(peers));
        for address in &self.peer_addresses {
            info!(address, "serving peer traffic");
        }
    }

    fn accept_peers(
        &mut self,
        listener: Bound,
        gate: Arc<StartGate>,
        membership: Option<Arc<Membership>>,
    ) {
        self.peer_addresses.push(listener.urls.to_string());
        let peers = self.peer_server.subscribe();
        // Members get in however many clients there are.
        let options = ServeOptions {
            connections: Arc::new(Semaphore::new(peer_connection_limit())),
            closes: Arc::default(),
            ..self.options.clone()
        };
        let stop = self.stop_peers.subscribe();
        // Members say who they are as soon as they are connected, but for those of etcd when they ask something.
        let guests = Guests::new(peer_connection_limit() / 2);
        let tunnels = self.tunnels.clone();
        let serve: MakeService = Box::new(move |peer| {
            Box::new(PeerApp {
                tunnels: tunnels.clone(),
                is_secure: peer.is_secure,
                peers: peers.clone(),
                gate: gate.clone(),
                membership: membership.clone(),
                guest: Arc::new(guests.enter()),
            })
        });
        self.peers.spawn(listen::serve(
            Placement::Eager,
            None,
            listener.socket,
            listener.tls,
            serve,
            options,
            stop,
        ));
    }

    fn accept_clients(&mut self, listeners: &mut Listeners, http: &Http) {
        let (split, reserve) = (
            !listeners.client_http.is_empty(),
            self.client_reserve.clone(),
        );
        for listener in listeners.client.drain(..) {
            self.accept(
                listener,
                reserve.clone(),
                Some(self.grpc.clone()),
                (!split).then(|| http.clone()),
            );
        }
        for listener in listeners.client_http.drain(..) {
            self.accept(listener, reserve.clone(), None, Some(http.clone()));
        }
    }

    pub(super) fn serve_clients(
        &mut self,
        mut listeners: Listeners,
        listen: &Listen,
        grpc: Grpc,
        http: &Http,
    ) {
        let split = !listen.client_http_urls.is_empty();
        if !split {
            warn!(
                routine = true,
                "Running http and grpc server on single port. This is not recommended for production."
            );
        }
        announce(&listen.client_urls, "grpc+http");
        announce(&listen.client_http_urls, "http");
        self.grpc.get_or_init(|| Arc::new(grpc));
        self.client_reserve.hold_clients(false);
        self.accept_clients(&mut listeners, http);
        let with_http = if split {
            &listen.client_http_urls
        } else {
            &listen.client_urls
        };
        for url in with_http
            .iter()
            .filter(|url| http.serves_console() && url.host().is_some())
        {
            info!(url = format!("{url}/ui/"), "serving the web console");
        }
    }

    /// Closes the connections that [`drain_clients`](Self::drain_clients) has left. Peers are still served.
    pub(super) fn close_clients(&self) {
        rusd_messages::Writer::of(&self.options.closes).set(true);
    }

    /// Accepts no more clients, and lets open calls finish within reason.
    pub(super) async fn drain_clients(&mut self) {
        self.stop.send_replace(true);
        let drained = async {
            while self.served.join_next().await.is_some() {}
            // Each tunnel holds a receiver.
            self.stop.closed().await;
        };
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            info!("timed out draining client connections; closing the remaining streams");
        }
    }
}
