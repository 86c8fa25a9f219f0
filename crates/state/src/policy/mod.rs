//! Policies: quotas on key prefixes, and rate limits by user, address or prefix.
//!
//! The state machine only stores them. A member enforces them before it proposes a request, with the rules in
//! [`quota`], [`history`] and [`rate`]. No other entry depends on them, so they cannot make keys diverge.
//!
//! A change is an `auth_status` request, followed by a `rusdpb.PolicyEntry`. etcd and release d290ad7 apply such an
//! entry without effect. They can therefore replay a log whose policies have all been deleted again.

pub mod address;
pub mod history;
pub mod quota;
pub mod rate;
mod validate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::rusdpb::policy_change::Kind;
use rusd_proto::rusdpb::{
    HistoryBoundsRecord, Limit, PolicyChange, PolicyEntry, PolicyRecord, Quota,
};
use rusd_proto::{Code, EtcdError};
use rusd_storage::engine::{Engine, Tree, WriteBatch};

use crate::error::StateError;

pub use validate::{NAME_BYTES_MAX, validate};

/// The key of the `rusdpb.PolicyRecord` in the auth tree. It is absent while there is no policy.
pub const RECORD: &[u8] = b"policies";
/// The maximum number of quotas, and of limits.
pub const COUNT_MAX: usize = 1_000;

/// A client's request, as the policies see it.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// A range, also as a stream.
    Range(&'a pb::RangeRequest),
    /// A put.
    Put(&'a pb::PutRequest),
    /// A validated transaction.
    Txn(&'a pb::TxnRequest),
    /// A lease grant. It names no key.
    LeaseGrant,
}

/// All quotas and limits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policies {
    record: PolicyRecord,
    /// By the prefix of their quota. None is 0.
    history_bounds: BTreeMap<Bytes, u64>,
}

/// An error of rusd's own. `EtcdError` cannot get new variants, and this one carries any code and text.
pub fn error(code: Code, text: &str) -> EtcdError {
    let text = format!("rusd: {text}");
    EtcdError::Unreadable { code, text }
}

/// The subject of a limit, for messages: `user "app"`, `address 192.0.2.1`, `user "app" at address 192.0.2.1` or
/// `prefix "/a/"`.
fn subject(user: &str, prefix: &[u8]) -> String {
    match (user, address::of(user)) {
        ("", _) => format!("prefix \"{}\"", prefix.escape_ascii()),
        (_, Some((address, ""))) => format!("address {address}"),
        (_, Some((address, user))) => {
            format!("user \"{}\" at address {address}", user.escape_default())
        }
        _ => format!("user \"{}\"", user.escape_default()),
    }
}

/// The request that carries a change, and the bytes to append to its encoding.
pub fn entry(change: PolicyChange) -> (InternalRaftRequest, Vec<u8>) {
    let carrier = InternalRaftRequest {
        auth_status: Some(pb::AuthStatusRequest {}),
        ..InternalRaftRequest::default()
    };
    let change = Some(change);
    (carrier, PolicyEntry { change }.encode_to_vec())
}

/// The change in the data of a log entry, if it has one.
pub fn change_in(data: &[u8]) -> Option<PolicyChange> {
    PolicyEntry::decode(data).ok()?.change
}

impl Policies {
    /// The quotas, sorted by prefix.
    pub fn quotas(&self) -> &[Quota] {
        &self.record.quotas
    }

    /// The limits of prefixes, sorted by prefix, and then those of users, sorted by name.
    pub fn limits(&self) -> &[Limit] {
        &self.record.limits
    }

    /// Whether there is neither a quota nor a limit.
    pub fn is_empty(&self) -> bool {
        self.record.quotas.is_empty() && self.record.limits.is_empty()
    }

    /// The bound on the history of a quota's prefix. 0 means none.
    pub fn max_history_bytes(&self, prefix: &[u8]) -> u64 {
        self.history_bounds.get(prefix).copied().unwrap_or(0)
    }

    /// The position of a prefix's quota, or else where it would be inserted.
    pub fn find_quota(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.quotas()
            .binary_search_by(|it| it.prefix[..].cmp(prefix))
    }

    /// The position of a user's or a prefix's limit, or else where it would be inserted. One of the two is empty.
    pub fn find_limit(&self, user: &str, prefix: &[u8]) -> Result<usize, usize> {
        self.limits()
            .binary_search_by(|it| (it.user.as_str(), &it.prefix[..]).cmp(&(user, prefix)))
    }

    /// Applies a change, or leaves everything as it is.
    pub fn change(&mut self, change: Kind) -> Result<(), EtcdError> {
        self.change_with_history(change, 0)
    }

    /// A quota that is set gets this bound on history. The bound never decides whether the change succeeds, because
    /// release 2ff4538 must reach the same result without it.
    pub(crate) fn change_with_history(
        &mut self,
        change: Kind,
        max_history_bytes: u64,
    ) -> Result<(), EtcdError> {
        validate(&change)?;
        let missing = |what: &str, subject: String| {
            let text = format!("{subject} has no {what}: see `rusdctl {what} list`");
            error(Code::NotFound, &text)
        };
        match change {
            Kind::SetQuota(quota) => {
                let at = self.find_quota(&quota.prefix);
                let prefix = quota.prefix.clone();
                set(&mut self.record.quotas, at, quota, "quota")?;
                match max_history_bytes {
                    0 => self.history_bounds.remove(&prefix),
                    max => self.history_bounds.insert(prefix, max),
                };
            }
            Kind::SetLimit(limit) => {
                let at = self.find_limit(&limit.user, &limit.prefix);
                set(&mut self.record.limits, at, limit, "limit")?;
            }
            Kind::DeleteQuota(it) => {
                let at = self.find_quota(&it.prefix);
                let at = at.map_err(|_| missing("quota", subject("", &it.prefix)))?;
                self.record.quotas.remove(at);
                self.history_bounds.remove(&it.prefix);
            }
            Kind::DeleteLimit(it) => {
                let at = self.find_limit(&it.user, &it.prefix);
                let at = at.map_err(|_| missing("limit", subject(&it.user, &it.prefix)))?;
                self.record.limits.remove(at);
            }
        }
        Ok(())
    }

    /// Decodes the record, and validates it as if each policy were being set.
    fn decode(value: &[u8]) -> Result<Self, String> {
        let record = PolicyRecord::decode(value).map_err(|error| error.to_string())?;
        let quotas = record.quotas.into_iter().map(Kind::SetQuota);
        let bounds = HistoryBoundsRecord::decode(value).map_err(|error| error.to_string())?;
        let mut bounds = bounds.max_history_bytes.into_iter();
        let mut policies = Self::default();
        for change in quotas.chain(record.limits.into_iter().map(Kind::SetLimit)) {
            policies
                .change_with_history(change, bounds.next().unwrap_or(0))
                .map_err(|error| error.to_string())?;
        }
        Ok(policies)
    }

    /// Without a bound on history, these are the bytes that release 2ff4538 writes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = self.record.encode_to_vec();
        if !self.history_bounds.is_empty() {
            let bound = |quota: &Quota| self.max_history_bytes(&quota.prefix);
            let max_history_bytes = self.quotas().iter().map(bound).collect();
            value.extend(HistoryBoundsRecord { max_history_bytes }.encode_to_vec());
        }
        value
    }

    pub(crate) fn load(engine: &dyn Engine) -> Result<Self, StateError> {
        let Some(value) = engine.get(&Tree::Auth.key(RECORD))? else {
            return Ok(Self::default());
        };
        Self::decode(&value).map_err(|reason| StateError::Damaged {
            tree: "auth",
            reason: format!("quotas and limits: {reason}"),
        })
    }

    pub(crate) fn write(&self, batch: &mut WriteBatch) {
        match self.is_empty() {
            true => batch.delete(Tree::Auth.key(RECORD)),
            false => batch.put(Tree::Auth.key(RECORD), self.encode()),
        }
    }
}

fn set<T>(all: &mut Vec<T>, at: Result<usize, usize>, new: T, what: &str) -> Result<(), EtcdError> {
    match at {
        Ok(at) => all[at] = new,
        Err(at) if all.len() < COUNT_MAX => all.insert(at, new),
        Err(_) => {
            let text = format!(
                "the cluster has {COUNT_MAX} {what}s, which is the maximum: delete one first"
            );
            return Err(error(Code::ResourceExhausted, &text));
        }
    }
    Ok(())
}

/// The positions of the items whose prefix `key` starts with, longest first. The items are sorted by their prefixes,
/// which are not empty.
fn covering<'a, T>(
    items: &'a [T],
    prefix_of: fn(&T) -> &[u8],
    mut key: &'a [u8],
) -> impl Iterator<Item = usize> + 'a {
    let mut rest = items;
    std::iter::from_fn(move || {
        loop {
            let at = rest.partition_point(|it| prefix_of(it) <= key);
            let at = at.checked_sub(1)?;
            let nearest = prefix_of(&rest[at]);
            rest = &rest[..at];
            if key.starts_with(nearest) {
                return Some(at);
            }
            // Any earlier prefix of the key is also a prefix of the nearest item.
            key = &key[..key.iter().zip(nearest).take_while(|(a, b)| a == b).count()];
        }
    })
}

/// The published policies. Writer: the state machine. Readers: requests and the peer handshake.
#[derive(Clone, Debug, Default)]
pub struct PolicyView(Arc<Cell>);

#[derive(Debug, Default)]
struct Cell {
    is_any: AtomicBool,
    policies: ArcSwap<Policies>,
}

impl PolicyView {
    /// Whether there is a policy. This is one atomic load.
    #[inline]
    pub fn is_any(&self) -> bool {
        self.0.is_any.load(Ordering::Acquire)
    }

    /// The policies as of the last entry applied.
    pub fn load(&self) -> arc_swap::Guard<Arc<Policies>> {
        self.0.policies.load()
    }

    pub(crate) fn publish(&self, policies: Arc<Policies>) {
        let is_any = !policies.is_empty();
        self.0.policies.store(policies);
        self.0.is_any.store(is_any, Ordering::Release);
    }
}

impl From<Policies> for PolicyView {
    fn from(policies: Policies) -> Self {
        let view = Self::default();
        view.publish(Arc::new(policies));
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn covering_finds_exactly_the_prefixes_of_a_key() {
        let words = |length: u32| {
            let word = move |bits: u32| {
                (0..length)
                    .map(|at| b'a' + (bits >> at & 1) as u8)
                    .collect::<Vec<u8>>()
            };
            (0..1u32 << length).map(word)
        };
        let mut all: Vec<Vec<u8>> = (1..=3).flat_map(words).collect();
        all.sort();
        for subset in (0..1usize << all.len()).step_by(37) {
            let chosen = (0..all.len()).filter(|at| subset >> at & 1 == 1);
            let items: Vec<Vec<u8>> = chosen.map(|at| all[at].clone()).collect();
            for key in (0..=4).flat_map(words) {
                let expected = (0..items.len())
                    .rev()
                    .filter(|at| key.starts_with(&items[*at]));
                assert!(
                    covering(&items, Vec::as_slice, &key).eq(expected),
                    "{items:?} {key:?}"
                );
            }
        }
    }
}
