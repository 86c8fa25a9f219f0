//! An incremental checkpoint under way: it copies the small trees, and the records that the [`Parts`] lack.
//!
//! It runs between the batches of the engine writer, as a [`Copy`] does. It is finished when the small trees and the
//! parts add up to the live engine's tally. If they do not, the parts are compared with the engine once. If they still
//! do not, the engine is damaged.
//!
//! A full page is compressed on another thread, and joins the parts in the next step. If its records or its gap
//! have changed meanwhile, that step reads and compresses a page itself. So every second step makes progress.

use super::compressor::Compressor;
use super::copy::{Copy, CopyError, Damage, PAGE_BYTES, read_records};
use rusd_storage::StorageError;
use rusd_storage::engine::{CheckpointFile, Engine, PartPage, Parts, Tally, Tree, WriteBatch};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// What looking into a gap counts for.
const SEEK_BYTES: usize = 8 << 10;
/// One checkpoint rewrites so many bytes of sparse parts, or so many times its new records. That bounds disk use,
/// and keeps up with overwrites: rewriting a part of which a quarter is removed copies three times what it frees.
const REWRITTEN_BYTES_MIN: u64 = 256 << 20;
const REWRITTEN_PER_NEW: u64 = 4;

enum Reconciling {
    NotBegun,
    /// The parts below this key are compared.
    At(Vec<u8>),
    Done,
}

/// The page that the compressor has.
struct Ahead {
    /// From the start of its gap to the end of its records.
    keys: Range<Vec<u8>>,
    is_changed: bool,
}

pub(super) struct Increment {
    live: Arc<dyn Engine>,
    small_trees: Copy<CheckpointFile>,
    has_small_trees: bool,
    /// The gaps below this key are filled.
    cursor: Vec<u8>,
    /// [`Parts::discarded`] when the cursor began.
    discarded: u64,
    reconciling: Reconciling,
    page_bytes: usize,
    /// None if its thread could not be started.
    compressor: Option<Compressor>,
    ahead: Option<Ahead>,
    /// What the compressor took for the page that the last step has collected.
    pub(super) compression_time: Duration,
}

impl Increment {
    pub(super) fn begin(live: Arc<dyn Engine>, file: CheckpointFile, parts: &mut Parts) -> Self {
        parts.discard_disturbed();
        parts.write_removals();
        let new_bytes = missing_bytes(&*live, parts, Tally::default());
        let rewritten = new_bytes.saturating_mul(REWRITTEN_PER_NEW);
        parts.discard_sparse(rewritten.max(REWRITTEN_BYTES_MIN), new_bytes);
        Self {
            small_trees: Copy::begin(live.clone(), file, Damage::Refused).of_small_trees(),
            live,
            has_small_trees: false,
            cursor: Vec::new(),
            discarded: parts.discarded(),
            reconciling: Reconciling::NotBegun,
            page_bytes: PAGE_BYTES,
            compressor: Compressor::spawn().ok(),
            ahead: None,
            compression_time: Duration::ZERO,
        }
    }

    /// As [`Copy::tee`]. The parts are told of every batch in any case.
    pub(super) fn tee(&mut self, batch: &WriteBatch) -> Result<(), CopyError> {
        if let Some(Ahead { keys, is_changed }) = &mut self.ahead {
            let keys = &keys.start[..]..&keys.end[..];
            *is_changed |= batch.ops().iter().any(|op| keys.contains(&&op.key()[..]));
        }
        self.small_trees.tee(batch)
    }

    /// Whether the next step compares a whole part with the engine, instead of copying a page.
    pub(super) fn is_reconciling(&self) -> bool {
        matches!(self.reconciling, Reconciling::At(_))
    }

    /// Does a page of work; true when the checkpoint holds what the live engine holds.
    pub(super) fn step(&mut self, parts: &mut Parts) -> Result<bool, CopyError> {
        self.compression_time = Duration::ZERO;
        let missing = missing_bytes(&*self.live, parts, self.small_trees.tally());
        parts.check_room(missing).map_err(CopyError::Copy)?;
        if !self.has_small_trees {
            self.has_small_trees = self.small_trees.step()?;
            return Ok(false);
        }
        if let Reconciling::At(cursor) = &self.reconciling {
            let next = parts.reconcile(&*self.live, cursor);
            let next = next.map_err(CopyError::Live)?;
            self.reconciling = next.map_or(Reconciling::Done, Reconciling::At);
            return Ok(false);
        }
        if !self.fill_gaps(parts)? {
            return Ok(false);
        }
        parts.write_removals();
        self.cursor.clear();
        let has_new_gaps =
            std::mem::replace(&mut self.discarded, parts.discarded()) < self.discarded;
        let (found, live) = (self.tally(parts), self.live.tally());
        match (live.filter(|live| *live != found), &self.reconciling) {
            (None, _) => return Ok(true),
            (Some(_), _) if has_new_gaps => {}
            (Some(live), Reconciling::Done) => {
                let reason = format!("it has to hold {live}, and the checkpoint found {found}");
                return Err(CopyError::Damaged(StorageError::Damaged(reason)));
            }
            (Some(_), _) => {
                tracing::info!(
                    "comparing the checkpoint with the storage, to find what was compacted before the start"
                );
                self.reconciling = Reconciling::At(Vec::new());
            }
        }
        Ok(false)
    }

    /// Adds the page that the compressor has to the parts. False if it had to be dropped.
    fn load_ahead(&mut self, parts: &mut Parts) -> Result<bool, CopyError> {
        let Some(ahead) = self.ahead.take() else {
            return Ok(true);
        };
        let Some((frame, took)) = self.compressor.as_ref().and_then(Compressor::finish) else {
            return Ok(false);
        };
        self.compression_time = took;
        if ahead.is_changed || parts.gap_from(&self.cursor).start != ahead.keys.start {
            return Ok(false);
        }
        parts.load_frame(frame).map_err(CopyError::Copy)?;
        self.cursor = ahead.keys.start;
        Ok(true)
    }

    /// Copies records of the gaps from the cursor on. True if it has reached the last record.
    fn fill_gaps(&mut self, parts: &mut Parts) -> Result<bool, CopyError> {
        let (may_defer, mut left) = (self.load_ahead(parts)?, self.page_bytes);
        while left > 0 {
            let gap = parts.gap_from(&self.cursor);
            let mut page = PartPage::with_capacity(self.page_bytes);
            let keys = &gap.start[..]..&gap.end[..];
            read_records(&*self.live, keys, Damage::Refused, |key, value| {
                page.add(key, value);
                page.bytes() < self.page_bytes
            })?;
            let ends_gap = page.bytes() < self.page_bytes;
            if let Some(compressor) = self.compressor.as_ref().filter(|_| may_defer && !ends_gap) {
                self.ahead = Some(Ahead {
                    keys: gap.start..page.end().to_vec(),
                    is_changed: false,
                });
                compressor.start(page);
                break;
            }
            left = left.saturating_sub(page.bytes().max(SEEK_BYTES));
            parts.load_frame(page.compress()).map_err(CopyError::Copy)?;
            self.cursor = match ends_gap {
                true if gap.end == Tree::KvRev.range().1 => return Ok(true),
                true => gap.end,
                // The part that has taken the page covers it now.
                false => gap.start,
            };
        }
        Ok(false)
    }

    fn tally(&self, parts: &Parts) -> Tally {
        parts.tally_with(self.small_trees.tally())
    }

    /// The file of the small trees, and the tally of the whole checkpoint.
    pub(super) fn end(self, parts: &Parts) -> (CheckpointFile, Tally) {
        let tally = self.tally(parts);
        (self.small_trees.end().0, tally)
    }
}

/// About how many bytes of the engine are neither in the parts nor in `copied`.
fn missing_bytes(live: &dyn Engine, parts: &Parts, copied: Tally) -> u64 {
    let live = live.tally().unwrap_or_default();
    live.bytes.saturating_sub(parts.tally_with(copied).bytes)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_storage::engine::{EngineDir, EngineKind, EngineOptions, Replacement};
    use rusd_storage::{KeyRange, LogPosition, MvccOptions, MvccStore, ReadAt};
    use std::collections::HashMap;
    use std::path::{Path, PathBuf};

    const PART_BYTES: u64 = 8000;
    const VALUE_BYTES: u64 = 200;
    const KEYS: u64 = 1000;

    struct Member {
        base: PathBuf,
        engines: EngineDir,
        parts: Parts,
        store: MvccStore,
        random: u64,
    }

    impl Member {
        fn start(base: &Path, kind: EngineKind) -> Self {
            let engines = EngineDir::open(base, &EngineOptions::new(kind)).unwrap();
            let store = MvccStore::open(engines.engine(), MvccOptions::default()).unwrap();
            Self {
                base: base.to_owned(),
                parts: engines.checkpoint_parts(PART_BYTES),
                random: store.applied().index + 1,
                engines,
                store,
            }
        }

        fn restart(self) -> Self {
            let (base, kind) = (self.base.clone(), self.engines.options().kind);
            self.engines.engine().close().unwrap();
            drop(self);
            Self::start(&base, kind)
        }

        fn random(&mut self) -> u64 {
            self.random ^= self.random << 13;
            self.random ^= self.random >> 7;
            self.random ^= self.random << 17;
            self.random
        }

        fn put(&mut self, key: u64) {
            let words = (0..VALUE_BYTES / 8).flat_map(|_| self.random().to_be_bytes());
            let value: Vec<u8> = words.collect();
            let mut txn = self.store.begin();
            txn.put(&key.to_be_bytes(), &value, 0);
            txn.end();
        }

        /// Overwrites and deletes some keys, and compacts.
        fn churn(&mut self, keys: u64, increment: Option<&mut Increment>) {
            for _ in 0..keys {
                let key = self.random() % KEYS;
                self.put(key);
            }
            let key = (self.random() % KEYS).to_be_bytes().to_vec();
            let mut txn = self.store.begin();
            txn.delete(&KeyRange::One(key.into())).unwrap();
            txn.end();
            self.store.compact(self.store.revision()).unwrap();
            while !self.store.compact_step(1000).unwrap().finished {}
            self.write(increment);
        }

        fn write(&mut self, increment: Option<&mut Increment>) {
            let index = self.store.applied().index + 1;
            self.store.seal(LogPosition { index, term: 1 });
            let (sealed, live) = (self.store.take_sealed().unwrap(), self.engines.engine());
            self.parts.note(&*live, &sealed.batch).unwrap();
            if let Some(increment) = increment {
                increment.tee(&sealed.batch).unwrap();
            }
            live.write(&sealed.batch).unwrap();
            self.store.wrote(sealed.seq);
        }

        fn sizes(&self) -> HashMap<PathBuf, u64> {
            let entries = std::fs::read_dir(self.base.join("checkpoint-parts"));
            let entries = entries.into_iter().flatten().map(Result::unwrap);
            let size = |entry: std::fs::DirEntry| (entry.path(), entry.metadata().unwrap().len());
            entries.map(size).collect()
        }

        /// Makes a checkpoint while writes go on, and restores it. Returns the bytes that it has written to the parts,
        /// their peak, and whether they were compared with the engine.
        fn checkpoint(&mut self) -> (u64, u64, bool) {
            let (before, live) = (self.sizes(), self.engines.engine());
            let file = self.engines.begin_incremental_checkpoint().unwrap();
            let mut increment = Increment::begin(live.clone(), file, &mut self.parts);
            increment.page_bytes = 3000;
            while !increment.step(&mut self.parts).unwrap() {
                self.churn(1, Some(&mut increment));
            }
            let is_reconciled = matches!(increment.reconciling, Reconciling::Done);
            let (file, tally) = increment.end(&self.parts);
            let mut sealed = self.parts.seal(&file).unwrap();
            let LogPosition { index, term } = self.store.applied();
            // Removals reach the files while they are read back.
            self.churn(2, None);
            self.parts.write_removals();
            sealed.prove(&|| true).unwrap();
            self.parts.proven(sealed);
            let peak = self.sizes();
            let proven = file.prove(&tally, &|| true).unwrap();
            let made = self.engines.complete_checkpoint(proven, index, term);

            let options = EngineOptions::new(EngineKind::Redb);
            let copy = Replacement::begin(&self.base, &options, Some(&made.unwrap())).unwrap();
            let store = MvccStore::open(copy.engine().clone(), MvccOptions::default()).unwrap();
            assert_eq!(store.applied().index, index);
            assert_eq!(copy.engine().tally(), Some(tally));
            copy.abandon().unwrap();
            let grown = |(path, bytes): (&PathBuf, &u64)| {
                bytes.saturating_sub(before.get(path).copied().unwrap_or(0))
            };
            (
                peak.iter().map(grown).sum(),
                peak.values().sum(),
                is_reconciled,
            )
        }
    }

    fn only_changes_are_written(kind: EngineKind) {
        const DATA_BYTES: u64 = KEYS * VALUE_BYTES;
        let base = tempfile::tempdir().unwrap();
        let mut member = Member::start(base.path(), kind);
        (0..KEYS).for_each(|key| member.put(key));
        member.write(None);
        assert!(member.checkpoint().0 > DATA_BYTES);

        member.churn(10, None);
        let (written, _, is_reconciled) = member.checkpoint();
        assert!(written < DATA_BYTES / 10 && !is_reconciled, "{written}");

        // The restart loses the removals since the checkpoint. They are found again, and not by copying all.
        member.churn(10, None);
        member = member.restart();
        let (written, _, is_reconciled) = member.checkpoint();
        assert!(written < DATA_BYTES / 2 && is_reconciled, "{written}");

        // Every key is overwritten about twice, and the copy does not grow with that.
        for _ in 0..16 {
            member.churn(KEYS / 10, None);
            let (_, peak, is_reconciled) = member.checkpoint();
            assert!(peak < 5 * DATA_BYTES / 2 && !is_reconciled, "{peak}");
        }
        let at_rest: u64 = member.sizes().values().sum();
        assert!(at_rest < 7 * DATA_BYTES / 4, "{at_rest}");
    }

    /// `disturb` runs while the compressor has a page in the middle of the records, and gets its first key.
    fn a_disturbed_page_is_read_again(disturb: fn(&mut Member, u64)) {
        let base = tempfile::tempdir().unwrap();
        let mut member = Member::start(base.path(), EngineKind::Store);
        (0..200).for_each(|key| member.put(key));
        member.write(None);
        let file = member.engines.begin_incremental_checkpoint().unwrap();
        let mut increment = Increment::begin(member.engines.engine(), file, &mut member.parts);
        increment.page_bytes = 3000;
        (0..6).for_each(|_| assert!(!increment.step(&mut member.parts).unwrap()));
        let loaded = member.parts.tally_with(Tally::default()).records;
        assert!(loaded > 0 && increment.ahead.is_some());
        disturb(&mut member, loaded);
        member.churn(0, Some(&mut increment));
        assert!(!increment.step(&mut member.parts).unwrap() && increment.ahead.is_none());
        assert!((0..100).any(|_| increment.step(&mut member.parts).unwrap()));
        assert!(matches!(increment.reconciling, Reconciling::NotBegun));
    }

    #[test]
    fn a_page_that_is_compacted_while_it_is_compressed_is_read_again() {
        a_disturbed_page_is_read_again(Member::put);
    }

    #[test]
    fn a_page_whose_gap_grows_while_it_is_compressed_is_read_again() {
        a_disturbed_page_is_read_again(|member, _| member.parts.clear());
    }

    #[test]
    fn only_changes_are_written_with_redb() {
        only_changes_are_written(EngineKind::Redb);
    }

    #[test]
    fn only_changes_are_written_with_store() {
        only_changes_are_written(EngineKind::Store);
    }

    #[test]
    fn only_changes_are_written_with_sled() {
        only_changes_are_written(EngineKind::Sled);
    }
}
