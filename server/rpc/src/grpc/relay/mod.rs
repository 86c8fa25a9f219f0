//! Carries the calls of a member that cannot follow the log to one that can. See docs/dev/relay.md.
//!
//! ```text
//!   client --gRPC or JSON--> Link ==tunnel: gRPC through the peer port==> the healthy member's services
//! ```
//!
//! Each client connection has a tunnel of its own. The healthy member serves it as a connection of that client.

mod detour;
mod grpc;
mod responses;
mod tunnel;

pub(crate) use responses::Responses;
use rusd_api::dial::{Dial, Purpose};
pub(crate) use tunnel::{Requests, Tunnel};

use prometheus::IntCounterVec;
use rusd_api::relaying::core::{self, LOST, Route};
use rusd_api::timeouts::until;
use rusd_api::{Api, CallType, Caller, Peer, Rpc, refusal};
use rusd_messages::metrics::counters;
use rusd_messages::{MemberId, Seldom};
use rusd_net::listen::memory::Share;
use rusd_proto::EtcdError;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Instant;
use tokio::sync::{Mutex, Notify, Semaphore};

static CALLS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "rusd_relay_calls_total",
        "Calls that this member could not answer itself: relayed, or refused for lack of a peer.",
        &["outcome"],
    )
});

fn refuse() -> EtcdError {
    CALLS.with_label_values(&["refused"]).inc();
    refusal()
}

/// What the links of all client connections share.
pub struct Relay {
    api: Arc<Api>,
    dialer: Arc<dyn Dial>,
    /// A tunnel counts as a client connection.
    connections: Arc<Semaphore>,
    ended: Notify,
    /// At most one for each client connection.
    detours: std::sync::Mutex<Vec<Weak<Link>>>,
    /// For the large responses that handlers collect. Together they may take as much as one connection.
    detour_memory: Arc<Share>,
    logged: Seldom,
}

impl Relay {
    /// Must be called inside a tokio runtime.
    pub fn start(
        api: Arc<Api>,
        dialer: Arc<dyn Dial>,
        connections: Arc<Semaphore>,
        detour_memory: Arc<Share>,
    ) -> Arc<Self> {
        let relay = Arc::new(Self {
            api,
            dialer,
            connections,
            ended: Notify::new(),
            detours: Default::default(),
            detour_memory,
            logged: Seldom::default(),
        });
        relay.api.set_detour(Arc::<Self>::downgrade(&relay));
        let running = relay.clone();
        rusd_messages::spawn(async move {
            loop {
                running.api.relay_through_next_fault().await;
                running.ended.notify_waiters();
            }
        });
        relay
    }

    /// Whether a call has to go through `Link::route`.
    pub fn is_needed(&self) -> bool {
        self.api.may_need_peer()
    }

    /// The link of a new client connection.
    pub fn link(self: &Arc<Self>, client: Arc<Peer>) -> Arc<Link> {
        Arc::new(Link {
            relay: self.clone(),
            client,
            state: Mutex::default(),
        })
    }

    /// The revision that a member needs in order to answer a call that arrives now.
    fn floor(&self) -> i64 {
        self.api.with_relaying(|core, facts| core.floor(facts))
    }

    /// Call it before a client can see the revision.
    fn raise_floor(&self, revision: i64) {
        (self.api).with_relaying(|core, _| core.relays_revision(revision));
    }
}

/// Relays the calls of one client connection.
pub struct Link {
    relay: Arc<Relay>,
    client: Arc<Peer>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tunnel: Option<Arc<Tunnel>>,
    /// When all peers last failed. The calls that waited for those dials do not repeat them.
    failed_at: Option<Instant>,
}

impl Link {
    /// The tunnel for a call. None if this member answers it, for `caller` as it is afterwards.
    pub(crate) async fn route(
        self: &Arc<Self>,
        rpc: Rpc,
        caller: &mut Caller,
    ) -> Result<Option<Arc<Tunnel>>, EtcdError> {
        let (api, floor) = (&self.relay.api, self.relay.floor());
        let route = || api.with_relaying(|core, facts| core.route(rpc, floor, facts));
        if route() != Route::Here {
            // A member that follows the log may only lack the floor.
            api.serves_revision(floor).await;
        }
        match route() {
            Route::Here => Ok(None),
            Route::HereIfAllowed => self.authorize(rpc, caller).await.map(|()| None),
            Route::Peer if rpc == Rpc::Snapshot && caller.accepts_stale_snapshot => {
                self.authorize(rpc, caller).await?;
                // The caller accepts any revision, but a frozen state may miss that its permission was revoked.
                let is_allowed = caller.is_authorized_by_peer() || api.saves_revision(0);
                is_allowed.then_some(None).ok_or_else(refuse)
            }
            // The peer of an open tunnel may have paused since.
            Route::Peer if api.with_relaying(|_, facts| core::needs_newest(rpc, facts)) => {
                match api.newer_peer().await {
                    Some(peer) => self
                        .open(vec![peer], Purpose::Snapshot)
                        .await
                        .map(Some)
                        .ok_or_else(refuse),
                    None => {
                        let revision = api.revision();
                        tracing::warn!(
                            revision,
                            floor,
                            "this member is frozen: its snapshot lacks what only unreachable members have"
                        );
                        self.route_to_peer(rpc, floor).await
                    }
                }
            }
            Route::Peer => self.route_to_peer(rpc, floor).await,
        }
    }

    async fn route_to_peer(
        self: &Arc<Self>,
        rpc: Rpc,
        floor: i64,
    ) -> Result<Option<Arc<Tunnel>>, EtcdError> {
        let api = &self.relay.api;
        match self.tunnel(rpc, &[]).await {
            None if !api.with_relaying(|_, facts| core::answers_alone(rpc, floor, facts)) => {
                Err(refuse())
            }
            tunnel => Ok(tunnel),
        }
    }

    /// Has a peer check the caller of a local call. If none does, the handler checks it.
    async fn authorize(self: &Arc<Self>, rpc: Rpc, caller: &mut Caller) -> Result<(), EtcdError> {
        let asking = &*caller;
        let verdict = async {
            let first = self.tunnel(rpc, &[]).await?;
            let ask = |tunnel: Arc<Tunnel>| async move {
                match tunnel.authorize(rpc, asking).await {
                    Err(error) if core::may_repeat(rpc, &error) => Err(error),
                    verdict => {
                        Ok(verdict.map_err(|it| core::denial(rpc, it, tunnel.hides_user(asking))))
                    }
                }
            };
            self.with_failover(first, rpc, ask).await.ok()
        };
        // By default, this is below the timeouts of `etcdctl` and `doctor`.
        let limit = 2 * self.relay.api.context().limits.election_timeout;
        match tokio::time::timeout(limit, verdict).await {
            Ok(Some(Ok(user))) => caller.set_authorized_by_peer(user),
            Ok(Some(Err(Some(denial)))) if denial == refusal() => return Err(refuse()),
            Ok(Some(Err(Some(denial)))) => {
                self.relay.api.audit_denial(rpc, caller, &denial);
                return Err(denial);
            }
            _ => {}
        }
        Ok(())
    }

    /// Sends a call through the tunnel that [`route`](Self::route) has chosen, and waits until its response begins.
    pub(crate) async fn call(
        self: &Arc<Self>,
        tunnel: Arc<Tunnel>,
        rpc: Rpc,
        caller: &Caller,
        requests: Requests,
    ) -> Result<Responses, EtcdError> {
        let api = &self.relay.api;
        let single = match &requests {
            Requests::One(request) => Some(request.clone()),
            Requests::Many(_) => None,
        };
        api.check_relayed(rpc, single.as_ref())?;
        CALLS.with_label_values(&["relayed"]).inc();
        let is_awaited = rpc.kind() == CallType::Unary && !rpc.is_open_ended();
        let _open = is_awaited.then(|| api.count_unary_call());
        let sent = async {
            // A stream of requests cannot be sent twice.
            let Some(request) = single else {
                return tunnel.call(rpc, caller, requests).await;
            };
            let send =
                |tunnel: Arc<Tunnel>| tunnel.call(rpc, caller, Requests::One(request.clone()));
            let sent = Box::pin(self.with_failover(tunnel, rpc, send));
            (until(|| caller.deadline, sent).await).unwrap_or(Err(EtcdError::DeadlineExceeded))
        };
        tokio::select! {
            responses = sent => responses?,
            error = api.stream_end(caller.requires_leader), if rpc.is_open_ended() => Err(error),
        }
    }

    /// Tries each further peer once, while the attempts so far cannot have had an effect.
    async fn with_failover<T, F: Future<Output = Result<T, EtcdError>>>(
        self: &Arc<Self>,
        mut tunnel: Arc<Tunnel>,
        rpc: Rpc,
        attempt: impl Fn(Arc<Tunnel>) -> F,
    ) -> Result<T, EtcdError> {
        let mut tried = Vec::new();
        loop {
            tried.push(tunnel.member);
            match attempt(tunnel).await {
                Err(error) if core::may_repeat(rpc, &error) => {}
                outcome => return outcome,
            }
            tunnel = self.tunnel(rpc, &tried).await.ok_or_else(refuse)?;
        }
    }

    /// A tunnel that may carry this call, to a peer that was not tried.
    async fn tunnel(self: &Arc<Self>, rpc: Rpc, tried: &[MemberId]) -> Option<Arc<Tunnel>> {
        let began = Instant::now();
        let mut state = self.state.lock().await;
        let mut peers = self.relay.dialer.peers();
        peers.retain(|it| !tried.contains(it));
        state
            .tunnel
            .take_if(|it| !it.takes_calls() || !peers.contains(&it.member));
        if state.tunnel.is_none() && state.failed_at.is_none_or(|it| it < began) {
            state.tunnel = self.open(peers, Purpose::AnyCall).await;
            state.failed_at = state.tunnel.is_none().then(Instant::now);
        }
        state.tunnel.clone().filter(|it| it.carriage.carries(rpc))
    }

    async fn open(self: &Arc<Self>, peers: Vec<MemberId>, purpose: Purpose) -> Option<Arc<Tunnel>> {
        for peer in peers {
            let (relay, link) = (self.relay.clone(), Arc::downgrade(self));
            // Open streams keep the tunnel after that.
            let release = async move {
                relay.ended.notified().await;
                if let Some(link) = link.upgrade() {
                    link.state.lock().await.tunnel = None;
                }
            };
            match Tunnel::open(&self.relay, peer, &self.client, purpose, release).await {
                Ok(tunnel) => return Some(Arc::new(tunnel)),
                Err(error) => {
                    if let Some(times) = self.relay.logged.due("dial", 1) {
                        tracing::warn!(%peer, %error, times, "cannot relay a client's calls to this peer");
                    }
                }
            }
        }
        None
    }
}
