//! Dispatches the requests of one connection to gRPC, HTTP or the peer protocol.

use crate::node::{Membership, StartGate};
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use rusd_api::ConnectionTable;
use rusd_messages::Overload;
use rusd_net::listen::guests::Guest;
use rusd_net::listen::memory::{Call, Full, Memory, Share};
use rusd_net::listen::reserve::is_probe;
use rusd_net::listen::{Answer, Body, ConnectionService, Sequel, boxed, own_task, ready};
use rusd_peer::{Arrival, Greeter, PeerServer, Tunnels, not_started, refuse_browser};
use rusd_proto::EtcdError;
use rusd_rpc::grpc::{
    self,
    relay::{Link, Relay},
};
use rusd_rpc::http::{Client, Http};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;

/// How long a peer's request waits for the node, as it would in the backlog of the listener.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// What answers on a connection: gRPC, HTTP, or both, told apart by the content type.
pub(super) struct App {
    pub(super) client: Client,
    pub(super) grpc: Option<grpc::Connection>,
    pub(super) http: Option<Http>,
    pub(super) share: Arc<Share>,
    pub(super) probe_memory: Arc<Memory>,
    pub(super) hop: Hop,
    pub(super) table: Arc<ConnectionTable>,
}

/// The part of a connection in relaying.
pub(super) enum Hop {
    /// A client's connection. Its calls are relayed while this member cannot follow the log.
    First {
        /// Set once this member serves clients. A connection can be older.
        relay: Arc<OnceLock<Arc<Relay>>>,
        link: OnceLock<Arc<Link>>,
    },
    /// A tunnel from a relaying member.
    Last,
}

impl App {
    /// The link of this connection, while its calls may need a peer.
    fn needed_link(&self) -> Option<&Arc<Link>> {
        let Hop::First { relay, link } = &self.hop else {
            return None;
        };
        let relay = relay.get().filter(|it| it.is_needed())?;
        Some(link.get_or_init(|| relay.link(self.client.peer.clone())))
    }

    /// Begins a probe although clients hold all calls. A connection that may carry gRPC streams gets no more calls.
    fn probe_call(&self, request: &Request<Incoming>) -> Result<Arc<Call>, Full> {
        let may_be_grpc = self.grpc.is_some() && request.version() == http::Version::HTTP_2;
        match !may_be_grpc && is_probe(request.uri().path().as_bytes()) {
            true => self.probe_memory.share().call(),
            false => Err(Full),
        }
    }
}

impl ConnectionService for App {
    fn has_short_calls(&self) -> bool {
        self.grpc.is_some()
    }

    fn sequel(&self) -> Sequel {
        self.client.sequel.clone()
    }

    fn stalled(&self) -> BoxFuture<'static, &'static str> {
        let share = self.share.clone();
        // This future lasts as long as the connection. The service ends at an upgrade to a WebSocket.
        let entry = self.table.enter(self.client.peer.clone(), share.clone());
        Box::pin(async move {
            let _entry = entry;
            share.stalled().await;
            match share.is_closed() {
                true => "an operator has disconnected its client",
                false => {
                    "others wait for the memory that its messages hold, and none of them moves"
                }
            }
        })
    }

    fn call(&self, mut request: Request<Incoming>) -> Answer {
        let call = match self.share.call().or_else(|Full| self.probe_call(&request)) {
            Ok(call) => call,
            Err(Full) => {
                Overload::Calls.count();
                if let Some(grpc) = self.grpc.as_ref().filter(|_| grpc::is_grpc(&request)) {
                    grpc.count_overload(&request);
                }
                return ready(too_many_calls(&request));
            }
        };
        match (&self.grpc, &self.http) {
            (Some(grpc), _) if grpc::is_grpc(&request) => match (self.needed_link(), &self.hop) {
                (Some(link), _) => grpc.call_relaying(link.clone(), request, call),
                (_, Hop::Last) => grpc.call_relayed(request, call),
                _ => grpc.call(request, call),
            },
            (_, Some(http)) => {
                if let Some(link) = self.needed_link() {
                    request.extensions_mut().insert(link.clone());
                }
                let (http, client) = (http.clone(), self.client.clone());
                // The metrics are a large response, and are needed most while clients wait for memory.
                let fallback =
                    is_probe(request.uri().path().as_bytes()).then(|| self.probe_memory.clone());
                Box::pin(async move {
                    own_task().await;
                    let is_http2 = request.version() == http::Version::HTTP_2;
                    let mut response = http.call(request, &client, call).await;
                    response.body_mut().fall_back_on(fallback);
                    if is_http2 {
                        add_date(&mut response);
                    }
                    Ok(response.map(boxed))
                })
            }
            _ => ready(grpc_only()),
        }
    }
}

/// What answers on the connection of another member.
pub(super) struct PeerApp {
    /// None until the node runs.
    pub(super) peers: watch::Receiver<Option<PeerServer>>,
    pub(super) gate: Arc<StartGate>,
    pub(super) membership: Option<Arc<Membership>>,
    pub(super) guest: Arc<Guest>,
    /// Set once this member serves clients.
    pub(super) tunnels: Arc<OnceLock<Arc<Tunnels>>>,
    pub(super) is_secure: bool,
}

impl ConnectionService for PeerApp {
    fn stalled(&self) -> BoxFuture<'static, &'static str> {
        // What waits for a member is bounded where it waits, and holds up nobody else.
        let leaves = self.guest.leaves();
        Box::pin(async move {
            leaves.await;
            "too many unidentified peer connections"
        })
    }

    fn call(&self, request: Request<Incoming>) -> Answer {
        if let Some(response) = refuse_browser(request.headers()) {
            return ready(response.map(boxed));
        }
        if let Some(membership) = self
            .membership
            .clone()
            .filter(|_| Greeter::serves(&request))
        {
            return Box::pin(async move {
                let greeted = membership
                    .greeter
                    .answer(request, |it| membership.exchange(it));
                Ok(greeted.await.map(boxed))
            });
        }
        if self.peers.borrow().is_none()
            && let Some(response) = self.gate.port.receive(request.headers())
        {
            return ready(response.map(boxed));
        }
        let (mut peers, guest) = (self.peers.clone(), self.guest.clone());
        let (tunnels, is_secure) = (self.tunnels.clone(), self.is_secure);
        Box::pin(async move {
            let mut running = peers.borrow_and_update().clone();
            if running.is_none()
                && tokio::time::timeout(START_TIMEOUT, peers.changed())
                    .await
                    .is_ok()
            {
                running.clone_from(&peers.borrow());
            }
            let Some(peers) = running else {
                return Ok(not_started().map(boxed));
            };
            let arrival = Arrival {
                tunnels: tunnels.get().cloned(),
                is_secure,
                is_member: &|| guest.stays(),
            };
            Ok(peers.call(request, arrival).await.map(boxed))
        })
    }
}

/// hyper adds it for HTTP/1 only, so that gRPC does not pay for it.
fn add_date<B>(response: &mut Response<B>) {
    let now = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
    if let Ok(date) = HeaderValue::try_from(now.to_string()) {
        response.headers_mut().insert(http::header::DATE, date);
    }
}

fn grpc_only() -> Response<Body> {
    plain(
        http::StatusCode::NOT_FOUND,
        "this listener serves gRPC only\n",
    )
}

/// gRPC and the gateway get the same code as for any other overload.
fn too_many_calls(request: &Request<Incoming>) -> Response<Body> {
    if grpc::is_grpc(request) {
        return grpc::too_many_requests().map(boxed);
    }
    if request.uri().path().starts_with("/v3") {
        return rusd_json::errors::response(&EtcdError::TooManyRequests).map(boxed);
    }
    plain(http::StatusCode::SERVICE_UNAVAILABLE, "too many requests\n")
}

fn plain(status: http::StatusCode, text: &'static str) -> Response<Body> {
    let body = http_body_util::Full::new(bytes::Bytes::from_static(text.as_bytes()));
    let mut response = Response::new(boxed(body));
    *response.status_mut() = status;
    response
}
