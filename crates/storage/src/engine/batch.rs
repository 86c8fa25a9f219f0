//! What is written at once.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;

/// One change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets the value of a key.
    Put {
        /// The full key, prefix byte included.
        key: Bytes,
        /// Its new value.
        value: Bytes,
    },
    /// Removes a key, present or not.
    Delete {
        /// The full key, prefix byte included.
        key: Bytes,
    },
}

impl Op {
    /// The key this changes.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Put { key, value } => key.len() + value.len(),
            Self::Delete { key } => key.len(),
        }
    }
}

/// Puts that are too many to be held in memory, and are produced while their batch is written.
pub(crate) trait Deferred: std::fmt::Debug + Send + Sync {
    /// Adds the puts after the first `skip` until `batch` has `bytes_max`, and at least one. Returns how many to skip
    /// next, or None after the last.
    fn produce(&self, skip: u64, bytes_max: usize, batch: &mut WriteBatch) -> Option<u64>;
}

/// [`Deferred`] puts and their place in a batch.
#[derive(Clone, Debug)]
pub(crate) struct DeferredPuts {
    /// The index of the operation that follows them.
    pub before: usize,
    pub source: Arc<dyn Deferred>,
}

impl PartialEq for DeferredPuts {
    fn eq(&self, other: &Self) -> bool {
        self.before == other.before && Arc::ptr_eq(&self.source, &other.source)
    }
}

impl Eq for DeferredPuts {}

// A source never changes, so a batch is as safe across a panic as its operations are.
impl std::panic::UnwindSafe for DeferredPuts {}
impl RefUnwindSafe for DeferredPuts {}

/// Changes that become visible, and survive, together or not at all. Where two
/// touch the same key the later one wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    ops: Vec<Op>,
    bytes: usize,
    /// Only in the sealed batches of a store with bulk deletes. No engine accepts a batch that has any.
    deferred: Vec<DeferredPuts>,
    /// The size of the largest value that it is known to remove. The tally reads what is removed.
    pub(crate) largest_removed_bytes: u32,
}

impl WriteBatch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty batch for some of this one's changes.
    #[must_use]
    pub fn empty_part(&self) -> Self {
        Self {
            largest_removed_bytes: self.largest_removed_bytes,
            ..Self::default()
        }
    }

    /// Sets `key` to `value`.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.push(Op::Put {
            key: key.into(),
            value: value.into(),
        });
    }

    /// Removes `key`.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.push(Op::Delete { key: key.into() });
    }

    /// How many changes.
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The changes, in the order they were made.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Adds the changes of `other` after those already here.
    pub fn append(&mut self, mut other: Self) {
        self.bytes += other.bytes;
        self.largest_removed_bytes = self.largest_removed_bytes.max(other.largest_removed_bytes);
        for mut deferred in other.deferred.drain(..) {
            deferred.before += self.ops.len();
            self.deferred.push(deferred);
        }
        if self.ops.is_empty() {
            self.ops = other.ops;
        } else {
            self.ops.append(&mut other.ops);
        }
    }

    /// Forgets everything but the memory it is kept in.
    pub fn clear(&mut self) {
        self.ops.clear();
        self.bytes = 0;
        self.largest_removed_bytes = 0;
        self.deferred.clear();
    }

    /// Adds puts that [`len`](Self::len), [`bytes`](Self::bytes) and [`ops`](Self::ops) leave out.
    pub(crate) fn defer(&mut self, source: Arc<dyn Deferred>) {
        let before = self.ops.len();
        self.deferred.push(DeferredPuts { before, source });
    }

    pub(crate) fn deferred(&self) -> &[DeferredPuts] {
        &self.deferred
    }

    fn push(&mut self, op: Op) {
        self.bytes += op.bytes();
        self.ops.push(op);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_keys_and_values() {
        let mut batch = WriteBatch::new();
        batch.put(&b"rk"[..], &b"value"[..]);
        batch.delete(&b"rk"[..]);
        assert_eq!((batch.len(), batch.bytes()), (2, 9));

        let mut more = WriteBatch::new();
        more.put(&b"m"[..], &b""[..]);
        batch.append(more);
        assert_eq!((batch.len(), batch.bytes()), (3, 10));

        batch.clear();
        assert_eq!((batch.len(), batch.bytes()), (0, 0));
        assert!(batch.is_empty());
    }
}
