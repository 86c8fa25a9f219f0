//! Who knows the other members, where `--initial-cluster` does not name them.

use super::model::KeepAlive;
use super::tls::Security;
use super::url::EtcdUrl;
use std::fmt;
use std::time::Duration;

/// Who is asked by a member without data.
#[derive(Clone, Debug, PartialEq)]
pub enum Discovery {
    /// The DNS (`--discovery-srv`).
    Srv(SrvRecords),
    /// An etcd that runs already (`--discovery-endpoints`).
    Service(DiscoveryService),
}

/// The SRV records that name the members.
#[derive(Clone, Debug, PartialEq)]
pub struct SrvRecords {
    /// The domain that has them.
    pub domain: String,
    /// What tells this cluster from others in the domain; may be empty.
    pub service_name: String,
}

/// An etcd, or a rusd, in which the members of a new cluster register.
#[derive(Clone, Debug, PartialEq)]
pub struct DiscoveryService {
    /// Where it is; at least one.
    pub endpoints: Vec<EtcdUrl>,
    /// Tells this cluster from others that register there.
    pub token: String,
    /// How long a connection may take to be made.
    pub dial_timeout: Duration,
    /// How long an answer may take.
    pub request_timeout: Duration,
    /// This member's own pings; none: it sends none.
    pub keepalive: Option<KeepAlive>,
    /// As whom to register; none: as nobody.
    pub user: Option<User>,
    /// For the endpoints that want TLS.
    pub security: Box<Security>,
}

/// A user that this member logs in as.
#[derive(Clone, PartialEq)]
pub struct User {
    /// Its name.
    pub name: String,
    /// What it proves that with.
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}
