//! Messages between the consistency actor and the transport that collects hashes for it.

use crate::{MemberId, Reply};
use std::collections::BTreeMap;

/// What is compared between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The keys at this member's newest revision.
    Keys,
    /// The same, of this member and one other only, however long the hash takes.
    KeysOf(MemberId),
    /// The keys at the newest compaction between two revisions of which this member has kept a hash.
    Compaction {
        /// Exclusive.
        after: i64,
        /// Exclusive.
        before: i64,
    },
    /// Leases, members, alarms and users at this member's applied index.
    Digest,
    /// Members, leases and users, with each etcd member. The transport logs differences and returns no parts.
    Etcd,
}

/// Collect the hashes of all members.
#[derive(Debug)]
pub struct Collect {
    /// Of what.
    pub subject: Subject,
    /// Answered when every member has responded or timed out.
    pub reply: Reply<Collected>,
}

/// The hashes of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// For [`Subject::Compaction`], its revision.
    pub revision: i64,
    /// By the name of what was hashed; empty if this member has no hash. A member's hash is None if it did not respond,
    /// or if the hash covers another history.
    pub parts: BTreeMap<String, BTreeMap<MemberId, Option<String>>>,
}
