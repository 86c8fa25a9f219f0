//! The size of a range or a prefix, and the children of a prefix. Each takes O(log n), and reads no record.

use std::ops::{AddAssign, Bound, ControlFlow};

use bytes::Bytes;
use rusd_proto::ids::Revision;
use rusd_proto::rusdpb;

use super::IndexView;
use super::node::Summary;
use crate::key_range::KeyRange;
use crate::revision::At;

/// What a range of keys holds. Bytes are those of marshalled `KeyValue` records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RangeSize {
    /// Live keys.
    pub keys: u64,
    /// The newest records of the live keys.
    pub bytes: u64,
    /// Superseded records and tombstones that compaction has not removed yet. The tombstones of a large delete stop
    /// counting when the store is compacted at their revision.
    pub history_bytes: u64,
    /// Live keys that are attached to a lease.
    pub leased_keys: u64,
}

impl RangeSize {
    /// As the Usage service reports it, for a prefix or one key.
    pub fn into_message(self, prefix: Bytes, is_key: bool) -> rusdpb::Size {
        rusdpb::Size {
            prefix,
            is_key,
            keys: self.keys,
            bytes: self.bytes,
            history_bytes: self.history_bytes,
            leased_keys: self.leased_keys,
        }
    }

    fn between(lower: &Summary, upper: &Summary) -> Self {
        Self {
            keys: upper.live - lower.live,
            bytes: upper.live_bytes - lower.live_bytes,
            history_bytes: upper.history_bytes - lower.history_bytes,
            leased_keys: upper.leased - lower.leased,
        }
    }
}

impl AddAssign for RangeSize {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.history_bytes += other.history_bytes;
        self.leased_keys += other.leased_keys;
    }
}

/// A child of a prefix: the prefix plus everything through the next `/`, or a key that has no further `/`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildSize {
    /// The longer prefix, or the key.
    pub name: Bytes,
    /// Whether `name` is one key.
    pub is_key: bool,
    /// What it holds.
    pub size: RangeSize,
}

/// The children of a prefix in key order, including those that have only history.
#[derive(Clone, Debug)]
pub struct Children {
    index: IndexView,
    prefix: Bytes,
    /// The first key of the next child.
    next: Option<Vec<u8>>,
    /// The summary of all keys below `next`.
    below: Summary,
}

/// The smallest key that a client can name. A restore with `--bump-revision` leaves a record of the empty key.
const KEY_MIN: &[u8] = &[0];

impl IndexView {
    /// The size of a range at the newest revision.
    pub fn size(&self, range: &KeyRange) -> RangeSize {
        if range.is_empty() {
            return RangeSize::default();
        }
        let upper = match range.end() {
            Bound::Unbounded => *self.tree.summary(),
            Bound::Excluded(end) => self.tree.summary_below(end),
            Bound::Included(key) => self.tree.summary_below(&[key, &[0]].concat()),
        };
        RangeSize::between(&self.tree.summary_below(range.start().max(KEY_MIN)), &upper)
    }

    /// The children of `prefix`, from the key `from` on. An empty `from` starts at the first child.
    pub fn children(&self, prefix: Bytes, from: &[u8]) -> Children {
        let start = from.max(&prefix[..]).max(KEY_MIN);
        Children {
            index: self.clone(),
            next: self.first_stored(start, &prefix),
            below: self.tree.summary_below(start),
            prefix,
        }
    }

    /// The first key from `start` on that has any record, if it begins with `prefix`.
    fn first_stored(&self, start: &[u8], prefix: &[u8]) -> Option<Vec<u8>> {
        let range = KeyRange::From(Bytes::copy_from_slice(start));
        let mut first = None;
        // A walk at revision 0 skips no deleted key.
        self.tree
            .walk(&range, At::Revision(Revision(0)), &mut |key, _| {
                first = key.starts_with(prefix).then(|| key.to_vec());
                ControlFlow::Break(())
            });
        first
    }
}

impl Children {
    /// The `from` that continues with the next child. None after the last.
    pub fn rest(&self) -> Option<&[u8]> {
        self.next.as_deref()
    }

    /// The length of the child of `prefix` that holds `key`, if that child is a prefix and not the key itself.
    pub fn prefix_length(prefix: &[u8], key: &[u8]) -> Option<usize> {
        let rest = key.get(prefix.len()..)?;
        let slash = rest.iter().position(|&byte| byte == b'/')?;
        Some(prefix.len() + slash + 1)
    }
}

impl Iterator for Children {
    type Item = ChildSize;

    fn next(&mut self) -> Option<ChildSize> {
        let mut name = self.next.take()?;
        let length = Self::prefix_length(&self.prefix, &name);
        let end = match length {
            Some(length) => {
                name.truncate(length);
                KeyRange::prefix_end(&name)
            }
            None => [&name[..], &[0]].concat(),
        };
        let upper = self.index.tree.summary_below(&end);
        let size = RangeSize::between(&self.below, &upper);
        self.below = upper;
        self.next = self.index.first_stored(&end, &self.prefix);
        Some(ChildSize {
            name: name.into(),
            is_key: length.is_none(),
            size,
        })
    }
}
