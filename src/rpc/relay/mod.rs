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
pub(crate) use tunnel::{Dial, Requests, Tunnel};

use crate::api::relaying::{AnyRpc, Subject};
use crate::api::timeouts::until;
use crate::api::{Api, Caller, Peer, Rpc, refusal};
use crate::listen::memory::Share;
use prometheus::IntCounterVec;
use rusd_messages::metrics::counters;
use rusd_messages::{MemberId, Seldom};
use rusd_proto::{Code, EtcdError};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Instant;
use tokio::sync::{Mutex, Notify, Semaphore};

/// The error of a call whose tunnel broke after it was sent. Its outcome is unknown.
const LOST: EtcdError = EtcdError::TimeoutConnectionLost;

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
pub(crate) struct Relay {
    api: Arc<Api>,
    dialer: Arc<dyn Dial>,
    /// A tunnel counts as a client connection.
    connections: Arc<Semaphore>,
    /// The highest revision in a relayed response, or 0.
    returned: AtomicI64,
    ended: Notify,
    /// At most one for each client connection.
    detours: std::sync::Mutex<Vec<Weak<Link>>>,
    /// For the large responses that handlers collect. Together they may take as much as one connection.
    detour_memory: Arc<Share>,
    logged: Seldom,
}

impl Relay {
    /// Must be called inside a tokio runtime.
    pub(crate) fn start(
        api: Arc<Api>,
        dialer: Arc<dyn Dial>,
        connections: Arc<Semaphore>,
        detour_memory: Arc<Share>,
    ) -> Arc<Self> {
        let relay = Arc::new(Self {
            api,
            dialer,
            connections,
            returned: AtomicI64::new(0),
            ended: Notify::new(),
            detours: Default::default(),
            detour_memory,
            logged: Seldom::default(),
        });
        relay.api.set_detour(Arc::<Self>::downgrade(&relay));
        let running = relay.clone();
        tokio::spawn(async move {
            loop {
                running.api.relay_through_next_fault().await;
                running.ended.notify_waiters();
            }
        });
        relay
    }

    /// The link of a new client connection.
    pub(crate) fn link(self: &Arc<Self>, client: Arc<Peer>) -> Arc<Link> {
        Arc::new(Link {
            relay: self.clone(),
            client,
            state: Mutex::default(),
        })
    }

    /// The revision that a member needs in order to answer a call that arrives now.
    fn floor(&self) -> i64 {
        self.returned
            .load(Ordering::Acquire)
            .max(self.api.revision())
    }

    /// Call it before a client can see the revision.
    fn raise_floor(&self, revision: i64) {
        self.returned.fetch_max(revision, Ordering::AcqRel);
    }
}

/// Relays the calls of one client connection.
pub(crate) struct Link {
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
    /// Whether a call has to go through [`route`](Self::route). A relayed stream outlasts the fault, so it can return
    /// a revision just before a healthy member applies it.
    pub(crate) fn is_needed(&self) -> bool {
        let Relay { api, returned, .. } = &*self.relay;
        let returned = returned.load(Ordering::Acquire);
        api.is_relaying() || returned > 0 && returned > api.revision()
    }

    /// The tunnel for a call. None if this member answers it, for `caller` as it is afterwards.
    pub(crate) async fn route(
        self: &Arc<Self>,
        rpc: AnyRpc,
        caller: &mut Caller,
    ) -> Result<Option<Arc<Tunnel>>, EtcdError> {
        let (api, floor) = (&self.relay.api, self.relay.floor());
        if rpc.subject() == Subject::Probe || api.serves_revision(floor).await {
            return Ok(None);
        }
        if rpc.subject() == Subject::Member {
            return self.authorize(rpc, caller).await.map(|()| None);
        }
        match self.tunnel(rpc, &[]).await {
            None if !api.may_answer_alone(rpc, floor) => Err(refuse()),
            tunnel => Ok(tunnel),
        }
    }

    /// Has a peer check the caller of a local call. If none does, the handler checks it.
    async fn authorize(
        self: &Arc<Self>,
        rpc: AnyRpc,
        caller: &mut Caller,
    ) -> Result<(), EtcdError> {
        let asking = &*caller;
        let verdict = async {
            let first = self.tunnel(rpc, &[]).await?;
            let ask = |tunnel: Arc<Tunnel>| async move { tunnel.authorize(rpc, asking).await };
            Some(self.with_failover(first, rpc, ask).await)
        };
        // By default, this is below the timeouts of `etcdctl` and `doctor`.
        let limit = 2 * self.relay.api.context().limits.election_timeout;
        let verdict = tokio::time::timeout(limit, verdict).await;
        let denials = [
            Code::Unauthenticated,
            Code::PermissionDenied,
            Code::InvalidArgument,
        ];
        match verdict {
            Ok(Some(Ok(user))) => caller.set_authorized_by_peer(user),
            Ok(Some(Err(denial))) if denials.contains(&denial.code()) => {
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
        rpc: AnyRpc,
        caller: &Caller,
        requests: Requests,
    ) -> Result<Responses, EtcdError> {
        let single = match &requests {
            Requests::One(request) => Some(request.clone()),
            Requests::Many(_) => None,
        };
        self.relay.api.check_relayed(rpc, single.as_ref())?;
        CALLS.with_label_values(&["relayed"]).inc();
        // A stream of requests cannot be sent twice.
        let Some(request) = single else {
            return tunnel.call(rpc, caller, requests).await;
        };
        let send = |tunnel: Arc<Tunnel>| tunnel.call(rpc, caller, Requests::One(request.clone()));
        let sent = until(
            || caller.deadline,
            Box::pin(self.with_failover(tunnel, rpc, send)),
        )
        .await;
        sent.unwrap_or(Err(EtcdError::DeadlineExceeded))
    }

    /// Tries each further peer once, while the attempts so far cannot have had an effect.
    async fn with_failover<T, F: Future<Output = Result<T, EtcdError>>>(
        self: &Arc<Self>,
        mut tunnel: Arc<Tunnel>,
        rpc: AnyRpc,
        attempt: impl Fn(Arc<Tunnel>) -> F,
    ) -> Result<T, EtcdError> {
        let only_reads = rpc == AnyRpc::Etcd(Rpc::Range) || rpc.subject() == Subject::Member;
        let mut tried = Vec::new();
        loop {
            tried.push(tunnel.member);
            match attempt(tunnel).await {
                Err(error) if error == refusal() || error == LOST && only_reads => {}
                outcome => return outcome,
            }
            tunnel = self.tunnel(rpc, &tried).await.ok_or_else(refuse)?;
        }
    }

    /// A tunnel that may carry this call, to a peer that was not tried.
    async fn tunnel(self: &Arc<Self>, rpc: AnyRpc, tried: &[MemberId]) -> Option<Arc<Tunnel>> {
        let began = Instant::now();
        let mut state = self.state.lock().await;
        let mut peers = self.relay.dialer.peers();
        peers.retain(|it| !tried.contains(it));
        state
            .tunnel
            .take_if(|it| !it.takes_calls() || !peers.contains(&it.member));
        if state.tunnel.is_none() && state.failed_at.is_none_or(|it| it < began) {
            state.tunnel = self.open(peers).await;
            state.failed_at = state.tunnel.is_none().then(Instant::now);
        }
        let needs_tls = rpc.has_password() && self.client.is_secure;
        state.tunnel.clone().filter(|it| it.is_secure || !needs_tls)
    }

    async fn open(self: &Arc<Self>, peers: Vec<MemberId>) -> Option<Arc<Tunnel>> {
        for peer in peers {
            let (relay, link) = (self.relay.clone(), Arc::downgrade(self));
            // Open streams keep the tunnel after that.
            let release = async move {
                relay.ended.notified().await;
                if let Some(link) = link.upgrade() {
                    link.state.lock().await.tunnel = None;
                }
            };
            match Tunnel::open(&self.relay, peer, &self.client, release).await {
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
