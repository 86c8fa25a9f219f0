//! The HTTP/2 connections to one member.
//!
//! Each thread dials its own, so that a forwarded call wakes no other thread.

use super::{BoxError, RETRY_PAUSE, Request};
use crate::{Dial, Io, Pings};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Ping, PingPong, SendStream};
use http::uri::{Authority, Parts, Scheme};
use http::{Method, Uri};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tracing::{debug, info, warn};

pub const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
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
    failed_at: Option<Instant>,
}

/// Its lane and each of its calls hold a reference.
pub struct Connection {
    sender: SendRequest<Bytes>,
    scheme: Scheme,
    authority: Authority,
    calls_max: usize,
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
            && lane.failed_at.is_none_or(|at| at.elapsed() >= RETRY_PAUSE)
        {
            lane.is_dialing = true;
            tokio::spawn(self.clone().connect(index));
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
        let dialed = dialed.unwrap_or_else(|elapsed| Err(elapsed.into()));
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
        lane.failed_at = dialed.is_err().then(Instant::now);
        lane.connections.extend(dialed);
        self.dialer.dialed.notify_waiters();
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
            is_closed: AtomicBool::new(false),
            is_heard: AtomicBool::new(false),
            driver: tokio::spawn(drive(driver, pinger, self.dialer.pings, connection.clone()))
                .abort_handle(),
        }))
    }
}

async fn drive(
    driver: Driver,
    mut pinger: PingPong,
    pings: Option<Pings>,
    connection: Weak<Connection>,
) {
    let silence = async {
        let Some(pings) = pings else {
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
        () = silence => warn!("closed a connection to an endpoint that did not answer a ping"),
    }
    if let Some(connection) = connection.upgrade() {
        connection.retire();
    }
}
