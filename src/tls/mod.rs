//! TLS on every connection that a member takes or makes.
//!
//! | file | holds |
//! |---|---|
//! | `acceptor`, `connector` | the two sides of a handshake |
//! | `credentials` | the files of one end, as they are at each handshake |
//! | `verifier` | all that is asked of the other end's certificate, as rustls wants it |
//! | `authorities`, `revocations`, `certificate` | who vouches for it, who takes that back, and what it says |
//! | `path`, `name_constraints`, `policies` | the path to a trusted CA, and the constraints of its issuers |
//! | `key_exchange`, `server_name` | key exchange groups and server names that Go accepts and rustls does not |
//! | `attempt`, `reason` | the log fields of a failed handshake |
//! | `address`, `reverse_names` | whether a member comes from where its certificate says |
//! | `self_signed` | certificates that a member makes for itself |
//!
//! Sessions are never resumed: a resumed one would pass by authorities and revocation lists that have changed.

mod acceptor;
mod address;
mod attempt;
mod authorities;
mod certificate;
mod connector;
mod credentials;
mod key_exchange;
mod name_constraints;
mod path;
mod policies;
mod reason;
mod reverse_names;
mod revocations;
mod self_signed;
mod server_name;
mod verifier;

pub use acceptor::Acceptor;
pub use authorities::Authorities;
pub use certificate::{Certificate, Role};
pub use connector::Connector;
pub use revocations::Revocations;

pub(crate) use attempt::Attempt;
pub(crate) use reason::Reason;

use crate::config::{Listen, Security, Tls, Urls};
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
        let acceptor = |of, security: &Security, urls: &[&Urls], alpn| {
            let is_needed = urls
                .iter()
                .copied()
                .flatten()
                .any(|url| url.scheme().is_tls());
            let acceptor = is_needed.then(|| Acceptor::load(of, security, alpn).map(Arc::new));
            acceptor.transpose().map_err(TlsError::of(of))
        };
        let client_urls = [
            &listen.client_urls,
            &listen.client_http_urls,
            &listen.metrics_urls,
        ];
        Ok(Self {
            client: acceptor("client", client, &client_urls, &["h2", "http/1.1"])?,
            // Members speak HTTP/1.1, and negotiate nothing (PP-02).
            peer: acceptor("peer", peer, &[&listen.peer_urls], &[])?,
            connector: Connector::load("peer", peer, &[])?,
        })
    }
}
