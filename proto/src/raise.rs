//! The log entry that raises the revision after a recovery, and the clock from which it takes the new revision.
//!
//! The entry is an `auth_status` request, followed by a [`Raise`] in field 20010. etcd and release 2.0.0 would apply it
//! without effect, and diverge. So Raft never sends them an entry for which [`moves_revision`] is true.

use crate::etcdserverpb::{AuthStatusRequest, InternalRaftRequest};
use crate::ids::Revision;
use crate::request::first_request_field;
use prost::Message;

/// The number of `auth_status`.
const CARRIER_FIELD: u32 = 1013;
/// The start of 2026, in milliseconds since 1970.
const CLOCK_START_MS: u64 = 1_767_225_600_000;
/// The clock runs at 100,000 revisions a second, which is more than a cluster sustains.
pub const REVISIONS_PER_MS: i64 = 100;
/// The clock stops below 1e14, which JavaScript and Lua keep exact.
const CLOCK_MS_MAX: u64 = 999_999_999_999;

/// The clock's revision at a time in milliseconds since 1970. It is a multiple of [`REVISIONS_PER_MS`], and 0 before
/// 2026.
pub fn clock_revision(unix_ms: u64) -> Revision {
    let elapsed_ms = unix_ms.saturating_sub(CLOCK_START_MS).min(CLOCK_MS_MAX);
    Revision(elapsed_ms.cast_signed() * REVISIONS_PER_MS)
}

/// A raise of the revision. Its effect depends only on the revision, so every replay of the log repeats it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Raise {
    /// The entry has no effect at another revision. So several members can propose a raise, and only one counts.
    #[prost(int64, tag = "1")]
    pub from: i64,
    /// The new revision.
    #[prost(int64, tag = "2")]
    pub to: i64,
    /// Whether the history is compacted at the new revision.
    #[prost(bool, tag = "3")]
    pub compacts: bool,
}

#[derive(Message)]
struct Extension {
    #[prost(message, optional, tag = "20010")]
    raise: Option<Raise>,
}

impl Raise {
    /// The entry by which a cluster does without the raise. etcd and release 2.0.0 may get it.
    pub const SKIP: Self = Self {
        from: 0,
        to: 0,
        compacts: false,
    };

    /// The request that carries it, and the bytes to append to that request's encoding.
    pub fn entry(self) -> (InternalRaftRequest, Vec<u8>) {
        let carrier = InternalRaftRequest {
            auth_status: Some(AuthStatusRequest {}),
            ..InternalRaftRequest::default()
        };
        (carrier, Extension { raise: Some(self) }.encode_to_vec())
    }

    /// The raise in the data of an entry. Entries of other kinds are not decoded.
    pub fn decode_entry(data: &[u8]) -> Option<Self> {
        first_request_field(data).filter(|it| *it == CARRIER_FIELD)?;
        Extension::decode(data).ok()?.raise
    }
}

/// Whether the data of an entry is a raise that etcd and release 2.0.0 must not get.
pub fn moves_revision(data: &[u8]) -> bool {
    Raise::decode_entry(data).is_some_and(|it| it != Raise::SKIP)
}
