//! What the auth actor receives, and what it publishes.

use crate::Reply;
use rusd_proto::EtcdError;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// bcrypt reads this many bytes of a password.
const PASSWORD_BYTES_MAX: usize = 72;

/// Asks for a token. The sender makes sure first that this member has applied every acknowledged write.
#[derive(Debug)]
pub struct Login {
    /// The connection that it came on.
    pub source: Source,
    /// The client's address, for the log.
    pub remote: String,
    /// The name of the user.
    pub user: String,
    /// The password that the client presents.
    pub password: Password,
    /// How long the login may wait for consensus. The wait for bcrypt does not count.
    pub timeout_ms: u64,
    /// Gets the token.
    pub reply: Reply<Result<String, EtcdError>>,
}

/// Asks for a hash with a new salt.
#[derive(Debug)]
pub struct HashPassword {
    /// The connection that it came on.
    pub source: Source,
    /// The new password.
    pub password: Password,
    /// Gets the hash in base64, as log entries have it.
    pub reply: Reply<Result<String, EtcdError>>,
}

/// A signed token was rejected. Another member may have signed it with a key that is not loaded here yet.
#[derive(Debug)]
pub struct ReloadKeys {
    /// Answered when the keys that are in the files now are published.
    pub reply: Reply<()>,
}

/// The published key for signed tokens. Requests use it without sending a message.
pub trait TokenVerifier: fmt::Debug + Send + Sync {
    /// None unless the token is valid now.
    fn verify(&self, token: &[u8]) -> Option<SignedLogin>;
}

/// The login that a signed token stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedLogin {
    /// The name of the user.
    pub user: Arc<str>,
    /// The auth revision when the token was issued.
    pub revision: u64,
    /// The fingerprint of the password that was verified. Tokens of etcd and of other issuers have none.
    pub password: Option<[u8; 16]>,
}

/// Where a password comes from.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// None on a unix socket.
    pub address: Option<IpAddr>,
    /// Differs between connections that are open.
    pub connection: u64,
}

/// The clients that count as one when passwords are queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host(Option<IpAddr>);

impl Source {
    /// With IPv6 a host is free to choose the lower half of its address.
    pub fn host(self) -> Host {
        Host(self.address.map(|address| match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        }))
    }
}

/// The part of a password that bcrypt reads. `Debug` does not show it.
#[derive(Clone)]
pub struct Password {
    bytes: Vec<u8>,
    is_truncated: bool,
}

impl Password {
    /// Keeps the first 72 bytes.
    pub fn new(text: &str) -> Self {
        Self {
            bytes: text.bytes().take(PASSWORD_BYTES_MAX).collect(),
            is_truncated: text.len() > PASSWORD_BYTES_MAX,
        }
    }

    /// The bytes that were kept.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// A password that is too long can log in, as in etcd, but cannot be set.
    pub fn check_length(&self) -> Result<(), EtcdError> {
        match self.is_truncated {
            true => Err(EtcdError::PasswordTooLong),
            false => Ok(()),
        }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Password").finish_non_exhaustive()
    }
}
