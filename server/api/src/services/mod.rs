//! The handlers of the gRPC services. Users and roles are in [`auth`](super::auth).

mod backup;
pub mod cluster;
mod downgrade;
pub mod health;
pub mod insight;
mod keys_only;
pub mod kv;
pub mod lease;
pub(crate) mod list;
pub mod maintenance;
pub(super) mod membership;
pub mod range_stream;
pub mod recipes;
pub mod snapshot;
pub mod watch;
