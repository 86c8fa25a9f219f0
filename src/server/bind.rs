//! Binds the addresses of the listen URLs.

use super::ServeError;
use super::limits::{connection_limit, peer_connection_limit};
use rusd_messages::MemoryBudget;
use rusd_net::listen::handshakes::Handshakes;
use rusd_net::listen::keepalive::KeepAlivePolicy;
use rusd_net::listen::{Address, ListenError, Listener, ServeOptions, SocketOptions};
use rusd_net::tls::{Acceptor, Endpoints};
use rusd_rpc::http::Origins;
use rusd_settings::{Allowed, BindAddress, EtcdUrl, Listen, Urls};
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tracing::info;

/// The end of the line that tools wait for.
const INSECURE: &str = "serving client traffic insecurely; this is strongly discouraged!";
/// How long another member may leave unread what it is sent, as in etcd. It dials again if it is there.
const PEER_UNREAD_MAX: Duration = Duration::from_secs(5);
/// gRPC's own default for how often clients may ping.
pub(super) const KEEPALIVE_MIN_TIME: Duration = Duration::from_secs(5 * 60);
/// gRPC's own defaults for the server's pings.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A listener, with the URLs it was configured by: two if it serves both TLS and plain text (P-03).
pub(super) struct Bound {
    pub(super) urls: Urls,
    pub(super) socket: Listener,
    pub(super) tls: Option<Arc<Handshakes>>,
}

impl Bound {
    fn new(urls: Vec<EtcdUrl>, socket: Listener, tls: Option<Arc<Handshakes>>) -> Self {
        let port = socket.tcp_address().map(|it| it.port());
        let urls: Vec<_> = urls.iter().map(|url| url.or_port(port)).collect();
        Self {
            urls: urls.into(),
            socket,
            tls,
        }
    }
}

pub(super) fn announce(urls: &Urls, traffic: &str) {
    for url in urls {
        match url.scheme().is_tls() {
            true => info!(traffic, address = %url, "serving client traffic securely"),
            false => info!(traffic, address = %url, "{INSECURE}"),
        }
    }
}

/// Listeners that are bound and not served yet.
pub(super) struct Listeners {
    pub(super) client: Vec<Bound>,
    pub(super) client_http: Vec<Bound>,
    pub(super) metrics: Vec<Bound>,
    pub(super) peer: Vec<Bound>,
}

impl Listeners {
    /// The URLs for clients, and those for HTTP only, with the ports that they got.
    pub(super) fn client_urls(&self) -> [Urls; 2] {
        [&self.client, &self.client_http].map(|listeners| {
            let urls = listeners.iter().flat_map(|it| it.urls.iter().cloned());
            Urls::from(urls.collect::<Vec<_>>())
        })
    }
}

/// Binds every address before anything is started, so that a port that is taken changes nothing.
pub(super) fn bind_all(
    listen: Listen,
    tls: &Endpoints,
    budget: &'static MemoryBudget,
) -> Result<(Listeners, ServeOptions, Arc<Origins>), ServeError> {
    let Listen {
        has_console: _,
        readyz_peer_links: _,
        client_urls,
        client_http_urls,
        peer_urls,
        metrics_urls,
        reuse_port,
        reuse_address,
        cors,
        host_whitelist,
        gateway: _,
        max_concurrent_streams,
        keepalive_min_time,
        keepalive,
    } = listen;
    let connections = Arc::new(Semaphore::new(connection_limit(budget)?));
    let clients = SocketOptions {
        reuse_port,
        reuse_address,
        unread_max: None,
    };
    let peers = SocketOptions {
        unread_max: Some(PEER_UNREAD_MAX),
        ..clients
    };
    let clients_max = connections.available_permits();
    let bind = |flag, urls| bind_each(flag, urls, clients, &tls.client, clients_max);
    let listeners = Listeners {
        client: bind("--listen-client-urls", &client_urls)?,
        client_http: bind("--listen-client-http-urls", &client_http_urls)?,
        metrics: bind("--listen-metrics-urls", &metrics_urls)?,
        peer: bind_each(
            "--listen-peer-urls",
            &peer_urls,
            peers,
            &tls.peer,
            peer_connection_limit(),
        )?,
    };
    let options = ServeOptions {
        max_concurrent_streams,
        server_ping_interval: keepalive.map_or(KEEPALIVE_INTERVAL, |k| k.interval),
        server_ping_timeout: keepalive.map_or(KEEPALIVE_TIMEOUT, |k| k.timeout),
        keep_alive: KeepAlivePolicy {
            min_interval: keepalive_min_time.unwrap_or(KEEPALIVE_MIN_TIME),
        },
        connections,
        closes: Default::default(),
        budget,
    };
    let origins = Origins {
        hosts: names(host_whitelist),
        cors: names(cors),
    };
    Ok((listeners, options, Arc::new(origins)))
}

/// Binds each address in the URLs of a flag once.
fn bind_each(
    flag: &str,
    urls: &Urls,
    sockets: SocketOptions,
    acceptor: &Option<Arc<Acceptor>>,
    connections_max: usize,
) -> Result<Vec<Bound>, ServeError> {
    let (mut secure, plain): (Vec<_>, Vec<_>) =
        urls.iter().cloned().partition(|url| url.scheme().is_tls());
    let handshakes = |takes_plain_text| {
        let acceptor = acceptor.clone()?;
        Some(Arc::new(Handshakes::new(
            acceptor,
            takes_plain_text,
            connections_max,
        )))
    };
    let mut bound = Vec::new();
    for url in plain {
        let is_twin = |other: &mut EtcdUrl| {
            url.port() != Some(0) && other.bind_address() == url.bind_address()
        };
        let twin = secure.extract_if(.., is_twin).next();
        let socket = bind(flag, &url, sockets)?;
        let tls = twin.as_ref().and_then(|_| handshakes(true));
        bound.push(Bound::new(
            twin.into_iter().chain([url]).collect(),
            socket,
            tls,
        ));
    }
    for url in secure {
        let tls = handshakes(false).ok_or_else(|| ServeError::Url {
            url: url.to_string(),
            reason: "there is no certificate".to_owned(),
        })?;
        let socket = bind(flag, &url, sockets)?;
        bound.push(Bound::new(vec![url], socket, Some(tls)));
    }
    Ok(bound)
}

fn names(allowed: Allowed) -> Option<Vec<String>> {
    match allowed {
        Allowed::All => None,
        Allowed::Only(names) => Some(names),
    }
}

fn bind(flag: &str, url: &EtcdUrl, options: SocketOptions) -> Result<Listener, ServeError> {
    let address = url.bind_address().map_err(|reason| ServeError::Url {
        url: url.to_string(),
        reason,
    })?;
    let address = match address {
        BindAddress::Localhost(port) => Address::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        BindAddress::Ip(ip, port) => Address::Tcp(SocketAddr::from((ip, port))),
        BindAddress::Unix(path) => Address::Unix(path),
    };
    Listener::bind(&address, options).map_err(|ListenError::Bind { source, .. }| {
        let remedy = match source.kind() {
            ErrorKind::AddrInUse => "stop the server that uses the address, or change",
            ErrorKind::AddrNotAvailable => "give an address of this machine in",
            _ => "check",
        };
        ServeError::Url {
            url: url.to_string(),
            reason: format!("{source}; {remedy} {flag}"),
        }
    })
}
