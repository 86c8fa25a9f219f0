//! Maps the keys of a named tree to engine keys.

use rusd_storage::engine::Tree;
use rusd_storage::mvcc::META_KEYS;

use super::{BackendError, BackendResult};

/// The name and the key prefix of each tree. The server uses neither `k` nor `i`. No name maps to the revisions.
const TREES: [(&str, u8); 7] = [
    ("kv", b'k'),
    ("index", b'i'),
    ("meta", Tree::Meta.prefix()),
    ("lease", Tree::Lease.prefix()),
    ("auth", Tree::Auth.prefix()),
    ("member", Tree::Member.prefix()),
    ("alarm", Tree::Alarm.prefix()),
];

/// A tree of the program, by its key prefix.
///
/// `meta` also holds the store's own records. There, a key that is the name of such a record followed by zero or more
/// zero bytes is stored with one more zero byte. That frees the name and keeps the order of all keys.
#[derive(Clone, Copy)]
pub(super) struct NamedTree(u8);

impl NamedTree {
    pub(super) fn of(name: &str) -> BackendResult<Self> {
        let found = TREES.iter().find(|(known, _)| *known == name);
        found.map(|(_, prefix)| Self(*prefix)).ok_or_else(|| {
            let names = TREES.map(|(name, _)| name).join(", ");
            BackendError::InvalidArgument(format!("there is no tree {name:?}: use one of {names}"))
        })
    }

    pub(super) fn engine_key(self, key: &[u8]) -> Vec<u8> {
        let escape: &[u8] = if self.is_escaped(key) { &[0] } else { &[] };
        [&[self.0], key, escape].concat()
    }

    /// The engine key above all keys of the tree.
    pub(super) fn end(self) -> Vec<u8> {
        vec![self.0 + 1]
    }

    /// The inverse of [`engine_key`](Self::engine_key). None for a record of the store.
    pub(super) fn key(self, engine_key: &[u8]) -> Option<&[u8]> {
        let key = engine_key.get(1..)?;
        match self.is_escaped(key) {
            true => key.strip_suffix(&[0]),
            false => Some(key),
        }
    }

    fn is_escaped(self, key: &[u8]) -> bool {
        let mut rests = META_KEYS.iter().filter_map(|name| key.strip_prefix(*name));
        self.0 == Tree::Meta.prefix() && rests.any(|rest| rest.iter().all(|byte| *byte == 0))
    }
}
