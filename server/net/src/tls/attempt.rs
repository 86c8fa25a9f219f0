//! What is known about one handshake while it runs. It outlives a failed handshake, for the log.

use rusd_x509::Certificate;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// See the module. Nothing in it is verified.
#[derive(Debug, Default)]
pub(crate) struct Attempt {
    server_name: OnceLock<String>,
    hidden_server_name: OnceLock<String>,
    hosts: OnceLock<Hosts>,
    is_browser: AtomicBool,
    /// Whether the member holds its clients, because it does not serve yet.
    is_held: bool,
}

/// The alternative names in the client's certificate.
#[derive(Debug)]
pub(crate) struct Hosts {
    pub(crate) dns_names: Vec<String>,
    pub(crate) ip_addresses: Vec<String>,
}

impl Attempt {
    pub(crate) fn new(is_held: bool) -> Self {
        Self {
            is_held,
            ..Self::default()
        }
    }

    pub(super) fn note_browser(&self) {
        self.is_browser.store(true, Relaxed);
    }

    /// A member that holds its clients recognizes a request for the console only in HTTP/1. Other clients keep HTTP/2
    /// even if they offer both, because a proxy may later send gRPC calls on the same connection.
    pub(super) fn prefers_http1(&self) -> bool {
        self.is_held && self.is_browser.load(Relaxed)
    }

    /// The name that the client asks for, which may be empty. None until the ClientHello has arrived.
    pub(crate) fn server_name(&self) -> Option<&str> {
        let name = self.hidden_server_name.get().or(self.server_name.get());
        name.map(String::as_str)
    }

    pub(super) fn note_server_name(&self, name: &str) {
        self.server_name.get_or_init(|| name.to_owned());
    }

    /// Whether the server name is hidden from rustls: see `server_name.rs`.
    pub(super) fn hides_server_name(&self) -> bool {
        self.hidden_server_name.get().is_some()
    }

    pub(super) fn hide_server_name(&self, name: &[u8]) {
        self.hidden_server_name
            .get_or_init(|| String::from_utf8_lossy(name).into_owned());
    }

    /// None until the client has sent a certificate.
    pub(crate) fn hosts(&self) -> Option<&Hosts> {
        self.hosts.get()
    }

    pub(super) fn note_certificate(&self, certificate: &Certificate<'_>) {
        let (names, addresses) = certificate.hosts();
        self.hosts.get_or_init(|| Hosts {
            dns_names: names.into_iter().map(str::to_owned).collect(),
            ip_addresses: addresses.iter().map(ToString::to_string).collect(),
        });
    }
}
