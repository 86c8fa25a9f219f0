//! What the lease timer receives.

use crate::{LeaseId, Reply};
use rusd_proto::EtcdError;

/// A replicated change of a lease, told by the state machine in log order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// It was found on disk at start, or came with a snapshot: it exists, but was not granted just now.
    Restored {
        /// Which lease was found.
        id: LeaseId,
        /// Its granted time to live, in seconds.
        ttl_s: i64,
        /// Seconds that remained at its last checkpoint; 0 means the full time to live.
        remaining_ttl_s: i64,
    },
    /// It was granted just now, and has its full time.
    Granted {
        /// Chosen by the client, or by the member that took the request.
        id: LeaseId,
        /// Its granted time to live, in seconds.
        ttl_s: i64,
    },
    /// It was revoked, by a client or because it expired, and its keys are deleted.
    Revoked {
        /// Which lease was revoked.
        id: LeaseId,
    },
    /// Its remaining time was written down, so that a new leader goes on from there.
    Checkpointed {
        /// Which lease was written down.
        id: LeaseId,
        /// Seconds that remained; 0 means the full time to live.
        remaining_ttl_s: i64,
    },
}

/// Changes of one batch of applied entries.
#[derive(Clone, Debug)]
pub struct LeasesChanged {
    /// When they were applied, by the member's [`Clock`](crate::Clock): leases granted then count from there.
    pub at_ms: u64,
    /// In log order, at least one.
    pub changes: Vec<LeaseChange>,
}

/// Renew a lease. Answers its granted TTL in seconds, or 0 if it does not exist (any more). Only the leader's
/// timer renews; another member's answers [`EtcdError::NotPrimary`]. The caller has made sure that it still leads.
#[derive(Debug)]
pub struct KeepAlive {
    /// Which lease to renew; it need not exist.
    pub id: LeaseId,
    /// When its owner asked, by the member's [`Clock`](crate::Clock): it counts from there.
    pub at_ms: u64,
    /// Seconds granted, or 0.
    pub reply: Reply<Result<i64, EtcdError>>,
}

/// What is left of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    /// Seconds left, rounded down; never below 0.
    pub ttl_s: i64,
    /// Seconds that it was granted, and has again after each renewal.
    pub granted_ttl_s: i64,
}

/// Ask what is left of a lease; None if there is no such lease. Only the leader's timer knows; another
/// member's answers [`EtcdError::NotPrimary`].
#[derive(Debug)]
pub struct TimeToLive {
    /// Which lease is asked about; it need not exist.
    pub id: LeaseId,
    /// When that was asked, by the member's [`Clock`](crate::Clock).
    pub at_ms: u64,
    /// None if there is no such lease.
    pub reply: Reply<Result<Option<Remaining>, EtcdError>>,
}

/// All leases, the next to expire first. Any member answers; one that does not lead knows no deadlines, and
/// lists them by id.
#[derive(Debug)]
pub struct ListLeases {
    /// Every lease that exists, once.
    pub reply: Reply<Vec<LeaseId>>,
}

/// What remained of some leases after their leader had handed over.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaseTimes {
    /// The term of the new leader. The sender led in the term before.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The new leader.
    #[prost(fixed64, tag = "2")]
    pub leader: u64,
    /// The sender knew all grants through this index. A later grant may have reused an ID.
    #[prost(uint64, tag = "3")]
    pub applied: u64,
    /// The leases.
    #[prost(sfixed64, repeated, tag = "4")]
    pub ids: Vec<i64>,
    /// The remaining time of each.
    #[prost(uint64, repeated, tag = "5")]
    pub remaining_ms: Vec<u64>,
}
