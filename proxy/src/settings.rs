//! What the program gives a proxy.

use futures_util::future::BoxFuture;
use rusd_messages::MemoryBudget;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Io for S {}

/// Connects to a URL. The caller bounds the time.
pub type Dial = Arc<dyn Fn(&str) -> BoxFuture<'static, io::Result<Box<dyn Io>>> + Send + Sync>;

/// The settings of the gRPC proxy.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The client URLs of members.
    pub endpoints: Vec<String>,
    /// How often the endpoints are replaced by the cluster's member list.
    pub auto_sync: Option<Duration>,
    /// How connections to members are checked.
    pub pings: Option<Pings>,
    /// The prefix of all keys.
    pub namespace: Option<String>,
    /// Whether the names of locks and elections get that prefix. With etcd's proxy they do not.
    pub prefixes_locks: bool,
    /// The proxy's name in member lists.
    pub name: String,
    /// The proxy's URL in member lists. With None, clients get the cluster's list.
    pub advertised: Option<String>,
    /// Where proxies find each other.
    pub registration: Option<Registration>,
    /// The largest request.
    pub send_bytes_max: usize,
    /// The largest response. With None, responses are forwarded without being buffered.
    pub receive_bytes_max: Option<usize>,
    /// Whether a serializable read must be as new as all earlier responses.
    pub orders_reads: bool,
    /// Whether each call is logged.
    pub logs_calls: bool,
    /// Its pools and queues follow from this.
    pub budget: &'static MemoryBudget,
}

/// HTTP/2 pings to members.
#[derive(Clone, Copy, Debug)]
pub struct Pings {
    /// The time between two pings.
    pub interval: Duration,
    /// A connection is closed if a ping takes longer.
    pub timeout: Duration,
    /// Whether a connection without calls is pinged too.
    pub while_idle: bool,
}

/// The keys under which proxies register.
#[derive(Clone, Debug)]
pub struct Registration {
    /// A proxy's key is this, a slash and its URL.
    pub prefix: String,
    /// The TTL of the key's lease.
    pub ttl_seconds: u32,
}
