//! The memory of the key index: how much it takes, and how to check a store whose index does not fit.

use std::sync::Arc;

use super::opened::Opened;
use super::{MvccOptions, MvccStore, ReadView, indexed};
use crate::engine::Engine;
use crate::error::StorageResult;
use crate::key_range::KeyRange;

/// What a record takes in the index, apart from its key.
pub(super) const SLOT_BYTES: u64 = 64;
/// What the state machine takes to know the lease of a key, apart from a copy of the key.
pub(super) const LEASED_KEY_BYTES: u64 = 180;
/// The allocator rounds each node up to a size class. That adds about an eighth.
const ROUNDING_DIVISOR: u64 = 8;
/// A smaller index says little about the size of further keys. They are then taken to need [`USUAL_KEY_BYTES`].
const SAMPLE_KEYS_MIN: u64 = 1_000;
const USUAL_KEY_BYTES: u64 = 100;

/// Is asked about once for each MiB of a key index that is being built. False gives it up.
pub type IndexRoom<'a> = &'a dyn Fn(IndexBuild) -> bool;

/// Estimates for a key index that is being built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexBuild {
    /// What it has allocated so far.
    pub built_bytes: u64,
    /// What its keys with a lease will add once it is complete. Nobody asks again before that is allocated.
    pub lease_bytes: u64,
}

/// An estimate of the memory of a key index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexMemory {
    /// Its keys, their older revisions and their attachments to leases.
    pub bytes: u64,
    /// What one more key of the usual length adds. Never 0.
    pub bytes_per_key: u64,
}

impl ReadView {
    /// Estimates the memory of the key index. Takes O(log n).
    pub fn index_memory(&self) -> IndexMemory {
        let (tree_bytes, keys) = self.index.estimate();
        let tree_bytes = tree_bytes + tree_bytes / ROUNDING_DIVISOR;
        let key_bytes = (tree_bytes / keys.max(1)).saturating_sub(SLOT_BYTES);
        let lease_bytes = self.size(&KeyRange::all()).leased_keys * (LEASED_KEY_BYTES + key_bytes);
        IndexMemory {
            bytes: tree_bytes + lease_bytes + self.index.older_bytes() as u64,
            bytes_per_key: match keys {
                ..SAMPLE_KEYS_MIN => USUAL_KEY_BYTES,
                _ => ((tree_bytes + lease_bytes) / keys).max(1),
            },
        }
    }
}

impl MvccStore {
    /// As [`open`](Self::open), but frees the key index once `has_room` says no. All records are still checked. The
    /// caller must then look at [`has_index`](Self::has_index).
    pub fn open_within(
        engine: Arc<dyn Engine>,
        options: MvccOptions,
        has_room: IndexRoom<'_>,
    ) -> StorageResult<Self> {
        let opened = Opened::read(engine.as_ref(), &options, false, has_room)?;
        Ok(Self::of(engine, options, opened))
    }

    /// As [`open_within`](Self::open_within), for [`open_indexed`](Self::open_indexed). The index on disk is written
    /// either way. One that is there already is loaded without asking.
    pub fn open_indexed_within(
        engine: Arc<dyn Engine>,
        options: MvccOptions,
        has_room: IndexRoom<'_>,
    ) -> StorageResult<Self> {
        let Some((opened, leased_keys)) = indexed::load(engine.as_ref(), &options)? else {
            let opened = Opened::read(engine.as_ref(), &options, true, has_room)?;
            return Ok(Self::of(engine, options, opened));
        };
        let mut store = Self::of(engine, options, opened);
        store.leased_keys = Some(leased_keys);
        Ok(store)
    }

    /// False if its key index was given up. Its position and its small trees are right then, but it finds no key. It
    /// must not serve or apply anything: open its engine again when there is memory.
    pub fn has_index(&self) -> bool {
        self.freed_index_bytes.is_none()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::engine::{Memory, WriteBatch};
    use crate::revision::RecordRevision;
    use crate::{LogPosition, ReadAt};
    use rusd_proto::ids::{LeaseId, Revision};

    const KEYS: u64 = 20_000;

    fn filled(key: impl Fn(u64) -> String) -> MvccStore {
        let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
        for n in 0..KEYS {
            let mut txn = store.begin();
            txn.put(key(n).as_bytes(), b"v", LeaseId::NONE);
            txn.end();
        }
        store.seal(LogPosition { index: 7, term: 1 });
        store.publish();
        let sealed = store.take_sealed().unwrap();
        store.engine().write(&sealed.batch).unwrap();
        store
    }

    #[test]
    fn the_estimate_is_near_a_walk_of_the_index() {
        let scattered = |n: u64| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for store in [
            filled(|n| format!("/registry/pods/{n:08}")),
            filled(scattered),
            filled(|n| scattered(n).repeat(1 + (n % 20) as usize)),
        ] {
            let (estimate, walked) = (store.views().load().index_memory(), store.memory_bytes().0);
            let percent = estimate.bytes * 100 / walked as u64;
            assert!((100..=125).contains(&percent), "{estimate:?}, {walked}");
            assert!((estimate.bytes_per_key * KEYS).abs_diff(estimate.bytes) < estimate.bytes / 10);
        }
    }

    #[test]
    fn deletes_of_any_size_add_no_memory_and_a_compaction_frees_all() {
        let key = |n: u64| format!("/registry/pods/{n:08}");
        let bytes = |store: &mut MvccStore| {
            store.publish();
            [
                store.views().load().index_memory().bytes,
                store.memory_bytes().0 as u64,
            ]
        };
        for together in [1, 2_000, KEYS] {
            let mut store = filled(key);
            store.enable_bulk_deletes(KEYS);
            let [new, _] = bytes(&mut store);
            for n in 0..2 * KEYS {
                let mut txn = store.begin();
                txn.put(key(n % KEYS).as_bytes(), b"", LeaseId::NONE);
                txn.end();
            }
            let full = bytes(&mut store);
            assert!(full[0] >= new + 2 * KEYS * 32, "older revisions count");
            for first in (0..KEYS).step_by(together as usize) {
                let mut txn = store.begin();
                let range = KeyRange::Between(key(first).into(), key(first + together).into());
                assert_eq!(txn.delete_range(&range).unwrap(), together);
                txn.end();
            }
            for (after, before) in bytes(&mut store).into_iter().zip(full) {
                assert!(
                    after.abs_diff(before) < before / 20,
                    "{together}: {before} to {after}"
                );
            }
            // Tombstones at the compacted revision would stay.
            let mut txn = store.begin();
            txn.put(b"later", b"", LeaseId::NONE);
            txn.end();
            store.compact(store.revision()).unwrap();
            while !store.compact_step(1000).unwrap().finished {}
            assert!(
                bytes(&mut store).iter().all(|it| *it < new / 100),
                "{together}"
            );
        }
    }

    #[test]
    fn a_store_without_room_for_its_index_is_still_checked() {
        let store = filled(|n| format!("{n:08}"));
        let open = |has_room| {
            MvccStore::open_within(store.engine(), MvccOptions::default(), &move |_| has_room)
        };
        let (whole, bare) = (open(true).unwrap(), open(false).unwrap());
        assert!(whole.has_index() && !bare.has_index());
        assert_eq!((whole.sizes().keys, bare.sizes().keys), (KEYS, 0));
        assert_eq!(
            (bare.applied().index, bare.revision()),
            (7, store.revision())
        );

        let main = Revision(KEYS.cast_signed());
        let (key, length) = RecordRevision { main, sub: 0 }.engine_key(false);
        let mut batch = WriteBatch::new();
        batch.delete(key[..length].to_vec());
        store.engine().write(&batch).unwrap();
        assert!(
            open(false).is_err(),
            "a record is missing after the index was given up"
        );
    }
}
