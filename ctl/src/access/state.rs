//! Users, roles, quotas and rate limits, as a file or a cluster has them.

use bytes::Bytes;
use rusd_proto::request::ROOT;
use std::collections::{BTreeMap, BTreeSet};

/// The name of each [`Access`].
pub const ACCESS_NAMES: [&str; 4] = ["nothing", "read", "write", "readwrite"];
/// The `range_end` of a range without an upper bound.
pub const NO_END: &[u8] = b"\0";

/// Bit 0 is read, and bit 1 is write. That is the wire's permission type plus 1.
pub type Access = u8;

/// The `key` and `range_end` of a permission. The end of a single key is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys {
    pub key: Bytes,
    pub end: Bytes,
}

impl Keys {
    /// Whether a member accepts the range.
    pub fn is_valid(&self) -> bool {
        !self.key.is_empty() && (self.end.is_empty() || self.end == NO_END || self.key < self.end)
    }
}

/// What a quota or a rate limit applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Quota(Bytes),
    PrefixLimit(Bytes),
    UserLimit(String),
    AddressLimit(String),
    /// A user, and an address.
    UserAtAddressLimit(String, String),
}

impl Subject {
    pub fn is_quota(&self) -> bool {
        matches!(self, Self::Quota(_))
    }

    /// The file's names for [`Policy::bounds`].
    pub fn bound_names(&self) -> &'static [&'static str] {
        match self.is_quota() {
            true => &["max-bytes", "max-keys", "max-history-bytes"],
            false => &["requests-per-second", "bytes-per-second"],
        }
    }
}

/// A quota or a rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Policy {
    /// 0 means no bound.
    pub bounds: [u64; 3],
    pub is_enforced: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The roles of each user.
    pub users: BTreeMap<String, BTreeSet<String>>,
    /// The permissions of each role but `root`, which is built in. A member can store one range several times.
    pub roles: BTreeMap<String, Vec<(Keys, Access)>>,
    pub policies: BTreeMap<Subject, Policy>,
}

impl State {
    pub fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|it| it.contains(ROOT))
    }
}

/// What the permissions of a role add up to, for each range.
pub fn merged(permissions: &[(Keys, Access)]) -> BTreeMap<&Keys, Access> {
    let mut merged = BTreeMap::new();
    for (keys, access) in permissions {
        *merged.entry(keys).or_default() |= access;
    }
    merged
}
