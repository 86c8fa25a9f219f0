//! The HTTP/2 connections to one member.
//!
//! Each thread dials its own, so that a forwarded call wakes no other thread. A connection takes calls only while it
//! belongs to the cluster that the census has chosen.

use super::census::{Census, Choice};
use super::{ATTEMPT_TIMEOUT, BoxError, RETRY_PAUSE, Request, identify};
use crate::{Dial, Io, Pings};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::uri::{Authority, Parts, Scheme};
use http::{Method, Uri};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tracing::{debug, info, warn};

pub const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before an endpoint is dialed again that has answered, but not as a member of the chosen cluster.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);
/// How long a connection waits for the first dials of the other endpoints.
const DECISION_TIMEOUT: Duration = DIAL_TIMEOUT.saturating_add(ATTEMPT_TIMEOUT);
/// Threads beyond this number share connections.
const LANES: usize = 64;
/// What a member may send on one call before the proxy reads it.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// Calls on one connection. Its window has room for all of them, so an unread call blocks no other.
const CALLS_MAX: usize = 2000;
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX as u32;
/// A member disconnects a client that pings too often. gRPC has the same minimum.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

type Driver = h2::client::Connection<Box<dyn Io>>;

pub struct Dialer {
    pub dial: Dial,
    pub pings: Option<Pings>,
    /// Notified when a dial has ended.
    pub dialed: Notify,
    pub(super) census: watch::Sender<Census>,
}

impl Dialer {
    /// Changes the census. Only a real change wakes the connections, because failed dials are frequent.
    pub(super) fn count(&self, change: impl FnOnce(&mut Census)) {
        self.census.send_if_modified(|census| {
            let before = census.clone();
            change(census);
            *census != before
        });
    }
}

pub struct Member {
    pub url: String,
    dialer: Arc<Dialer>,
    lanes: [Mutex<Lane>; LANES],
    is_unreachable: AtomicBool,
    /// Set while its probes find that it has no leader.
    pub is_leaderless: AtomicBool,
}

#[derive(Default)]
struct Lane {
    connections: Vec<Arc<Connection>>,
    is_dialing: bool,
    paused_until: Option<Instant>,
}

/// Its lane and each of its calls hold a reference.
pub struct Connection {
    sender: SendRequest<Bytes>,
    scheme: Scheme,
    authority: Authority,
    calls_max: usize,
    /// Set when it is admitted. None if the endpoint has not named its cluster.
    cluster_id: OnceLock<Option<u64>>,
    is_closed: AtomicBool,
    pub is_heard: AtomicBool,
    driver: AbortHandle,
}

impl Connection {
    /// None if the connection takes no more calls.
    pub fn open(&self, call: &Request) -> Option<(ResponseFuture, SendStream<Bytes>)> {
        let mut uri = Parts::default();
        uri.scheme = Some(self.scheme.clone());
        uri.authority = Some(self.authority.clone());
        uri.path_and_query = Some(call.path.clone());
        let mut request = http::Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_parts(uri).ok()?;
        *request.headers_mut() = call.headers.clone();
        let opened = self.sender.clone().send_request(request, false);
        opened.inspect_err(|_| self.retire()).ok()
    }

    /// Keeps new calls away.
    pub fn retire(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    fn has_room(self: &Arc<Self>) -> bool {
        !self.is_closed.load(Ordering::Relaxed) && Arc::strong_count(self) <= self.calls_max
    }
}

impl Member {
    pub fn new(url: String, dialer: Arc<Dialer>) -> Self {
        Self {
            url,
            dialer,
            lanes: std::array::from_fn(|_| Mutex::default()),
            is_unreachable: AtomicBool::new(false),
            is_leaderless: AtomicBool::new(false),
        }
    }

    /// A connection that has room for a call. If there is none, one is dialed in the background.
    pub fn connection(self: &Arc<Self>) -> Option<Arc<Connection>> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static LANE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % LANES);
        let index = LANE.with(|it| *it);
        let mut lane = self.lanes[index].lock();
        lane.connections
            .retain(|it| !it.is_closed.load(Ordering::Relaxed) || Arc::strong_count(it) > 1);
        let found = lane.connections.iter().find(|it| it.has_room()).cloned();
        if found.is_none()
            && !lane.is_dialing
            && lane.paused_until.is_none_or(|at| at <= Instant::now())
        {
            lane.is_dialing = true;
            self.dialer.count(|it| it.dialing(&self.url));
            rusd_messages::spawn(self.clone().connect(index));
        }
        found
    }

    fn find(&self, mut is_wanted: impl FnMut(&Arc<Connection>) -> bool) -> Option<Arc<Connection>> {
        let mut lanes = self.lanes.iter().map(Mutex::lock);
        lanes.find_map(|lane| lane.connections.iter().find(|it| is_wanted(it)).cloned())
    }

    /// As [`connection`](Self::connection), but that of another thread will do.
    pub(crate) fn any_connection(self: &Arc<Self>) -> Option<Arc<Connection>> {
        self.find(Connection::has_room)
            .or_else(|| self.connection())
    }

    pub(crate) fn has_calls(&self) -> bool {
        self.find(|it| Arc::strong_count(it) > 1).is_some()
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.is_unreachable.load(Ordering::Relaxed)
    }

    /// Whether the member has sent a response since the last call of this.
    pub(crate) fn take_heard(&self) -> bool {
        let mut is_heard = false;
        self.find(|it| {
            is_heard |= it.is_heard.swap(false, Ordering::Relaxed);
            false
        });
        is_heard
    }

    /// Fails all open calls. The member gets new ones once it has answered on a new connection.
    pub fn abandon(&self) {
        warn!(
            endpoint = self.url,
            "closed the connections to a silent endpoint"
        );
        self.is_unreachable.store(true, Ordering::Relaxed);
        self.is_leaderless.store(false, Ordering::Relaxed);
        for lane in &self.lanes {
            lane.lock()
                .connections
                .drain(..)
                .for_each(|it| it.driver.abort());
        }
    }

    async fn connect(self: Arc<Self>, lane: usize) {
        let dialed = tokio::time::timeout(DIAL_TIMEOUT, self.handshake()).await;
        let (dialed, pause) = match dialed.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(connection) => (self.admit(connection).await, REJECTED_PAUSE),
            Err(error) => {
                self.vote(None);
                (Err(error), RETRY_PAUSE)
            }
        };
        let was_unreachable = self.is_unreachable.swap(dialed.is_err(), Ordering::Relaxed);
        match (&dialed, was_unreachable) {
            (Err(error), false) => {
                warn!(endpoint = self.url, %error, "cannot connect to an endpoint")
            }
            (Ok(_), true) => info!(endpoint = self.url, "connected to an endpoint again"),
            _ => {}
        }
        let mut lane = self.lanes[lane].lock();
        lane.is_dialing = false;
        lane.paused_until = dialed.is_err().then(|| Instant::now() + pause);
        lane.connections.extend(dialed);
        self.dialer.dialed.notify_waiters();
    }

    fn vote(&self, cluster_id: Option<u64>) {
        let mut disagreement = None;
        self.dialer.count(|census| {
            disagreement = census
                .dialed(&self.url, cluster_id)
                .then(|| census.to_string());
        });
        if let Some(disagreement) = disagreement {
            warn!("{disagreement}");
        }
    }

    /// Returns the connection if it belongs to the chosen cluster. It is closed when that is no longer so.
    async fn admit(&self, connection: Arc<Connection>) -> Result<Arc<Connection>, BoxError> {
        let named = identify::cluster_id(&connection).await;
        let id = named.as_ref().ok().copied();
        self.vote(id);
        let mut census = self.dialer.census.subscribe();
        let is_decided = |it: &Census| id.is_none() || it.choice() != Choice::Undecided;
        let decided = tokio::time::timeout(DECISION_TIMEOUT, census.wait_for(is_decided));
        if decided
            .await
            .is_ok_and(|it| it.is_ok_and(|census| census.admits(id)))
        {
            connection.cluster_id.get_or_init(|| id);
            // Its driver checks it against each later change, and against one that has just been made.
            self.dialer.census.send_modify(|_| ());
            return Ok(connection);
        }
        connection.driver.abort();
        Err(match named {
            Ok(id) => format!("it is in the cluster {id:x}, which the proxy does not serve").into(),
            Err(error) => format!("it does not name its cluster: {}", error.message()).into(),
        })
    }

    async fn handshake(&self) -> Result<Arc<Connection>, BoxError> {
        let (sender, mut driver) = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_reset_streams(CALLS_MAX)
            // Responses to calls that clients have cancelled would count towards this limit.
            .max_local_error_reset_streams(None)
            .enable_push(false)
            .handshake((self.dialer.dial)(&self.url).await?)
            .await?;
        let mut pinger = driver.ping_pong().ok_or("cannot ping")?;
        // A member listens before it serves.
        tokio::select! {
            biased;
            ended = &mut driver => return Err(ended.map_or_else(Into::into, |()| "connection closed".into())),
            pong = pinger.ping(Ping::opaque()) => pong?,
        };
        Ok(Arc::new_cyclic(|connection| Connection {
            calls_max: sender.current_max_send_streams().clamp(1, CALLS_MAX),
            sender,
            scheme: if super::has_tls(&self.url) {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            },
            authority: super::authority(&self.url),
            cluster_id: OnceLock::new(),
            is_closed: AtomicBool::new(false),
            is_heard: AtomicBool::new(false),
            driver: rusd_messages::spawn(drive(
                driver,
                pinger,
                self.dialer.clone(),
                connection.clone(),
            ))
            .abort_handle(),
        }))
    }
}

async fn drive(
    driver: Driver,
    mut pinger: PingPong,
    dialer: Arc<Dialer>,
    connection: Weak<Connection>,
) {
    let mut census = dialer.census.subscribe();
    let excluded = census.wait_for(|census| {
        let id = connection
            .upgrade()
            .and_then(|it| it.cluster_id.get().copied());
        id.is_some_and(|id| census.excludes(id))
    });
    let silence = async {
        let Some(pings) = dialer.pings else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep(pings.interval.max(PING_INTERVAL_MIN)).await;
            let is_idle = |it: Arc<Connection>| {
                Arc::strong_count(&it) <= 2 && !it.is_closed.load(Ordering::Relaxed)
            };
            if (pings.while_idle || !connection.upgrade().is_some_and(is_idle))
                && tokio::time::timeout(pings.timeout, pinger.ping(Ping::opaque()))
                    .await
                    .is_err()
            {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        ended = driver => debug!(?ended, "a connection to an endpoint closed"),
        _ = excluded => debug!("closed a connection to a cluster that is no longer served"),
        () = silence => warn!("closed a connection to an endpoint that did not answer a ping"),
    }
    if let Some(connection) = connection.upgrade() {
        connection.retire();
    }
}
