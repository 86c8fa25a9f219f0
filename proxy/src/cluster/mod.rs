//! Sends calls to the reachable members of one cluster, round-robin.

mod call;
mod census;
mod failover;
mod identify;
mod liveness;
mod member;

pub(crate) use call::Request;
pub use call::{Call, Caller, too_large};
pub use member::DIAL_TIMEOUT;

use crate::{Dial, Settings, wire};
use census::Choice;
use http::uri::Authority;
use member::{Connection, Dialer, Member};
use parking_lot::{Mutex, RwLock};
use rusd_proto::EtcdError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tonic::Status;

/// The pause before something is tried again that no member could do.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long one member may take to answer a call that another could answer.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// etcd's client knows by this text that nothing was sent, and retries even a write.
const NO_CONNECTION: &str = "there is no connection available";
const LOST: &str = "the proxy lost its connection to a member";

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The attempts of one call. Each member gets at most one.
struct Round {
    first: usize,
    /// A bit for each member.
    tried: AtomicU64,
    failure: Mutex<Option<Status>>,
}

impl Round {
    fn new(first: usize) -> Self {
        Self {
            first,
            tried: AtomicU64::new(0),
            failure: Mutex::new(None),
        }
    }

    /// The first failure says more than a later timeout.
    fn note(&self, error: Status) {
        self.failure.lock().get_or_insert(error);
    }

    /// The members that are left, each with its bit.
    fn untried<'a>(&self, all: &'a [Arc<Member>]) -> impl Iterator<Item = (u64, &'a Arc<Member>)> {
        let tried = self.tried.load(Ordering::Relaxed);
        let indexes = (self.first..self.first + all.len()).map(|turn| turn % all.len());
        let members = indexes.map(|index| (1_u64 << (index % 64), &all[index]));
        members.filter(move |(bit, _)| tried & bit == 0)
    }
}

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
                dialed: Default::default(),
                census: Default::default(),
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
    pub(crate) fn set_endpoints(&self, urls: &[String]) {
        let mut members = self.members.write();
        self.dialer.count(|it| it.set_endpoints(urls));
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

    fn turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// A connection to the next member that has one. Members without a leader come last.
    fn connection(&self, round: &Round) -> Option<Arc<Connection>> {
        let members = self.members.read();
        let has_leader = |(_, it): &(_, &Arc<Member>)| !it.is_leaderless.load(Ordering::Relaxed);
        let preferred = round.untried(&members).filter(has_leader);
        let (bit, connection) = preferred
            .chain(round.untried(&members))
            .find_map(|(bit, member)| Some((bit, member.connection()?)))?;
        round.tried.fetch_or(bit, Ordering::Relaxed);
        Some(connection)
    }

    /// After a failure, it does not wait for members that are known to be unreachable.
    async fn await_connection(&self, round: &Round) -> Option<Arc<Connection>> {
        loop {
            let news = self.dialer.dialed.notified();
            let connection = self.connection(round);
            let is_patient = round.failure.lock().is_none();
            let is_awaited = |(_, it): (_, &Arc<Member>)| is_patient || !it.is_unreachable();
            if connection.is_some()
                || self.tie().is_some()
                || !round.untried(&self.members.read()).any(is_awaited)
            {
                return connection;
            }
            let _dial_again = tokio::time::timeout(RETRY_PAUSE, news).await;
        }
    }

    /// The error of all calls, while no cluster has more endpoints than each other one.
    fn tie(&self) -> Option<Status> {
        let census = self.dialer.census.borrow();
        (census.choice() == Choice::Tie).then(|| Status::unavailable(census.to_string()))
    }

    /// The error of a round that no member has answered. The refusal of a learner counts only if all are learners.
    fn failure(&self, round: &Round) -> Status {
        let failure = self.tie().or_else(|| round.failure.lock().clone());
        failure.unwrap_or_else(|| match round.untried(&self.members.read()).next() {
            Some(_) => Status::unavailable(NO_CONNECTION),
            None => wire::status(EtcdError::LearnerUnsupported),
        })
    }

    /// Sends the request to the next member of the round. None if no member is left that can be reached.
    async fn attempt(&self, round: &Round, request: &Request) -> Option<Result<Call, Status>> {
        let mut connection = self.connection(round);
        if connection.is_none() {
            let connected = tokio::time::timeout(DIAL_TIMEOUT, self.await_connection(round));
            connection = Box::pin(connected).await.unwrap_or_default();
        }
        Some(Call::start(connection?, request, self.receive_bytes_max).await)
    }
}

pub async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let timed_out = |_| Err(wire::status(EtcdError::Timeout));
    tokio::time::timeout(timeout, work)
        .await
        .unwrap_or_else(timed_out)
}

pub(crate) fn is_of_learner(error: &Status) -> bool {
    wire::is(error, EtcdError::LearnerUnsupported)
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
