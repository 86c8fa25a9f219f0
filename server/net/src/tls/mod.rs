//! TLS on every connection that a member takes or makes.
//!
//! | file | holds |
//! |---|---|
//! | `acceptor`, `connector` | the two sides of a handshake |
//! | `credentials` | the files of one end, as they are now |
//! | `verifier` | all that is asked of the other end's certificate, as rustls wants it |
//! | `recheck`, `revocable` | closing open connections whose certificate is no longer trusted |
//! | `metrics` | when the files expire, and which cannot be reloaded |
//! | `key_exchange`, `server_name` | key exchange groups and server names that Go accepts and rustls does not |
//! | `shared_ca` | whether the peer port accepts the certificates of clients |
//! | `attempt` | the log fields of a failed handshake |
//! | `address`, `reverse_names` | whether a member comes from where its certificate says |
//! | `self_signed` | certificates that a member makes for itself |
//!
//! The crate `rusd-x509` parses and verifies certificates.
//!
//! Sessions are never resumed: a resumed one would pass by authorities and revocation lists that have changed.

mod acceptor;
mod address;
mod attempt;
mod connector;
mod credentials;
mod key_exchange;
mod metrics;
mod recheck;
mod reverse_names;
mod revocable;
mod self_signed;
mod server_name;
mod shared_ca;
mod verifier;

pub use acceptor::Acceptor;
pub use connector::Connector;
pub use rusd_x509::{Authorities, Certificate, Revocations, Role};
pub use shared_ca::accepts_clients_as_peers;

pub(crate) use attempt::Attempt;
pub(crate) use rusd_x509::Reason;

use credentials::Credentials;
use rusd_settings::{Listen, Security, Tls, Urls};
use std::sync::Arc;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

/// Why the files that are configured are of no use.
#[derive(Debug, Error)]
#[error("cannot set up {of} TLS: {reason}")]
pub struct TlsError {
    of: &'static str,
    reason: String,
}

impl TlsError {
    fn of(of: &'static str) -> impl Fn(String) -> Self {
        move |reason| Self { of, reason }
    }
}

/// The TLS of a member. A port has no acceptor if none of its URLs asks for one.
#[derive(Debug)]
pub struct Endpoints {
    /// Takes clients.
    pub client: Option<Arc<Acceptor>>,
    /// Takes members.
    pub peer: Option<Arc<Acceptor>>,
    /// Dials members.
    pub connector: Connector,
}

impl Endpoints {
    /// Reads all files, and makes those that are to be made.
    pub fn load(Tls { client, peer }: &Tls, listen: &Listen) -> Result<Self, TlsError> {
        let acceptor = |of, security: &Security, is_needed: bool, alpn| {
            let acceptor = is_needed.then(|| Acceptor::load(of, security, alpn).map(Arc::new));
            acceptor.transpose().map_err(TlsError::of(of))
        };
        let (for_clients, for_peers) = listens_with_tls(listen);
        let endpoints = Self {
            client: acceptor("client", client, for_clients, &["h2", "http/1.1"])?,
            // Members speak HTTP/1.1, and negotiate nothing (PP-02).
            peer: acceptor("peer", peer, for_peers, &[])?,
            connector: Connector::load("peer", peer, &[])?,
        };
        for acceptor in endpoints.client.iter().chain(&endpoints.peer) {
            metrics::watch(acceptor.endpoint, &acceptor.credentials);
        }
        metrics::watch("peer", endpoints.connector.credentials());
        Ok(endpoints)
    }

    /// Reads all given files, and generates none. It fails where [`load`](Self::load) would, and returns the errors of
    /// the other files.
    pub fn check(Tls { client, peer }: &Tls, listen: &Listen) -> Result<Vec<TlsError>, TlsError> {
        let (for_clients, for_peers) = listens_with_tls(listen);
        let mut unused = Vec::new();
        for (of, security, accepts, dials) in [
            ("client", client, for_clients, false),
            ("peer", peer, for_peers, true),
        ] {
            let mut given = security.clone();
            if given.self_signed.take().is_some() {
                given.key_pair = None;
            }
            let accepting = match given.key_pair {
                Some(_) => Acceptor::load(of, &given, &[]).err(),
                None => Credentials::load(&given, None, &[]).err(),
            };
            let dialing = Connector::load(of, &given, &[]).err();
            for (error, is_needed) in [(accepting.map(TlsError::of(of)), accepts), (dialing, dials)]
            {
                match error {
                    Some(error) if is_needed => return Err(error),
                    error => unused.extend(error),
                }
            }
        }
        Ok(unused)
    }
}

/// Whether a listener for clients has TLS, and whether one for peers has.
fn listens_with_tls(listen: &Listen) -> (bool, bool) {
    let has_tls = |urls: &Urls| urls.into_iter().any(|url| url.scheme().is_tls());
    let client_urls = [
        &listen.client_urls,
        &listen.client_http_urls,
        &listen.metrics_urls,
    ];
    (
        client_urls.into_iter().any(has_tls),
        has_tls(&listen.peer_urls),
    )
}
