//! Host names, outgoing TCP connections, and the remote end of a connection.
//!
//! In Kubernetes a name appears in the DNS some seconds after its pod has started, and some of its addresses may be
//! dead. So `names` retries a name that does not resolve, and `connect` races all addresses of a name.

mod connect;
mod names;
mod peer;
mod reregister;

pub(crate) use connect::connect;
pub use names::check_with_names;
pub(crate) use names::{Retries, is_unresolved, lookup};
pub use peer::{Certificate, Peer, PeerAddress};
pub(crate) use reregister::Reregister;
