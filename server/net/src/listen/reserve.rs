//! Keeps probes and metrics reachable at the limit of client connections.
//!
//! A listener with a reserve never stops accepting, because a probe would queue behind the clients in the backlog. A
//! connection over the limit is served only if it is a probe. Any other gets no response until the limit has room, so
//! that a client with several endpoints uses the others. When the reserve is full, its oldest connection is closed.
//!
//! A member that does not serve yet holds its clients. They wait within the limit, as they would in the backlog,
//! because a client whose connection is closed backs off for longer each time.

use super::guests::{Guest, Guests};
use crate::tls::Stream;
use futures_util::future::BoxFuture;
use prometheus::{IntCounter, IntGauge};
use rusd_messages::Seldom;
use rusd_messages::metrics::{counter, gauge};
use rusd_process::{MemoryUse, Work};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use tracing::warn;

/// Enough of a request line to recognize a probe.
const PEEKED_BYTES: usize = 16;
/// Nobody reads a held connection, so its close goes unseen. A dial of gRPC lasts at most 144 s by default.
const HOLD_MAX: Duration = Duration::from_secs(150);

static OPEN: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_client_connections",
        "Open connections that count against the limit of client connections.",
    )
});
static LIMIT: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_client_connections_limit",
        "The client connections that the open files and the memory limit allow.",
    )
});
static REACHED: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "rusd_client_connection_limit_reached_total",
        "Connections that arrived while the limit of client connections was reached.",
    )
});

/// Whether a request target is that of a probe or of the metrics.
pub fn is_probe(target: &[u8]) -> bool {
    let paths = ["/livez", "/readyz", "/health", "/metrics"];
    paths.iter().any(|path| target.starts_with(path.as_bytes()))
}

/// Which connections are probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probes {
    /// All that send anything: the listener serves nothing else.
    All,
    /// Those that begin with a probe in HTTP/1.
    ByRequest,
}

/// The connections that a group of listeners may have over the limit.
#[derive(Debug)]
pub struct Reserve {
    clients: Arc<Semaphore>,
    /// Further clients, which are accepted only while memory is ample.
    extra: Arc<Semaphore>,
    clients_max: usize,
    probes: Probes,
    /// Also counts the connections that were evicted and are not closed yet.
    sockets: Arc<Semaphore>,
    waiting: Arc<Guests>,
    /// Apart from `waiting`, so that only a probe can evict a probe.
    probing: Arc<Guests>,
    logged: Seldom,
    /// While it is true, only probes and the console's pages are served.
    is_held: watch::Sender<bool>,
}

/// What an open connection counts against.
pub(super) enum Slot {
    /// The limit of its listener. While clients are held, the connection must pass [`Reserve::hold`].
    Regular(Permit, Option<Arc<Reserve>>),
    /// The reserve.
    Over(Overflow),
}

/// One connection within a limit.
pub(super) struct Permit {
    _held: OwnedSemaphorePermit,
    is_client: bool,
}

impl Permit {
    pub(super) fn new(held: OwnedSemaphorePermit, is_client: bool) -> Self {
        OPEN.add(is_client.into());
        Self {
            _held: held,
            is_client,
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        OPEN.sub(self.is_client.into());
    }
}

impl Reserve {
    /// Half of `connections` wait, and half are probes. Nothing of `clients` and `extra` may be taken yet.
    pub fn new(
        [clients, extra]: [Arc<Semaphore>; 2],
        connections: usize,
        probes: Probes,
    ) -> Arc<Self> {
        let clients_max = clients.available_permits() + extra.available_permits();
        LIMIT.set(i64::try_from(clients_max).unwrap_or(i64::MAX));
        LazyLock::force(&OPEN);
        LazyLock::force(&REACHED);
        Arc::new(Self {
            clients,
            extra,
            clients_max,
            probes,
            sockets: Arc::new(Semaphore::new(connections)),
            waiting: Guests::new(connections / 2),
            probing: Guests::new(connections / 2),
            logged: Seldom::default(),
            is_held: watch::Sender::new(false),
        })
    }

    /// Has all connections but probes wait, or lets them in.
    pub fn hold_clients(&self, is_held: bool) {
        self.is_held.send_replace(is_held);
    }

    /// The slot of a new connection. It waits only for an evicted connection to close.
    pub(super) async fn slot(self: &Arc<Self>) -> Option<Slot> {
        let within = |permit| {
            let holder = self.is_held.borrow().then(|| self.clone());
            Slot::Regular(Permit::new(permit, true), holder)
        };
        if let Ok(held) = self.clients.clone().try_acquire_owned() {
            return Some(within(held));
        }
        if let Ok(held) = self.extra.clone().try_acquire_owned()
            && MemoryUse::now().allows(Work::ExtraConnection)
        {
            return Some(within(held));
        }
        REACHED.inc();
        if let Some(times) = self.logged.due("limit", 1) {
            warn!(
                open = OPEN.get(),
                limit = self.clients_max,
                times,
                "reached the limit of client connections; new clients wait or are disconnected: close idle \
                 connections, or raise the open file limit and the memory limit"
            );
        }
        Some(Slot::Over(Overflow {
            guest: self.waiting.enter(),
            socket: self.sockets.clone().acquire_owned().await.ok()?,
            reserve: self.clone(),
        }))
    }

    /// Returns a probe at once, and another stream when clients are no longer held. The flag marks a probe.
    async fn sort(&self, io: Box<dyn Stream>) -> Option<(Box<dyn Stream>, bool)> {
        let mut io = BufReader::with_capacity(PEEKED_BYTES, io);
        let first = io.fill_buf().await.ok().filter(|it| !it.is_empty())?;
        let is_probe =
            self.probes == Probes::All || first.strip_prefix(b"GET ").is_some_and(is_probe);
        // A member that waits answers the console's pages with the reason, and closes that connection.
        if !is_probe && !first.starts_with(b"GET /ui") {
            self.is_held.subscribe().wait_for(|it| !it).await.ok()?;
        }
        Some((Box::new(io), is_probe))
    }

    /// Returns a stream that arrived while clients were held, when it may be served.
    pub(super) async fn hold(&self, io: Box<dyn Stream>) -> Option<Box<dyn Stream>> {
        Some(timeout(HOLD_MAX, self.sort(io)).await.ok()??.0)
    }
}

/// A connection over the limit.
pub(super) struct Overflow {
    reserve: Arc<Reserve>,
    guest: Guest,
    socket: OwnedSemaphorePermit,
}

impl Overflow {
    /// Serves the stream that `opening` yields, once it is known as a probe or the limit has room.
    pub(super) async fn serve<P>(
        self,
        opening: impl Future<Output = Option<(Box<dyn Stream>, P)>>,
        serve: impl FnOnce(Box<dyn Stream>, P) -> BoxFuture<'static, ()>,
    ) -> Option<()> {
        let Self {
            reserve,
            guest,
            socket,
        } = self;
        let admission = async {
            let (io, peer) = opening.await?;
            let (io, is_probe) = reserve.sort(io).await?;
            if is_probe {
                return Some((io, peer, None));
            }
            let held = reserve.clients.clone().acquire_owned().await.ok()?;
            Some((io, peer, Some(Permit::new(held, true))))
        };
        let (io, peer, permit) = tokio::select! {
            biased;
            admitted = admission => admitted?,
            () = guest.leaves() => return None,
        };
        drop(guest);
        let served = serve(io, peer);
        if permit.is_some() {
            drop(socket);
            served.await;
        } else {
            let probe = reserve.probing.enter();
            tokio::select! {
                biased;
                () = served => {}
                () = probe.leaves() => {}
            }
        }
        Some(())
    }
}
