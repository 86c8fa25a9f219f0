//! What the writer and all readers of one store share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rusd_proto::ids::Revision;

use super::gaps::Gap;
use super::kept_hashes::CompactionHashes;
use super::pins::{Pins, ReadGuard};
use super::ring::Ring;
use crate::engine::{Engine, EngineError};
use crate::error::{StorageError, StorageResult};
use crate::record::Record;
use crate::revision::{REVISION_KEY_BYTES, RecordRevision};

/// How many records are looked up in the ring at a time, so that the writer does not wait long for it.
const RING_LOOKUPS: usize = 128;

/// The engine in use; a type of its own because what is swapped atomically must be sized.
struct Current(Arc<dyn Engine>);

pub(super) struct Shared {
    engine: ArcSwap<Current>,
    pub ring: RwLock<Ring>,
    /// In ascending order.
    pub gaps: RwLock<Vec<Gap>>,
    pub pins: Arc<Pins>,
    /// See [`Views::hold_for_watches`](super::Views::hold_for_watches).
    pub watch_hold: Mutex<Option<ReadGuard>>,
    /// The bytes of kept records under each prefix, as of the last [count](super::MvccStore::count_kept).
    pub kept_by_prefix: Mutex<BTreeMap<Bytes, u64>>,
    pub hashes: CompactionHashes,
    /// Of a store that another has replaced: dropped with its last view.
    pub last_read: OnceLock<Box<dyn Send + Sync>>,
}

impl Shared {
    pub(super) fn new(
        engine: Arc<dyn Engine>,
        revision: Revision,
        compacted: Revision,
        ring_bytes: usize,
    ) -> Self {
        let pins = Pins::default();
        pins.raise(compacted);
        Self {
            engine: ArcSwap::from_pointee(Current(engine)),
            ring: RwLock::new(Ring::new(revision, ring_bytes)),
            gaps: RwLock::default(),
            pins: Arc::new(pins),
            watch_hold: Mutex::default(),
            kept_by_prefix: Mutex::default(),
            hashes: CompactionHashes::default(),
            last_read: OnceLock::new(),
        }
    }

    pub(super) fn engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.engine.load().0)
    }

    pub(super) fn replace_engine(&self, engine: Arc<dyn Engine>) {
        self.engine.store(Arc::new(Current(engine)));
    }

    /// Reads from the engine, once more if it was replaced meanwhile: the old one may be closed by then.
    pub(super) fn with_engine<T>(
        &self,
        mut read: impl FnMut(&dyn Engine) -> Result<T, EngineError>,
    ) -> StorageResult<T> {
        let engine = self.engine.load();
        match read(engine.0.as_ref()) {
            Ok(value) => Ok(value),
            Err(error) => {
                let now = self.engine.load();
                if Arc::ptr_eq(&now.0, &engine.0) {
                    return Err(error.into());
                }
                Ok(read(now.0.as_ref())?)
            }
        }
    }

    /// The record of a put, that a read at `at` found alive.
    pub(super) fn record(&self, revision: RecordRevision, at: Revision) -> StorageResult<Record> {
        if let Some(record) = self.ring.read().get(revision) {
            return Ok(Record {
                bytes: record.event.clone(),
            });
        }
        let (key, length) = revision.engine_key(false);
        let found = self.with_engine(|engine| engine.get(&key[..length]))?;
        let bytes = found.ok_or_else(|| self.missing(revision, at))?;
        Ok(Record { bytes })
    }

    /// The records of different puts that a read at `at` found alive, in the order of `revisions`. What is stored
    /// together is read together, whatever the order. `known` has those that are nowhere else yet.
    pub(super) fn records(
        &self,
        revisions: &[RecordRevision],
        at: Revision,
        known: impl Fn(RecordRevision) -> Option<Record>,
    ) -> StorageResult<Vec<Record>> {
        let mut records = vec![Record::default(); revisions.len()];
        let mut rest: Vec<([u8; REVISION_KEY_BYTES + 1], usize)> = Vec::new();
        for (number, part) in revisions.chunks(RING_LOOKUPS).enumerate() {
            let ring = self.ring.read();
            for (place, &revision) in (number * RING_LOOKUPS..).zip(part) {
                if let Some(record) = known(revision) {
                    records[place] = record;
                } else if let Some(record) = ring.get(revision) {
                    records[place].bytes = record.event.clone();
                } else {
                    rest.push((revision.engine_key(false).0, place));
                }
            }
        }
        if rest.is_empty() {
            return Ok(records);
        }
        rest.sort_unstable();
        let keys: Vec<&[u8]> = rest
            .iter()
            .map(|(key, _)| &key[..REVISION_KEY_BYTES])
            .collect();
        let values = self.with_engine(|engine| engine.get_many(&keys))?;
        for ((_, place), value) in rest.iter().zip(values) {
            records[*place].bytes = value.ok_or_else(|| self.missing(revisions[*place], at))?;
        }
        Ok(records)
    }

    /// What it means that the engine lacks a record.
    fn missing(&self, revision: RecordRevision, at: Revision) -> StorageError {
        if at < self.pins.floor() {
            return StorageError::Superseded;
        }
        let error = StorageError::Damaged(format!("the record of revision {revision} is missing"));
        // The next start then reads all records, and finds whether the engine or the index was wrong.
        if let Some(index) = self.engine().index_files() {
            index.discard(&error);
        }
        error
    }
}

pub(super) fn damaged_key(key: &[u8]) -> StorageError {
    StorageError::Damaged(format!("{key:02x?} is not the key of a record"))
}
