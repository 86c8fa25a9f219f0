//! Sends calls to the reachable members, round-robin.

mod call;
mod failover;
mod member;

pub use call::{Call, Caller};
pub use member::DIAL_TIMEOUT;

use crate::{Dial, Settings, wire};
use bytes::Bytes;
use http::HeaderMap;
use http::uri::{Authority, PathAndQuery};
use member::{Connection, Dialer, Member};
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tonic::Status;

/// The pause before something is tried again that no member could do.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long one member may take to answer a call that another could answer.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// etcd's client knows by this text that nothing was sent, and retries even a write.
const NO_CONNECTION: &str = "there is no connection available";
const NO_RESPONSE: &str = "the member ended the call without a response";

pub struct Cluster {
    members: RwLock<Vec<Arc<Member>>>,
    turn: AtomicUsize,
    dialer: Arc<Dialer>,
    receive_bytes_max: usize,
}

impl Cluster {
    pub fn new(settings: &Settings, dial: Dial) -> Self {
        let cluster = Self {
            members: RwLock::default(),
            turn: AtomicUsize::new(0),
            dialer: Arc::new(Dialer {
                dial,
                pings: settings.pings,
                connected: Default::default(),
            }),
            receive_bytes_max: settings.receive_bytes_max.unwrap_or(i32::MAX as usize),
        };
        cluster.set_endpoints(&settings.endpoints);
        cluster
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.members
            .read()
            .iter()
            .map(|it| it.url.clone())
            .collect()
    }

    /// Open calls to a removed endpoint continue.
    pub fn set_endpoints(&self, urls: &[String]) {
        let mut members = self.members.write();
        let member = |url: &String| {
            let known = members.iter().find(|it| it.url == *url).cloned();
            known.unwrap_or_else(|| Arc::new(Member::new(url.clone(), self.dialer.clone())))
        };
        *members = urls.iter().map(member).collect();
    }

    /// One turn for each member, starting with the next one.
    pub fn turns(&self) -> std::ops::Range<usize> {
        let first = self.turn();
        first..first + self.members.read().len()
    }

    pub fn turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// A connection to the member whose turn it is, or to the next that has one.
    fn connection(&self, turn: usize) -> Option<Arc<Connection>> {
        let members = self.members.read();
        (turn..turn + members.len()).find_map(|turn| members[turn % members.len()].connection())
    }

    async fn await_connection(&self, turn: usize) -> Result<Arc<Connection>, Status> {
        let connected = async {
            loop {
                let news = self.dialer.connected.notified();
                if let Some(connection) = self.connection(turn) {
                    return connection;
                }
                let _dial_again = tokio::time::timeout(RETRY_PAUSE, news).await;
            }
        };
        tokio::time::timeout(DIAL_TIMEOUT, connected)
            .await
            .map_err(|_| Status::unavailable(NO_CONNECTION))
    }

    /// Starts a call, to which nothing has been sent yet.
    pub async fn open(
        &self,
        turn: usize,
        path: PathAndQuery,
        headers: HeaderMap,
    ) -> Result<Call, Status> {
        let connection = match self.connection(turn) {
            Some(connection) => connection,
            None => Box::pin(self.await_connection(turn)).await?,
        };
        let stream = connection
            .open(path, headers)
            .ok_or_else(|| Status::unavailable(NO_CONNECTION))?;
        Ok(Call::new(connection, stream, self.receive_bytes_max))
    }

    /// Sends one request and waits for the first response.
    pub async fn start(
        &self,
        turn: usize,
        path: PathAndQuery,
        headers: HeaderMap,
        request: Bytes,
    ) -> Result<(Option<Bytes>, Call), Status> {
        let mut call = self.open(turn, path, headers).await?;
        call.send(request, true);
        Ok((call.message().await?, call))
    }

    /// Sends one request and returns its only response.
    pub async fn exchange(
        &self,
        turn: usize,
        path: PathAndQuery,
        headers: HeaderMap,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        let (response, mut call) = self.start(turn, path, headers, request).await?;
        // A call that is dropped before its trailers counts as cancelled at the member.
        call.chunk().await?;
        response.ok_or_else(|| Status::unavailable(NO_RESPONSE))
    }
}

pub async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let timed_out = |_| Err(wire::status(rusd_proto::EtcdError::Timeout));
    tokio::time::timeout(timeout, work)
        .await
        .unwrap_or_else(timed_out)
}

pub fn has_tls(url: &str) -> bool {
    url.starts_with("https:") || url.starts_with("unixs:")
}

pub fn authority(url: &str) -> Authority {
    let parsed = url
        .split_once("://")
        .and_then(|(_, rest)| rest.parse().ok());
    parsed.unwrap_or_else(|| Authority::from_static("localhost"))
}
