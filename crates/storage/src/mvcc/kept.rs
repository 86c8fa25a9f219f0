//! Compacted records that stay because a reader still needs them.
//!
//! They must not count against a quota, or one slow client would stop all writes. While the removal is blocked, its
//! steps count those records instead, by a walk of the key index. The removal later subtracts what it takes. So the
//! figure is never too high, and a write pays nothing for it.

use std::collections::BTreeMap;

use bytes::Bytes;
use rusd_proto::ids::Revision;

use super::MvccStore;
use super::pins::SlowReader;

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// See [`Sizes::kept_bytes`](super::Sizes::kept_bytes).
    pub(super) bytes: u64,
    /// The floor and the compacted revision with which the last count began.
    counted: Option<(Revision, Revision)>,
    count: Option<Count>,
}

/// A count in progress.
#[derive(Debug)]
struct Count {
    compacted: Revision,
    next_key: Vec<u8>,
    bytes: u64,
    by_prefix: BTreeMap<Bytes, u64>,
    /// The lengths that occur among the prefixes.
    lengths: Vec<usize>,
}

impl Kept {
    /// The removal has taken records of this logical size.
    pub(super) fn removed(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
        if let Some(count) = &mut self.count {
            count.bytes = count.bytes.saturating_sub(bytes);
        }
    }
}

impl Count {
    fn new(compacted: Revision, prefixes: Vec<Bytes>) -> Self {
        let mut lengths = Vec::from_iter(prefixes.iter().map(Bytes::len));
        lengths.sort_unstable();
        lengths.dedup();
        Self {
            compacted,
            next_key: Vec::new(),
            bytes: 0,
            by_prefix: prefixes.into_iter().map(|it| (it, 0)).collect(),
            lengths,
        }
    }
}

impl MvccStore {
    /// Counts the compacted records of about `keys_max` keys, in all and under each of `prefixes`. Returns whether that
    /// has completed a count, which the next [`publish`](Self::publish) shows.
    pub fn count_kept(&mut self, keys_max: usize, prefixes: impl FnOnce() -> Vec<Bytes>) -> bool {
        let now = Some((self.shared.pins.floor(), self.compacted));
        let mut count = match self.kept.count.take() {
            Some(count) => count,
            None if self.kept.counted == now => return false,
            None => {
                self.kept.counted = now;
                Count::new(self.compacted, prefixes())
            }
        };
        let (index, from) = (self.index.view(), std::mem::take(&mut count.next_key));
        let rest = index.visit_garbage(count.compacted, &from, keys_max, &mut |key, garbage| {
            count.bytes += garbage.record_bytes + garbage.engine_key_bytes;
            for prefix in count.lengths.iter().filter_map(|length| key.get(..*length)) {
                if let Some(bytes) = count.by_prefix.get_mut(prefix) {
                    *bytes += garbage.record_bytes;
                }
            }
        });
        if let Some(next_key) = rest {
            self.kept.count = Some(Count { next_key, ..count });
            return false;
        }
        self.kept.bytes = self.kept.bytes.max(count.bytes);
        *self.shared.kept_by_prefix.lock() = count.by_prefix;
        true
    }

    /// Whether a [`SlowReader`] needs compacted records.
    pub fn has_slow_readers(&self) -> bool {
        self.shared.pins.has_slow_below(self.compacted)
    }

    /// Ends the pins of the first kind of slow reader that needs compacted records, the oldest pins only.
    pub fn end_slow_reader(&mut self) -> Option<SlowReader> {
        self.shared.pins.end_next_below(self.compacted)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::engine::Memory;
    use crate::mvcc::{Cursor, LogPosition, MvccOptions, Snapshot};
    use crate::{KeyRange, StorageError};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::sync::Arc;

    fn store() -> MvccStore {
        MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap()
    }

    /// Puts, deletes and deletes of ranges, under the prefixes `0` to `9`.
    fn write(store: &mut MvccStore, random: &mut StdRng, count: usize) {
        for _ in 0..count {
            let key = format!("{:03}", random.random_range(0..1000)).into_bytes();
            let mut txn = store.begin();
            let prefix = |length: usize| KeyRange::prefix(Bytes::copy_from_slice(&key[..length]));
            match random.random_range(0..1000) {
                0 => _ = txn.delete(&prefix(1)).unwrap(),
                1..200 => _ = txn.delete(&prefix(3)).unwrap(),
                length => _ = txn.put(&key, &vec![7; length], 0),
            }
            txn.end();
        }
    }

    #[test]
    fn the_count_is_what_the_removal_takes_once_the_reader_is_gone() {
        let prefix = Bytes::from_static(b"3");
        for seed in 0..12 {
            let (mut store, random) = (store(), &mut StdRng::seed_from_u64(seed));
            store.enable_bulk_deletes(8);
            let pin = store.pin_history().unwrap();
            for _ in 0..2 {
                write(&mut store, random, 2000);
                let revision = store.current_revision().0 - random.random_range(0..3) * 400;
                store.compact(revision).unwrap();
                assert!(store.compact_step(100).unwrap().blocked);
                while !store.count_kept(50, || vec![prefix.clone()]) {
                    write(&mut store, random, 5);
                }
                assert!(!store.count_kept(50, Vec::new), "nothing has changed");
            }
            let counted = |store: &mut MvccStore| {
                store.publish();
                let view = store.views().load();
                (view.sizes().counted_bytes(), view.counted_size(&prefix))
            };
            let expected = counted(&mut store);
            assert!(store.sizes().kept_bytes > 0);
            drop(pin);
            while !store.compact_step(100).unwrap().finished {
                assert_eq!(store.sizes().counted_bytes(), expected.0, "seed {seed}");
            }
            assert_eq!(store.sizes().kept_bytes, 0);
            assert_eq!(counted(&mut store), expected, "seed {seed}");
        }
    }

    #[test]
    fn a_snapshot_whose_pin_was_ended_returns_no_further_page() {
        let (mut store, random) = (store(), &mut StdRng::seed_from_u64(0));
        write(&mut store, random, 100);
        store.seal(LogPosition { index: 1, term: 1 });
        let engine = store.engine();
        engine.write(&store.take_sealed().unwrap().batch).unwrap();
        let snapshot = Snapshot::new(store.pin_history().unwrap(), &engine).unwrap();
        let snapshot = snapshot.for_reader(SlowReader::Download);
        assert_eq!(store.end_slow_reader(), None, "it delays no removal");
        store.compact(store.current_revision()).unwrap();
        let next = snapshot.page(&Cursor::default(), 1000).unwrap().next;
        assert_eq!(store.end_slow_reader(), Some(SlowReader::Download));
        let refused = snapshot.page(&next, 1000);
        assert!(matches!(refused, Err(StorageError::Superseded)));
        assert!(store.compact_step(1000).unwrap().finished);
    }
}
