//! What an engine holds, read as a whole: the key index, and whether anything is missing.
//!
//! A start without a stored index reads every record to rebuild it. It checks three things on the way, since an engine
//! may silently fall back to older pages where it finds damage:
//!
//! * each record is one that a store has written;
//! * above the compacted revision, each revision up to the applied one has its records 0, 1, 2, ... without a gap:
//!   compaction removes nothing there. Only the empty record of a [raise](super::gaps) may follow a gap;
//! * all that was read adds up to what the engine was last told to hold ([`Tally`]).

use std::ops::ControlFlow;

use rusd_proto::ids::Revision;

use super::gaps::GapFinder;
use super::memory::{IndexBuild, LEASED_KEY_BYTES, SLOT_BYTES};
use super::meta::{self, Meta};
use super::removal::Removal;
use super::{COUNT_MAX, FIRST_REVISION, IndexRoom, MvccOptions, NEVER_COMPACTED, shared};
use crate::engine::{Direction, Engine, Tally, Tree, WriteBatch};
use crate::error::{StorageError, StorageResult};
use crate::index::{KeyIndex, Removed};
use crate::key_range::KeyRange;
use crate::record::Fields;
use crate::revision::RecordRevision;

/// How many records the index is rebuilt from between two lines in the log.
const OPEN_LOG_RECORDS: u64 = 1_000_000;
/// How many records of an unfinished batch are removed in one write.
const DISCARDED_RECORDS: usize = 4096;
/// The index grows by about so much between two questions about memory.
const ROOM_STEP_BYTES: u64 = 1 << 20;
/// Beyond every key: their first byte is the prefix of a tree, an ASCII letter.
const END: &[u8] = &[0xff];

/// What a scan of the engine found.
pub(super) struct Opened {
    pub(super) meta: Meta,
    pub(super) index: KeyIndex,
    /// False once `index` was given up, and left empty.
    pub(super) has_index: bool,
    /// About what `index` takes.
    pub(super) index_bytes: u64,
    /// The records in `index` that name a lease, and the bytes of their keys.
    leased: (u64, u64),
    pub(super) removal: Removal,
    pub(super) gaps: GapFinder,
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) logical_bytes: u64,
    pub(super) records: u64,
    /// The last record, or what stands for the one before the first.
    pub(super) last: RecordRevision,
}

/// A record as the engine has it.
struct StoredRecord {
    revision: RecordRevision,
    fields: Fields,
    /// The revision that created the key, and its version, unless this is a tombstone.
    alive: Option<(Revision, i64)>,
}

impl StoredRecord {
    fn read(key: &[u8], value: &[u8]) -> StorageResult<Self> {
        let (revision, tombstone) =
            RecordRevision::from_engine_key(key).ok_or_else(|| shared::damaged_key(key))?;
        let mut fields = Fields::read(value)?;
        if value.is_empty() {
            // What `etcdutl snapshot restore --bump-revision` leaves. To etcd it is the empty key, which no client can
            // name, and which counts in every hash from then on.
            (fields.create, fields.modified, fields.version) =
                (revision.main.0, revision.main.0, 1);
        }
        let alive = (!tombstone).then_some((Revision(fields.create), fields.version));
        let impossible = |(create, version)| {
            Revision(fields.modified) != revision.main
                || create > revision.main
                || !(1..=COUNT_MAX).contains(&version)
        };
        if alive.is_some_and(impossible) {
            return Err(StorageError::Damaged(format!(
                "the record of revision {revision} is of another revision"
            )));
        }
        Ok(Self {
            revision,
            fields,
            alive,
        })
    }
}

/// Whether an entry of the engine can be what a store has written, as far as that shows in it alone:
/// [`Damaged`](StorageError::Damaged) if not, and then no store opens with it.
pub fn check_entry(key: &[u8], value: &[u8]) -> StorageResult<()> {
    match key.split_first() {
        Some((&prefix, _)) if prefix == Tree::KvRev.prefix() => {
            StoredRecord::read(key, value).map(drop)
        }
        _ => Ok(()),
    }
}

/// Removes what a crash has left of a batch that was written in parts. The mark goes last.
pub(super) fn discard_above(engine: &dyn Engine, revision: Revision) -> StorageResult<()> {
    tracing::info!(
        revision = revision.0,
        "discarding a partly written bulk delete; it is replayed from the log"
    );
    let mut start = RecordRevision::engine_floor(revision.next()).to_vec();
    let (_, end) = Tree::KvRev.range();
    loop {
        let mut batch = WriteBatch::new();
        engine.scan(&start, &end, Direction::Forward, &mut |key, _| {
            batch.delete(key.to_vec());
            match batch.len() < DISCARDED_RECORDS {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        let Some(last) = batch.ops().last() else {
            meta::delete_unfinished(&mut batch);
            return Ok(engine.write(&batch)?);
        };
        start = last.key().to_vec();
        engine.write(&batch)?;
    }
}

impl Opened {
    /// Reads the metadata, and no records.
    pub(super) fn empty(engine: &dyn Engine, options: &MvccOptions) -> StorageResult<Self> {
        let meta = Meta::read(engine)?;
        if let Some(format) = meta.format.filter(|&format| format != meta::FORMAT) {
            return Err(StorageError::Damaged(format!(
                "format {format} is not the format {} that this build reads",
                meta::FORMAT
            )));
        }
        let compacted = meta
            .compact_scheduled
            .max(meta.compact_finished)
            .unwrap_or(NEVER_COMPACTED);
        if meta.revision.max(compacted) > Revision(COUNT_MAX) {
            return Err(StorageError::Damaged(format!(
                "revision {} with compacted revision {compacted} was never reached",
                meta.revision
            )));
        }
        Ok(Self {
            meta,
            index: KeyIndex::with_births(options.births_max),
            has_index: true,
            index_bytes: 0,
            leased: (0, 0),
            revision: meta.revision.max(compacted).max(FIRST_REVISION),
            compacted,
            removal: Removal::default(),
            gaps: GapFinder::new(compacted),
            logical_bytes: 0,
            records: 0,
            last: RecordRevision {
                main: compacted.max(FIRST_REVISION),
                sub: 0,
            },
        })
    }

    /// Reads all records. With `stores_index`, also writes the key index of a large engine to disk.
    pub(super) fn read(
        engine: &dyn Engine,
        options: &MvccOptions,
        stores_index: bool,
        has_room: IndexRoom<'_>,
    ) -> StorageResult<Self> {
        let mut opened = Self::empty(engine, options)?;
        let files = engine.index_files().filter(|_| stores_index);
        let files = files.zip(engine.tally());
        let mut stored = files.and_then(|(files, tally)| files.rebuild(&tally));
        let mut found = Tally::default();
        let (mut result, mut asked_bytes) = (Ok(()), 0);
        engine.scan(b"", END, Direction::Forward, &mut |key, value| {
            found.add(key, value);
            if key.starts_with(&[Tree::KvRev.prefix()]) {
                result = opened.add(key, value);
            }
            if result.is_err() {
                return ControlFlow::Break(());
            }
            if opened.index_bytes >= asked_bytes + ROOM_STEP_BYTES {
                asked_bytes = opened.index_bytes;
                if !has_room(opened.build()) {
                    opened.index = KeyIndex::with_births(options.births_max);
                    opened.has_index = false;
                }
            }
            if let Some(stored) = &mut stored {
                stored.add(key, value, &found);
            }
            ControlFlow::Continue(())
        })?;
        result?;
        opened.check_end()?;
        // Only an index that is finished can match the engine, so a store that fails above is scanned again.
        if let Some(stored) = stored {
            stored.finish();
        }
        match engine.tally() {
            Some(told) if told != found => {
                return Err(StorageError::Damaged(format!(
                    "records are missing, or are not those that were stored: it holds {found}, and was last told to \
                     hold {told}"
                )));
            }
            _ => {}
        }
        if opened.meta.unfinished {
            discard_above(engine, opened.revision)?;
        }
        opened.log("rebuilt the key index");
        Ok(opened)
    }

    fn build(&self) -> IndexBuild {
        let leased_keys = self.index.view().size(&KeyRange::all()).leased_keys;
        let key_bytes = self.leased.1 / self.leased.0.max(1);
        IndexBuild {
            built_bytes: self.index_bytes,
            lease_bytes: leased_keys * (LEASED_KEY_BYTES + key_bytes),
        }
    }

    /// The record, if it is a tombstone that the last finished compaction has released from the index.
    pub(super) fn released(
        &self,
        revision: RecordRevision,
        tombstone: bool,
        record_bytes: usize,
    ) -> Option<Removed> {
        let record = Removed {
            revision,
            tombstone,
            record_bytes: record_bytes.try_into().ok()?,
            is_released: true,
        };
        (self.meta.compact_finished == Some(revision.main) && record.is_of_large_delete())
            .then_some(record)
    }

    pub(super) fn log(&self, message: &str) {
        if self.records > 0 && self.has_index {
            tracing::info!(
                revision = self.revision.0,
                compacted_revision = self.compacted.0,
                records = self.records,
                keys = self.index.view().measure(&KeyRange::all()).0,
                "{message}"
            );
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) -> StorageResult<()> {
        let StoredRecord {
            revision,
            fields,
            alive,
        } = StoredRecord::read(key, value)?;
        if self.meta.unfinished && revision.main > self.revision {
            return Ok(());
        }
        if self.meta.format.is_none() || revision.main > self.revision {
            return Err(StorageError::Damaged(format!(
                "the record of revision {revision} lies beyond the applied revision {}",
                self.meta.revision
            )));
        }
        let is_raise = value.is_empty() && alive.is_some() && revision.sub == 0;
        if value.is_empty() && !is_raise && revision.main > self.compacted {
            return Err(StorageError::Damaged(format!(
                "the record of revision {revision} is empty"
            )));
        }
        self.follow(revision, is_raise)?;
        self.gaps.note(revision.main, is_raise);
        let (name, is_leased) = (&value[fields.key], fields.lease != 0);
        match self.released(revision, alive.is_none(), value.len()) {
            _ if !self.has_index => {}
            Some(record) if self.index.lacks(name) => self.removal.postpone_one(record),
            _ => {
                self.index
                    .restore_record(name, revision, alive, value.len(), is_leased);
                self.index_bytes += SLOT_BYTES + name.len() as u64;
                if is_leased {
                    self.leased = (self.leased.0 + 1, self.leased.1 + name.len() as u64);
                }
            }
        }
        self.logical_bytes += (key.len() + value.len()) as u64;
        self.records += 1;
        if self.records.is_multiple_of(OPEN_LOG_RECORDS) && self.has_index {
            tracing::info!(
                records = self.records,
                revision = revision.main.0,
                "rebuilding the key index"
            );
        }
        Ok(())
    }

    /// Takes note of a record, which must be the next one if nothing may be missing before it.
    fn follow(&mut self, next: RecordRevision, is_raise: bool) -> StorageResult<()> {
        let last = std::mem::replace(&mut self.last, next);
        if next.main <= self.compacted {
            // The newest records of their keys: what lay between may be gone.
            self.last = last;
            return Ok(());
        }
        let of_same = next.main == last.main && next.sub == last.sub.saturating_add(1);
        let of_next = next.main.0 == last.main.0.saturating_add(1) && next.sub == 0;
        if of_same || of_next || is_raise {
            return Ok(());
        }
        Err(StorageError::Damaged(format!(
            "no record lies between revision {last} and {next}, and above the compacted revision {} none was removed",
            self.compacted
        )))
    }

    fn check_end(&self) -> StorageResult<()> {
        if self.last.main == self.revision {
            return Ok(());
        }
        Err(StorageError::Damaged(format!(
            "the last record is of revision {}, and the applied revision is {}",
            self.last.main, self.revision
        )))
    }
}
