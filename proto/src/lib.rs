//! The wire: etcd's messages and services, its error table, and the ids both are spoken in.
//!
//! The `.proto` files in `etcd/` keep etcd's package names and field numbers. A few message fields are
//! generated as `Bytes` that hold the marshalled message (listed in `build.rs`): `RangeResponse.kvs`,
//! `PutResponse.prev_kv`, `DeleteRangeResponse.prev_kvs`, `WatchResponse.events`, `Event.kv` and
//! `Event.prev_kv`. An empty `Bytes` in a singular one of these means "not set".
//!
//! The rest of what a log entry may hold is here too: membership changes ([`conf_change`]), the member in JSON that is
//! their context ([`member_json`]), how members and clusters get their ids ([`derived_ids`]), what can be read of a
//! request without decoding it ([`request`], [`kind`]), and what logs show of one ([`loggable`]).
//!
//! The gRPC servers and clients are behind the `grpc` feature: storage, state and the actors need only the messages.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods)]

pub mod admission;
pub mod apply_mode;
#[cfg(feature = "grpc")]
pub mod codec;
pub mod conf_change;
pub mod derived_ids;
pub mod error;
pub mod ids;
mod incarnation;
pub mod kind;
pub mod lease_internal;
pub mod loggable;
pub mod member_json;
pub mod odd_entry;
mod pin;
pub mod prefixes;
pub mod quorum;
pub mod raise;
pub mod release;
pub mod request;
pub mod response;
pub mod shell;
pub mod standby;
pub mod text;
pub mod txn_parts;
pub mod units;
pub mod usage;

pub use error::{Code, EtcdError};
pub use kind::RequestKind;
pub use membershippb::Incarnation;
pub use response::{ApplyReply, ApplyResult};

/// Generated types of the package `mvccpb`.
#[allow(missing_docs, clippy::all)]
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

/// Generated types of the package `authpb`.
#[allow(missing_docs, clippy::all)]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}

/// Generated types of the package `membershippb`.
#[allow(missing_docs, clippy::all)]
pub mod membershippb {
    include!(concat!(env!("OUT_DIR"), "/membershippb.rs"));
}

/// Generated types of the package `etcdserverpb`.
#[allow(missing_docs, clippy::all)]
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// Generated types of the package `v3lockpb`.
#[allow(missing_docs, clippy::all)]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// Generated types of the package `v3electionpb`.
#[allow(missing_docs, clippy::all)]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// Generated types of the package `rusdpb`: the services that etcd does not have.
#[allow(missing_docs, clippy::all)]
pub mod rusdpb {
    include!(concat!(env!("OUT_DIR"), "/rusdpb.rs"));
}

/// Generated types of the package `raftpb`.
#[allow(missing_docs, clippy::all)]
pub mod raftpb {
    include!(concat!(env!("OUT_DIR"), "/raftpb.rs"));
}

/// Generated types of the package `grpc.health.v1`.
#[allow(missing_docs, clippy::all)]
pub mod health {
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}

/// The encoded `FileDescriptorSet` of the unmodified `.proto` files, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.fds"));
