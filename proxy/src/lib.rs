//! `rusd gateway` and `rusd grpc-proxy`. The program supplies listeners, TLS and flags.
//!
//! | module | job |
//! |---|---|
//! | [`gateway`] | copies TCP connections to members |
//! | `service`, `methods`, `reply` | route a gRPC call, count it, and send its response |
//! | `cluster` | connects to the members of one cluster, calls them, and leaves silent ones |
//! | `wire` | splits a body into gRPC messages |
//! | `watch` | serves all watchers of a range from one watch, and all watches from shared streams |
//! | `keep_alive` | merges concurrent renewals of a lease |
//! | `namespace`, `ordering` | `--namespace` and `--experimental-serializable-ordering` |
//! | `members` | registers the proxy, lists proxies, and follows the cluster's members |
//! | `probes` | health, and the metrics of a member |
//!
//! The proxy has no identity and no read cache. Each call to the cluster carries the credentials of a caller, or none.

#![forbid(unsafe_code)]

mod cluster;
pub mod gateway;
mod keep_alive;
mod members;
mod methods;
mod metrics;
mod namespace;
mod ordering;
mod probes;
mod reply;
mod service;
mod settings;
mod watch;
mod wire;

pub use reply::Reply;
pub use service::Proxy;
pub use settings::{Dial, Io, Pings, Registration, Settings};
