//! The multi-version store.
//!
//! ```text
//!            begin .. put/delete .. end          publish
//!   writer ------------------------------> index ---------> view -> readers
//!                 |             |
//!                 |             `---------> ring of recent records, read first
//!                 v
//!              pending --seal(applied)--> sealed --take_sealed--> engine, read second
//!                                                                 (written elsewhere; then `wrote`)
//! ```
//!
//! The tree `kv_rev` holds every retained revision with its record ([`crate::revision`] draws the key,
//! [`crate::record`] the value). It is all there is: the newest revision of each key is kept by the key index, in
//! memory. At open it is rebuilt from `kv_rev`, or loaded from the files that a large engine keeps of it (`indexed`).
//!
//! The store is one state machine with one writer. Readers take the latest published [`ReadView`]; its index is a tree
//! that never changes, and the records it refers to are found in the ring or in the engine. Physical compaction, which
//! does take things away, stays below registered readers and tells the others when it was faster ([`ReadAt`]).
//!
//! Files: `txn` writes, `read` and `view` read, `ring` holds recent records, `history` and `hash` page through
//! all of them, `compaction` and `pins` remove, `kept` counts what pins keep from removal,
//! `compaction_hash` hashes before a removal and `kept_hashes` keeps the
//! results, `opened` reads what an engine holds, `shared` is what writer and readers have in common, `meta` what is
//! stored about the store itself, and `embedded` is the store without a server. `read` knows none of its three readers:
//! each implements `Readable`. `snapshot` is all of a store, for another one. `bulk` deletes very many keys, and `page`
//! reads records in order for `history` and `hash`. `gaps` raises the revision.

mod bulk;
mod census;
mod check;
mod compaction;
mod compaction_hash;
mod crc;
mod crc_cache;
mod embedded;
mod gaps;
mod hash;
mod history;
mod indexed;
mod kept;
mod kept_hashes;
mod memory;
mod meta;
mod opened;
mod page;
mod pins;
mod read;
mod removal;
mod ring;
mod scrub;
mod shared;
mod snapshot;
mod txn;
mod verify;
mod view;

use std::collections::VecDeque;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::BytesMut;
use rusd_proto::ids::Revision;

pub use bulk::{BULK_KEYS_MIN, BulkDelete};
pub use census::Census;
pub use compaction::CompactStep;
pub use compaction_hash::CompactionHash;
pub use crc_cache::CrcCache;
pub use embedded::{
    Compare, CompareResult, CompareTarget, RangeResult, TxnOp, TxnOpResult, TxnResult,
};
pub use hash::Hashing;
pub use history::HistoryPage;
pub use indexed::LeasedKeys;
pub use kept_hashes::HashKv;
pub use memory::{IndexBuild, IndexMemory, IndexRoom};
pub use meta::{META_KEYS, stored_position};
pub use opened::check_entry;
pub use pins::{ReadGuard, SlowReader};
pub use read::{Estimate, ReadAt};
pub use scrub::Scrub;
pub use snapshot::{Cursor, Snapshot, SnapshotPage, Standing};
pub use txn::{Change, ChangeKind, TxnEnd, WriteTxn};
pub use verify::verify_files;
pub use view::{PinnedView, ReadView, Views};

use crate::engine::{Engine, WriteBatch};
use crate::error::StorageResult;
use crate::index::{BIRTHS_MAX, KeyIndex};
use crate::key_range::KeyRange;
use opened::Opened;
use read::{Readable, Reading};
use removal::Removal;
use shared::Shared;

/// The revision of an empty store.
const FIRST_REVISION: Revision = Revision(1);
/// No store counts as far: a revision or a version beyond was never written. Keeps every sum of a few of them in range.
const COUNT_MAX: i64 = i64::MAX / 4;
/// The compacted revision of a store that was never compacted.
const NEVER_COMPACTED: Revision = Revision(-1);
/// Size of the buffer that engine keys are cut from. It lives as long as the batches its keys are in.
const KEY_BUFFER_BYTES: usize = 4 << 10;

/// How far the log is contained in the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// Index of the last entry applied.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// Another name for [`LogPosition`].
pub type Applied = LogPosition;

/// Everything sealed since the last one was taken, as one batch for the engine.
#[derive(Debug)]
pub struct SealedBatch {
    /// To be handed back to [`MvccStore::wrote`].
    pub seq: u64,
    /// The writes, including `applied`.
    pub batch: WriteBatch,
    /// Their size.
    pub bytes: usize,
}

/// Sizes, logical: what the records add up to, whatever the engine allocates for them (PR-10).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Every retained record with its engine key. Falls as compaction removes records: what is freed is free at once.
    pub logical_bytes: u64,
    /// The records of live keys at the newest revision.
    pub live_bytes: u64,
    /// Live keys.
    pub keys: u64,
    /// Retained records.
    pub records: u64,
    /// What the records of other trees count for: whoever writes them says so, with [`MvccStore::count_others`].
    pub other_bytes: u64,
    /// The part of `logical_bytes` that is compacted, and whose removal has had to wait for readers.
    pub kept_bytes: u64,
}

/// What an empty database is said to take: a page.
const EMPTY_BYTES: u64 = 4096;

impl Sizes {
    /// All that is stored.
    pub fn used_bytes(&self) -> u64 {
        self.logical_bytes.saturating_add(self.other_bytes)
    }

    /// What counts against a quota.
    pub fn counted_bytes(&self) -> u64 {
        self.used_bytes().saturating_sub(self.kept_bytes)
    }

    /// What clients are told, for all of it and for what is in use: what compaction frees is free at once. Never 0, as
    /// etcd's never is, for they divide by it (`etcdctl endpoint status` does).
    pub fn reported_bytes(&self) -> u64 {
        self.counted_bytes().saturating_add(EMPTY_BYTES)
    }
}

/// Settings of the store.
#[derive(Clone, Debug)]
pub struct MvccOptions {
    /// How many bytes of records that the engine already has stay in memory as well.
    pub ring_bytes: usize,
    /// How many births and deaths of keys are remembered, for counting at past revisions.
    pub births_max: usize,
}

impl Default for MvccOptions {
    fn default() -> Self {
        Self {
            ring_bytes: 8 << 20,
            births_max: BIRTHS_MAX,
        }
    }
}

/// The store: the only writer.
///
/// ```
/// use rusd_proto::ids::{LeaseId, Revision};
/// use rusd_storage::engine::{Engine, Memory};
/// use rusd_storage::{LogPosition, MvccOptions, MvccStore, ReadAt};
/// use std::sync::Arc;
///
/// let engine = Arc::new(Memory::new());
/// let mut store = MvccStore::open(engine.clone(), MvccOptions::default())?;
/// let mut txn = store.begin();
/// txn.put(b"k", b"v", LeaseId::NONE);
/// assert_eq!(txn.end().revision, Some(Revision(2)));
///
/// store.seal(LogPosition { index: 5, term: 1 });
/// store.publish();
/// let sealed = store.take_sealed().expect("something was sealed");
/// engine.write(&sealed.batch)?;
/// store.wrote(sealed.seq);
///
/// let again = MvccStore::open(engine, MvccOptions::default())?;
/// assert_eq!((again.revision(), again.applied().index), (Revision(2), 5));
/// # Ok::<(), rusd_storage::StorageError>(())
/// ```
pub struct MvccStore {
    options: MvccOptions,
    shared: Arc<Shared>,
    published: Arc<ArcSwap<ReadView>>,
    index: KeyIndex,
    revision: Revision,
    compacted: Revision,
    /// The last compacted revision whose superseded records are all removed.
    compact_finished: Revision,
    /// The last compaction, until somebody takes it to hash it.
    compaction_hash: Option<CompactionHash>,
    /// What compaction has still to remove from the engine.
    removal: Removal,
    kept: kept::Kept,
    /// The most records that it collects at once.
    collected_max: usize,
    applied: LogPosition,
    logical_bytes: u64,
    other_bytes: u64,
    records: u64,
    /// Written since the last seal.
    pending: WriteBatch,
    /// Sealed and not yet taken.
    sealed: WriteBatch,
    /// Something was sealed since the last take, if only the applied index.
    sealed_any: bool,
    /// The revision as of the last seal.
    sealed_revision: Revision,
    next_seq: u64,
    /// Taken and not yet written.
    taken: VecDeque<Taken>,
    taken_bytes: usize,
    key_buffer: BytesMut,
    /// Deletes of so many keys are done in bulk.
    bulk_keys_min: u64,
    /// From the stored index, until they are taken.
    leased_keys: Option<LeasedKeys>,
    /// About what the key index took when it was given up, if it was.
    freed_index_bytes: Option<u64>,
}

/// A batch that somebody is writing.
struct Taken {
    seq: u64,
    revision: Revision,
    bytes: usize,
}

impl MvccStore {
    /// Lowers [`MvccOptions::ring_bytes`]. Call it before the first write.
    pub fn limit_ring(&mut self, bytes: usize) {
        let mut ring = self.shared.ring.write();
        ring.bytes_max = ring.bytes_max.min(bytes);
    }

    /// Opens the store that `engine` holds (an empty engine is an empty store) and rebuilds the key index.
    pub fn open(engine: Arc<dyn Engine>, options: MvccOptions) -> StorageResult<Self> {
        Self::open_within(engine, options, &|_| true)
    }

    /// As [`open`](Self::open), but loads the key index from the engine's [`IndexFiles`](crate::engine::IndexFiles),
    /// and reads no records. Damage to a record then shows when it is read, or in a [`Scrub`]. Without a usable index
    /// it reads all records, and stores the index if the engine is large.
    pub fn open_indexed(engine: Arc<dyn Engine>, options: MvccOptions) -> StorageResult<Self> {
        Self::open_indexed_within(engine, options, &|_| true)
    }

    fn of(engine: Arc<dyn Engine>, options: MvccOptions, opened: Opened) -> Self {
        let mut pending = WriteBatch::new();
        if opened.meta.format.is_none() {
            meta::put_format(&mut pending);
        }
        let shared = Arc::new(Shared::new(
            engine,
            opened.revision,
            opened.compacted,
            options.ring_bytes,
        ));
        *shared.gaps.write() = opened.gaps.found;
        let view = ReadView {
            shared: Arc::clone(&shared),
            index: opened.index.view().clone(),
            revision: opened.revision,
            compacted: opened.compacted,
            applied: opened.meta.applied,
            sizes: Sizes::default(),
        };
        let mut store = Self {
            options,
            shared,
            published: Arc::new(ArcSwap::from_pointee(view)),
            index: opened.index,
            revision: opened.revision,
            compacted: opened.compacted,
            compact_finished: opened.meta.compact_finished.unwrap_or(NEVER_COMPACTED),
            compaction_hash: None,
            removal: opened.removal,
            kept: kept::Kept::default(),
            collected_max: removal::COLLECTED_MAX,
            applied: opened.meta.applied,
            logical_bytes: opened.logical_bytes,
            other_bytes: 0,
            records: opened.records,
            pending,
            sealed: WriteBatch::new(),
            sealed_any: false,
            sealed_revision: opened.revision,
            next_seq: 1,
            taken: VecDeque::new(),
            taken_bytes: 0,
            key_buffer: BytesMut::with_capacity(KEY_BUFFER_BYTES),
            bulk_keys_min: u64::MAX,
            // Without an index, nobody is to collect them from the records.
            leased_keys: (!opened.has_index).then(Vec::new),
            freed_index_bytes: (!opened.has_index).then_some(opened.index_bytes),
        };
        store.publish();
        store
    }

    /// The options that it was opened with.
    pub fn options(&self) -> &MvccOptions {
        &self.options
    }

    /// Replaces the whole store with the one that `engine` holds. Existing [`Views`] see the new store. On an error
    /// nothing changes.
    pub fn reopen(&mut self, engine: Arc<dyn Engine>) -> StorageResult<()> {
        let mut opened = Self::open(engine, self.options.clone())?;
        opened.next_seq = self.next_seq;
        opened.inherit(self);
        *self = opened;
        Ok(())
    }

    /// Takes over the bounds and the readers of `older`.
    fn inherit(&mut self, older: &Self) {
        self.published = Arc::clone(&older.published);
        (self.bulk_keys_min, self.collected_max) = (older.bulk_keys_min, older.collected_max);
        let ring_bytes = older.shared.ring.read().bytes_max;
        self.limit_ring(ring_bytes);
        self.publish();
    }

    /// Goes on with another engine that holds the same (a rewrite was switched in).
    pub fn replace_engine(&mut self, engine: Arc<dyn Engine>) {
        self.shared.replace_engine(engine);
    }

    /// The engine in use.
    pub fn engine(&self) -> Arc<dyn Engine> {
        self.shared.engine()
    }

    /// How far the log is contained: from the engine at open, then as last sealed.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// Begins a transaction at the current revision + 1. Nothing changes if nothing is written.
    pub fn begin(&mut self) -> WriteTxn<'_> {
        WriteTxn::new(self)
    }

    /// Makes everything up to here visible to readers. Seal first, so that the view carries the applied index.
    pub fn publish(&mut self) {
        self.published.store(Arc::new(self.view()));
    }

    /// For a store without readers: the published view has no keys until the next [`publish`](Self::publish). Writes
    /// then change the index in place, where they would copy each node that the view holds.
    pub fn withdraw_view(&mut self) {
        let index = KeyIndex::with_births(0).view().clone();
        self.published.store(Arc::new(ReadView {
            index,
            ..self.view()
        }));
    }

    fn view(&self) -> ReadView {
        ReadView {
            shared: Arc::clone(&self.shared),
            index: self.index.view().clone(),
            revision: self.revision,
            compacted: self.compacted,
            applied: self.applied,
            sizes: self.sizes(),
        }
    }

    /// The handle through which readers get the latest published view.
    pub fn views(&self) -> Views {
        Views {
            current: Arc::clone(&self.published),
        }
    }

    /// The pending batch: other trees put their records here, atomically with the keys. Never `kv_rev`, and never the
    /// notes of this store in `meta`.
    pub fn batch(&mut self) -> &mut WriteBatch {
        &mut self.pending
    }

    /// Says what all records of the other trees count for in [`Sizes`]. The store does not know: it only writes them.
    pub fn count_others(&mut self, bytes: u64) {
        self.other_bytes = bytes;
    }

    /// Closes what is pending, together with `applied`: the engine will have all of it or nothing.
    pub fn seal(&mut self, applied: LogPosition) {
        debug_assert!(self.applied.index <= applied.index);
        self.sealed.append(std::mem::take(&mut self.pending));
        self.applied = applied;
        self.sealed_any = true;
        self.sealed_revision = self.revision;
    }

    /// Everything sealed and not yet taken, as one batch. Batches must be written in the order they were taken.
    pub fn take_sealed(&mut self) -> Option<SealedBatch> {
        if !std::mem::take(&mut self.sealed_any) {
            return None;
        }
        let mut batch = std::mem::take(&mut self.sealed);
        meta::put_applied(&mut batch, self.applied, self.sealed_revision);
        let (seq, bytes) = (self.next_seq, batch.bytes());
        self.next_seq += 1;
        self.taken.push_back(Taken {
            seq,
            revision: self.sealed_revision,
            bytes,
        });
        self.taken_bytes += bytes;
        Some(SealedBatch { seq, batch, bytes })
    }

    /// The engine has every batch up to this one.
    pub fn wrote(&mut self, seq: u64) {
        while let Some(taken) = self.taken.front().filter(|taken| taken.seq <= seq) {
            self.taken_bytes -= taken.bytes;
            // Dropped after the lock is released: a bulk delete may hold much memory.
            let _written = self.shared.ring.write().wrote(taken.revision);
            self.taken.pop_front();
        }
    }

    /// Bytes that the engine does not have yet.
    pub fn unwritten_bytes(&self) -> usize {
        self.pending.bytes() + self.sealed.bytes() + self.taken_bytes
    }

    /// Logical sizes.
    pub fn sizes(&self) -> Sizes {
        let (keys, live_bytes) = self.index.view().measure(&KeyRange::all());
        Sizes {
            logical_bytes: self.logical_bytes,
            live_bytes,
            keys,
            records: self.records,
            other_bytes: self.other_bytes,
            kept_bytes: self.kept.bytes,
        }
    }

    /// Memory held by the key index and by the ring of recent records.
    pub fn memory_bytes(&self) -> (usize, usize) {
        (self.index.heap_bytes(), self.shared.ring.read().bytes())
    }
}

impl Readable for MvccStore {
    fn reading(&self) -> Reading<'_> {
        Reading {
            shared: &self.shared,
            index: self.index.view(),
            revision: self.revision,
            compacted: self.compacted,
        }
    }
}
