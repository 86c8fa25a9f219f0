//! The remote end of a connection.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

/// One for each connection, shared by all calls on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Where the client connects from.
    pub address: PeerAddress,
    /// Whether it speaks TLS.
    pub is_secure: bool,
    /// What the client proved with TLS; None unless certificates stand for users (`--client-cert-auth`).
    pub certificate: Option<Certificate>,
    /// Of the certificate that this member has verified, whether or not certificates stand for users.
    pub issuance: Option<Issuance>,
}

/// Where a client connects from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAddress {
    /// The remote end of a TCP connection.
    Tcp(SocketAddr),
    /// The unix socket it came to: the remote end has no name.
    Unix(PathBuf),
    /// None at all: a member of this cluster asks.
    Member,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => path.display().fmt(f),
            Self::Member => f.write_str("a member of the cluster"),
        }
    }
}

/// A verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The common name of its subject, which is a user's name where certificates stand for users.
    pub common_name: String,
}

/// Who has issued a client certificate, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuance {
    /// The issuer's name, with the start of its key identifier.
    pub issuer: String,
    /// The end of the certificate's validity, in seconds since 1970.
    pub not_after: i64,
}
