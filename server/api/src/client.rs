//! The client key: who a request is attributed to, for scheduling, usage and rate limits.
//!
//! A client is a user, else the name in a verified certificate, else an address. Within a client, requests are told
//! apart by their connection. The key grants nothing: permissions are checked in [`auth`](super::auth).

use super::{Api, Caller, Peer, PeerAddress};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// A client by name. It borrows from the request, so it costs no allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Client<'a> {
    /// An authenticated user.
    User(&'a str),
    /// The common name of a verified client certificate.
    Certificate(&'a str),
    /// The remote address of a TCP connection, without the port.
    Address(IpAddr),
    /// All anonymous clients of one unix socket.
    Socket(&'a Path),
    /// The members of this cluster.
    Member,
}

/// A client as a number. It is valid only in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientId(pub u64);

/// A connection as a number. It can be reused once the connection and all its calls have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// The client and the connection of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClientKey {
    /// The first level of turns.
    pub client: ClientId,
    /// The second level.
    pub connection: ConnectionId,
}

/// Seeded at random, so that no client can choose a name with the ID of another.
static NAMES: LazyLock<RandomState> = LazyLock::new(RandomState::new);

impl<'a> Client<'a> {
    /// The client of a caller. `user` is the authenticated user, if any. An empty name counts as none.
    pub fn of(caller: &'a Caller, user: Option<&'a str>) -> Self {
        let peer = &*caller.peer;
        match (user, &peer.certificate, &peer.address) {
            (Some(user), ..) if !user.is_empty() => Self::User(user),
            (_, Some(verified), _) if !verified.common_name.is_empty() => {
                Self::Certificate(&verified.common_name)
            }
            (.., PeerAddress::Tcp(address)) => Self::Address(address.ip()),
            (.., PeerAddress::Unix(path)) => Self::Socket(path),
            (.., PeerAddress::Member) => Self::Member,
        }
    }

    /// An IPv4 address is its own ID. Every other client is hashed to an ID with the top bit set.
    pub fn id(self) -> ClientId {
        ClientId(match self {
            Self::Address(IpAddr::V4(address)) => address.to_bits().into(),
            other => NAMES.hash_one(other) | (1 << 63),
        })
    }

    /// What identifies the client: `user`, `certificate`, `address`, `socket` or `member`.
    pub fn kind(self) -> &'static str {
        match self {
            Self::User(_) => "user",
            Self::Certificate(_) => "certificate",
            Self::Address(_) => "address",
            Self::Socket(_) => "socket",
            Self::Member => "member",
        }
    }
}

impl fmt::Display for Client<'_> {
    /// The name without its kind. It is a client's text, and is not escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) | Self::Certificate(name) => f.write_str(name),
            Self::Address(address) => address.fmt(f),
            Self::Socket(path) => path.display().fmt(f),
            Self::Member => f.write_str("member"),
        }
    }
}

impl ConnectionId {
    /// The connection of a caller. All its calls share one `Peer`, whose address in memory names it.
    pub fn of(caller: &Caller) -> Self {
        Self::of_peer(&caller.peer)
    }

    pub(crate) fn of_peer(peer: &Arc<Peer>) -> Self {
        Self(Arc::as_ptr(peer) as u64)
    }
}

impl ClientKey {
    /// The key of a caller. `user` is as for [`Client::of`].
    pub fn of(caller: &Caller, user: Option<&str>) -> Self {
        Self {
            client: Client::of(caller, user).id(),
            connection: ConnectionId::of(caller),
        }
    }
}

impl Api {
    /// The user for [`Client::of`], where the request has not been authorized yet. A caller without a token needs no
    /// look-up unless it has a certificate.
    pub(crate) fn client_user(&self, caller: &Caller) -> Option<Arc<str>> {
        caller
            .has_credentials()
            .then(|| self.context.user_of(caller))?
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::Certificate;

    fn caller(address: &str, certificate: Option<&str>) -> Caller {
        Caller::new(Arc::new(Peer {
            address: PeerAddress::Tcp(address.parse().unwrap()),
            is_secure: certificate.is_some(),
            certificate: certificate.map(|name| Certificate {
                common_name: name.to_owned(),
            }),
            issuance: None,
        }))
    }

    #[test]
    fn a_client_is_its_user_else_its_certificate_else_its_address() {
        let named = |caller: &Caller, user| {
            let client = Client::of(caller, user);
            format!("{} {client}", client.kind())
        };
        let certified = caller("192.0.2.1:1", Some("apiserver"));
        assert_eq!(named(&certified, Some("root")), "user root");
        assert_eq!(named(&certified, Some("")), "certificate apiserver");
        let nameless = caller("192.0.2.1:1", Some(""));
        assert_eq!(named(&nameless, None), "address 192.0.2.1");
        assert_ne!(Client::User("a").id(), Client::Certificate("a").id());
    }

    #[test]
    fn connections_of_one_host_are_one_client() {
        for host in ["192.0.2.1", "[2001:db8::1]"] {
            let callers = [1, 2].map(|port| caller(&format!("{host}:{port}"), None));
            let [first, second] = callers.each_ref().map(|caller| ClientKey::of(caller, None));
            assert_eq!(first.client, second.client);
            assert_ne!(first.connection, second.connection);
            assert_eq!(first, ClientKey::of(&callers[0].clone(), None));
        }
    }
}
