//! Makes and accepts connections: listeners, TLS, host names and the discovery of peers.
//!
//! Of `server`, it may use `process` and `settings`.
//!
//! In Kubernetes a name appears in the DNS some seconds after its pod has started, and some of its addresses may be
//! dead. So `names` retries a name that does not resolve, and `connect` races all addresses of a name.

#![forbid(unsafe_code)]

pub mod client;
mod connect;
pub mod discovery;
pub mod listen;
mod names;
mod peer;
pub mod reload;
mod reregister;
mod resolv_conf;
pub mod tls;

pub use connect::connect;
pub use names::check_with_names;
pub use names::{Retries, is_unresolved, lookup};
pub use peer::{Certificate, Issuance, Peer, PeerAddress};
pub(crate) use reregister::Reregister;
