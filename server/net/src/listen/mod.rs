//! Listeners: our own accept loop, so that TLS, sniffing and limits sit where we can reach them.
//!
//! One port carries gRPC (HTTP/2 with prior knowledge) and HTTP/1.1, told apart by the connection
//! preface (P-01). Requests of content type `application/grpc*` go to the gRPC services, others to
//! the HTTP handlers.

pub mod authority;
mod calls;
pub mod eager;
mod frames;
pub mod gather;
pub mod guests;
pub mod handshakes;
pub mod keepalive;
pub mod memory;
mod placement;
pub mod reserve;
mod sequel;
mod service;
mod window;

pub use calls::{Bursts, own_task};
pub use placement::{Lane, Placement};
pub use sequel::Sequel;
pub use service::{Answer, Body, ConnectionService, boxed, ready};
// Only for the fuzz target.
#[doc(hidden)]
pub use window::WindowIo;

use crate::tls::Stream;
use crate::{Peer, PeerAddress};
use authority::AuthorityIo;
use calls::{Calls, Executor};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use gather::GatheringIo;
use handshakes::Handshakes;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use keepalive::{KeepAlivePolicy, PolicedIo};
use reserve::{Permit, Reserve, Slot};
use rusd_messages::cells::writer::Flag;
use rusd_messages::{MemoryBudget, Seldom};
use service::ForHyper;
use std::fs::Permissions;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::{Semaphore, watch};
use tracing::{debug, warn};

/// How long a client may take to send the head of an HTTP/1 request (V-12).
const HTTP1_HEADER_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long a connection is silent before TCP asks whether its other end is there, and how often it then asks (etcd's).
const TCP_KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Pause after `accept` failed (typically: out of file descriptors), so that the loop does not spin.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The head of an HTTP/1 request.
const HTTP1_HEAD_BYTES_MAX: usize = 64 * 1024;
/// What a client may send on one call before it is read. `window` grants more for a large message that is admitted.
const STREAM_WINDOW_BYTES: u32 = 64 * 1024;
/// What a client may send on one connection before it is read. It has to hold the windows of all calls that wait for
/// room ([`memory`]), and leave some for the others.
///
/// `h2` also derives from it how many small frames may wait to be read (half of it, at up to 256 bytes a frame), and
/// ends a connection that has more. A client that renews or watches by the thousand fills the window of its stream
/// with small frames while the server is busy; this is room for a dozen such streams.
pub const CONNECTION_WINDOW_BYTES: u32 = 128 * 1024 * 1024;
/// The headers of a call: tokens and tracing baggage. etcd takes 16 MiB; this is ample, and bounds what waits.
pub const HEADERS_BYTES_MAX: u32 = 1024 * 1024;
/// Calls that a client has opened and abandoned before they were looked at; with more, `h2` ends the connection. One
/// cancelled context may abandon hundreds at once.
const ABANDONED_CALLS_MAX: usize = 1024;
/// Connections waiting to be accepted; the kernel caps it at `net.core.somaxconn`.
const ACCEPT_BACKLOG: i32 = 4096;

/// Why an address could not be listened on.
#[derive(Debug, Error)]
pub enum ListenError {
    /// Binding failed.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The address, as configured.
        address: String,
        /// What the system said.
        source: io::Error,
    },
}

/// Where to listen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// TCP; port 0 takes a free one.
    Tcp(SocketAddr),
    /// A unix socket.
    Unix(PathBuf),
}

/// `--socket-reuse-port` and `--socket-reuse-address`.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketOptions {
    /// SO_REUSEPORT.
    pub reuse_port: bool,
    /// SO_REUSEADDR also for addresses in use (on Linux: in TIME_WAIT, which is always allowed here).
    pub reuse_address: bool,
    /// For how long what is sent on a connection may stay unread before it is given up. None: for as long as TCP tries,
    /// which is a quarter of an hour, or for ever if the other side is there and does not read.
    pub unread_max: Option<Duration>,
}

/// A bound socket, not yet served.
#[derive(Debug)]
pub enum Listener {
    /// TCP.
    Tcp(TcpListener),
    /// A unix socket and its path, removed when the listener goes.
    Unix(UnixListener, PathBuf),
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self
            && std::fs::symlink_metadata(&path).is_ok_and(|it| it.file_type().is_socket())
        {
            let _already_gone = std::fs::remove_file(path);
        }
    }
}

impl Listener {
    /// Binds an address. Must be called inside a tokio runtime.
    pub fn bind(address: &Address, options: SocketOptions) -> Result<Self, ListenError> {
        let bound = match address {
            Address::Tcp(address) => bind_tcp(*address, options).map(Self::Tcp),
            Address::Unix(path) => bind_unix(path).map(|l| Self::Unix(l, path.clone())),
        };
        bound.map_err(|source| ListenError::Bind {
            address: match address {
                Address::Tcp(address) => address.to_string(),
                Address::Unix(path) => path.display().to_string(),
            },
            source,
        })
    }

    /// The address that it got. None for a Unix socket.
    pub fn tcp_address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr().ok(),
            Self::Unix(..) => None,
        }
    }

    /// Its address or its path, for logs.
    pub fn describe(&self) -> String {
        match self {
            Self::Unix(_, path) => path.display().to_string(),
            Self::Tcp(_) => self
                .tcp_address()
                .map_or_else(String::new, |it| it.to_string()),
        }
    }

    async fn accept(&self) -> io::Result<(Connection, Peer)> {
        let (connection, address) = match self {
            Self::Tcp(listener) => {
                let (stream, remote) = listener.accept().await?;
                tune(&stream);
                // An IPv4 client of a socket for all families is told as what it is.
                let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                (Connection::Tcp(stream), PeerAddress::Tcp(remote))
            }
            Self::Unix(listener, path) => {
                let (stream, _) = listener.accept().await?;
                (Connection::Unix(stream), PeerAddress::Unix(path.clone()))
            }
        };
        let peer = Peer {
            address,
            is_secure: false,
            certificate: None,
            issuance: None,
        };
        Ok((connection, peer))
    }
}

/// Replies leave at once, and a peer that vanished is found out.
fn tune(stream: &TcpStream) {
    let socket = socket2::SockRef::from(stream);
    let keep_alive = socket2::TcpKeepalive::new()
        .with_time(TCP_KEEP_ALIVE)
        .with_interval(TCP_KEEP_ALIVE);
    let tuned = socket
        .set_tcp_nodelay(true)
        .and(socket.set_tcp_keepalive(&keep_alive));
    if let Err(error) = tuned {
        debug!(%error, "failed to set socket options on a connection");
    }
}

/// Otherwise the kernel takes megabytes for a client that does not read, and cgroup v2 charges them to this process. A
/// smaller send buffer would also bound the bytes in flight, and so slow down a distant client.
fn bound_unsent(stream: &TcpStream, bytes: usize) {
    #[cfg(target_os = "linux")]
    if let Err(error) =
        socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes.try_into().unwrap_or(u32::MAX))
    {
        debug!(%error, "failed to bound the unsent bytes of a connection");
    }
    #[cfg(not(target_os = "linux"))]
    let _unbounded = (stream, bytes);
}

/// An unspecified address of either family means all addresses of both, as for every server in Go.
fn bind_tcp(address: SocketAddr, options: SocketOptions) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind_family(address, options);
    }
    let all = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
    match bind_family(all, options) {
        // A machine without IPv6.
        Err(error) if address.is_ipv4() && lacks_ipv6(&error) => bind_family(address, options),
        bound => bound,
    }
}

fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL)
    )
}

fn bind_family(address: SocketAddr, options: SocketOptions) -> io::Result<TcpListener> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, Some(socket2::Protocol::TCP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Whatever the system's default is.
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    // Without it a restarted server could not bind while old connections linger; Go sets it too.
    socket.set_reuse_address(true)?;
    if options.reuse_port {
        socket.set_reuse_port(true)?;
    }
    // Accepted connections inherit it. Other systems have no such option.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(options.unread_max)?;
    socket.bind(&address.into())?;
    socket.listen(ACCEPT_BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    // A socket file that a killed server left behind is in the way; one that somebody serves is not ours.
    if let Ok(metadata) = std::fs::symlink_metadata(path)
        && metadata.file_type().is_socket()
        && std::os::unix::net::UnixStream::connect(path)
            .is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    if let Some(mode) = rusd_process::socket_mode() {
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(listener)
}

enum Connection {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Connection {
    fn boxed(self) -> Box<dyn Stream> {
        match self {
            Self::Tcp(io) => Box::new(io),
            Self::Unix(io) => Box::new(io),
        }
    }
}

/// What listeners share: HTTP/2 settings, limits, and the signal to stop.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// `--max-concurrent-streams`.
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`: how often the server pings.
    pub server_ping_interval: Duration,
    /// `--grpc-keepalive-timeout`.
    pub server_ping_timeout: Duration,
    /// How often clients may ping.
    pub keep_alive: KeepAlivePolicy,
    /// Open connections at most, over all listeners (V-11).
    pub connections: Arc<Semaphore>,
    /// Raised after the stop, it closes the connections that still have open calls.
    pub closes: Arc<Flag>,
    /// The bounds of the buffers of connections and calls.
    pub budget: &'static MemoryBudget,
}

/// Makes the service of a new connection, given who is at its other end.
pub type MakeService = Box<dyn Fn(Arc<Peer>) -> Box<dyn ConnectionService> + Send + Sync>;

/// Accepts until `stop` turns true, then lets open requests finish. `placement` chooses the threads of the connections.
/// Without a reserve, it stops accepting at the limit.
///
/// Resolves once every connection of this listener is closed; the caller bounds how long it waits for that.
pub fn serve(
    placement: Placement,
    reserve: Option<Arc<Reserve>>,
    listener: Listener,
    tls: Option<Arc<Handshakes>>,
    make: MakeService,
    options: ServeOptions,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    // The box keeps the code of connections in this crate, which is optimized for speed.
    accept_all(placement, reserve, listener, tls, make, options, stop).boxed()
}

async fn accept_all(
    placement: Placement,
    reserve: Option<Arc<Reserve>>,
    listener: Listener,
    tls: Option<Arc<Handshakes>>,
    make: MakeService,
    options: ServeOptions,
    mut stop: watch::Receiver<bool>,
) {
    let open = OpenConnections::default();
    let told = Arc::<Seldom>::default();
    let (shared, stopping) = (Arc::new(options.clone()), stop.clone());
    let serving = Arc::new(move |peer: Peer| {
        let peer = Arc::new(peer);
        Serving {
            service: make(peer.clone()),
            peer,
            options: shared.clone(),
            stop: stopping.clone(),
            told: told.clone(),
        }
    });
    loop {
        let accepted = tokio::select! {
            biased;
            () = stopped(&mut stop) => None,
            accepted = accept(&listener, &options, reserve.as_ref()) => accepted,
        };
        let Some((connection, peer, slot)) = accepted else {
            break;
        };
        if let (Some(_), Connection::Tcp(stream)) = (&reserve, &connection) {
            bound_unsent(stream, options.budget.clients.socket_unsent);
        }
        let (guard, serving, tls) = (open.clone(), serving.clone(), tls.clone());
        let (permit, holder) = match slot {
            Slot::Regular(permit, holder) => (permit, holder),
            // It stays on this runtime, where an eviction closes it at once.
            Slot::Over(overflow) => {
                // Over the limit, a page waits like any other client.
                let opening = Box::pin(handshake(tls, connection, peer, false));
                let served = overflow.serve(opening, move |io, peer| serving(peer).run(io).boxed());
                tokio::spawn(served.map(move |_| drop(guard)));
                continue;
            }
        };
        let place = placement.choose();
        let connection = match place.adopt(connection) {
            Ok(connection) => connection,
            Err(error) => {
                pause_after(error).await;
                continue;
            }
        };
        place.shared().spawn(async move {
            let _open = (permit, guard);
            // In a box, or every connection would have room for a handshake all its life.
            let opened = Box::pin(admit(tls, connection, peer, holder)).await;
            if let Some((io, peer)) = opened {
                place.run(serving(peer).run(io).boxed()).await;
            }
        });
    }
    drop(listener);
    open.closed().await;
}

/// Serves a connection that no listener has accepted.
pub fn serve_one(
    io: Box<dyn Stream>,
    peer: Arc<Peer>,
    service: Box<dyn ConnectionService>,
    options: Arc<ServeOptions>,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    let told = Arc::default();
    let serving = Serving {
        peer,
        service,
        options,
        stop,
        told,
    };
    serving.run(io).boxed()
}

/// The next connection. None if the limit's semaphore is closed.
async fn accept(
    listener: &Listener,
    options: &ServeOptions,
    reserve: Option<&Arc<Reserve>>,
) -> Option<(Connection, Peer, Slot)> {
    let next = next_connection(listener);
    let ((connection, peer), slot) = match reserve {
        Some(reserve) => (next.await, reserve.slot().await?),
        None => {
            let held = options.connections.clone().acquire_owned().await.ok()?;
            (next.await, Slot::Regular(Permit::new(held, false), None))
        }
    };
    Some((connection, peer, slot))
}

/// The next connection, for a caller that does not speak HTTP.
pub async fn accept_plain(listener: &Listener) -> Box<dyn Stream> {
    next_connection(listener).await.0.boxed()
}

async fn next_connection(listener: &Listener) -> (Connection, Peer) {
    loop {
        match listener.accept().await {
            Ok(accepted) => break accepted,
            Err(error) => pause_after(error).await,
        }
    }
}

async fn pause_after(error: io::Error) {
    warn!(%error, "cannot accept a connection");
    tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
}

/// Completes TLS, and waits while `holder` holds clients.
async fn admit(
    tls: Option<Arc<Handshakes>>,
    connection: Connection,
    peer: Peer,
    holder: Option<Arc<Reserve>>,
) -> Option<(Box<dyn Stream>, Peer)> {
    let (io, peer) = handshake(tls, connection, peer, holder.is_some()).await?;
    match holder {
        Some(reserve) => Some((reserve.hold(io).await?, peer)),
        None => Some((io, peer)),
    }
}

/// Completes TLS, if the listener has it. None if the connection is rejected.
async fn handshake(
    tls: Option<Arc<Handshakes>>,
    connection: Connection,
    mut peer: Peer,
    is_held: bool,
) -> Option<(Box<dyn Stream>, Peer)> {
    let io = match tls {
        Some(tls) => tls.admit(connection.boxed(), &mut peer, is_held).await?,
        None => connection.boxed(),
    };
    Some((io, peer))
}

fn connection_builder(options: &ServeOptions, executor: Executor) -> auto::Builder<Executor> {
    let mut builder = auto::Builder::new(executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP1_HEADER_TIMEOUT)
        // Otherwise each piece of a response is copied into a buffer that never shrinks.
        .writev(true)
        .max_buf_size(HTTP1_HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        // A gRPC response has no Date. The service adds it to others.
        .auto_date_header(false)
        .max_concurrent_streams(options.max_concurrent_streams)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(options.budget.clients.call_buffer)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_pending_accept_reset_streams(ABANDONED_CALLS_MAX)
        .keep_alive_interval(options.server_ping_interval)
        .keep_alive_timeout(options.server_ping_timeout);
    builder
}

/// One connection, and how it is served.
struct Serving {
    peer: Arc<Peer>,
    service: Box<dyn ConnectionService>,
    options: Arc<ServeOptions>,
    stop: watch::Receiver<bool>,
    /// Why connections were closed.
    told: Arc<Seldom>,
}

impl Serving {
    async fn run(mut self, io: Box<dyn Stream>) {
        let mut calls = Calls::new();
        let executor = match self.service.has_short_calls() {
            true => calls.executor(),
            false => Executor::default(),
        };
        let io = PolicedIo::new(AuthorityIo::new(io), self.options.keep_alive.clone());
        let io = TokioIo::new(WindowIo::new(GatheringIo::for_calls(io, executor.clone())));
        let stalled = self.service.stalled();
        let sequel = self.service.sequel();
        let builder = connection_builder(&self.options, executor);
        let connection = builder.serve_connection_with_upgrades(io, ForHyper(self.service));
        tokio::pin!(connection);
        let mut speaks_http = true;
        let serving = async {
            calls.drive(connection.as_mut()).await?;
            speaks_http = false;
            sequel.run().await;
            Ok(())
        };
        let served = tokio::select! {
            biased;
            reason = stalled => {
                if let Some(times) = self.told.due(reason, 1) {
                    warn!(remote = %self.peer.address, times, "closed a connection: {reason}");
                }
                return;
            }
            () = stopped(&mut self.stop) => {
                if !speaks_http {
                    return;
                }
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    served = calls.drive(connection) => served,
                    () = self.options.closes.raised() => return,
                }
            }
            served = serving => served,
        };
        if let Err(error) = served {
            debug!(remote = %self.peer.address, %error, "connection closed");
        }
    }
}

/// Resolves when the server stops (or whoever would say so is gone).
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _sender_gone = stop.wait_for(|stop| *stop).await.is_err();
}

/// Counts open connections by the clones of one sender.
#[derive(Clone)]
struct OpenConnections(Arc<watch::Sender<()>>);

impl Default for OpenConnections {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(())))
    }
}

impl OpenConnections {
    /// Resolves when every other clone is gone.
    async fn closed(self) {
        let mut receiver = self.0.subscribe();
        drop(self);
        while receiver.changed().await.is_ok() {}
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    /// Which loopback addresses a listener takes connections at.
    async fn reachable(listen: &str) -> (bool, bool) {
        let address = Address::Tcp(listen.parse().unwrap());
        let listener = Listener::bind(&address, SocketOptions::default()).unwrap();
        let Listener::Tcp(bound) = &listener else {
            panic!("not TCP");
        };
        let port = bound.local_addr().unwrap().port();
        let v4 = TcpStream::connect(("127.0.0.1", port)).await.is_ok();
        let v6 = TcpStream::connect(("::1", port)).await.is_ok();
        (v4, v6)
    }

    #[tokio::test]
    async fn p_01_an_unspecified_address_is_all_families() {
        let has_v6 = std::net::TcpListener::bind("[::1]:0").is_ok();
        assert_eq!(reachable("0.0.0.0:0").await, (true, has_v6));
        assert_eq!(reachable("127.0.0.1:0").await, (true, false));
        if has_v6 {
            assert_eq!(reachable("[::]:0").await, (true, true));
            assert_eq!(reachable("[::1]:0").await, (false, true));
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_connection_whose_other_side_does_not_read_is_given_up() {
        let address = Address::Tcp("127.0.0.1:0".parse().unwrap());
        let options = SocketOptions {
            unread_max: Some(Duration::from_millis(300)),
            ..SocketOptions::default()
        };
        let listener = Listener::bind(&address, options).unwrap();
        let _client = TcpStream::connect(listener.describe()).await.unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        let Connection::Tcp(mut stream) = connection else {
            panic!("not TCP");
        };
        let written = async { while stream.write_all(&[0; 1 << 16]).await.is_ok() {} };
        let ended = tokio::time::timeout(Duration::from_secs(60), written).await;
        assert!(ended.is_ok(), "it goes on waiting");
    }

    #[tokio::test]
    async fn an_accepted_connection_has_keep_alive_and_a_plain_address() {
        let address = Address::Tcp("0.0.0.0:0".parse().unwrap());
        let listener = Listener::bind(&address, SocketOptions::default()).unwrap();
        let Listener::Tcp(bound) = &listener else {
            panic!("not TCP");
        };
        let port = bound.local_addr().unwrap().port();
        let _client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (connection, peer) = listener.accept().await.unwrap();
        let Connection::Tcp(stream) = connection else {
            panic!("not TCP");
        };
        let socket = socket2::SockRef::from(&stream);
        assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), TCP_KEEP_ALIVE);
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), TCP_KEEP_ALIVE);
        assert!(peer.address.to_string().starts_with("127.0.0.1:"));
    }

    #[tokio::test]
    async fn only_a_socket_that_nobody_serves_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        // A connection to it fails, but is not refused.
        let other = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
        assert!(bind_unix(&path).is_err());
        drop(other);
        let listener = Listener::Unix(bind_unix(&path).unwrap(), path.clone());
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "").unwrap();
        drop(listener);
        assert!(bind_unix(&path).is_err() && path.is_file());
    }
}
