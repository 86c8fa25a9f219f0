//! The key index on disk, so that a start need not read the records.
//!
//! ```text
//!   index/base            the entries of one state of the engine, by key and then by revision
//!   index/journal-000007  the changes since, one frame for each write; the numbers have no gaps
//!
//!   base     := "rusd index base format 1\n" | frame(sum u128 | next journal u64) | frame(keyed+)* | frame()
//!   keyed    := shared | length | rest of the key | entry         shared: bytes in common with the key before
//!   journal  := "rusd index journal format 1\n" | frame(sum before u128 | sum after u128 | change*)*
//!   change   := 1 | length | key | entry                          a record was added
//!             | 0 | main u64 | sub u32                            a record was removed
//!   entry    := main | sub | version | main - create | record size | lease        version 0 is a tombstone
//! ```
//!
//! Numbers without a type are varints. A `sum` is that of the engine's [`Tally`], and so identifies all of its content.
//! The index is used only if its frames form a chain from the base to the sum that the engine has now. A stale, torn or
//! foreign index has no such chain.
//!
//! The index follows the engine's writes, not the index in memory. Whatever fills an engine therefore leaves a correct
//! index, and no reader or compaction waits for it. A frame is written before its batch, so after a kill the journal is
//! never behind the engine. It is synced with the engine. A thread merges the journals that the engine has made durable
//! into a new base.
//!
//! The index is only a cache. On any error it is removed, and the next start reads the records and writes it again.

mod base;
mod entry;
mod journal;
mod merge;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use self::base::{BaseReader, BaseWriter, Head};
pub(crate) use self::entry::IndexEntry;
use self::journal::Journal;
use self::merge::{MergeSizes, Merger};
use super::frames::invalid;
use super::{Direction, Engine, EngineError, Op, Tally, Tree, WriteBatch, files};

/// The directory of the index, in that of the engine.
const DIR: &str = "index";

/// When an engine keeps its key index on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexPolicy {
    /// A smaller engine has no index: reading all of it is quick, and verifies more.
    pub engine_bytes_min: u64,
    /// The size of one journal file.
    pub journal_bytes: u64,
}

impl Default for IndexPolicy {
    fn default() -> Self {
        Self {
            engine_bytes_min: 32 << 20,
            journal_bytes: 4 << 20,
        }
    }
}

enum State {
    /// The engine is too small. It gets an index when it has grown.
    Small,
    /// There is none until a start writes it.
    Missing,
    Current(Box<Current>),
}

struct Current {
    journal: Journal,
    merger: Merger,
}

/// The key index of an engine, on disk. The engine keeps it current, and
/// [`MvccStore::open_indexed`](crate::MvccStore::open_indexed) reads it.
pub struct IndexFiles {
    dir: PathBuf,
    policy: IndexPolicy,
    state: Mutex<State>,
    was_loaded: AtomicBool,
    merge_bytes_max: AtomicU64,
}

impl IndexFiles {
    /// Whether the engine in this directory has an index, usable or not.
    pub(super) fn exist(engine_dir: &Path) -> bool {
        base::exists(&engine_dir.join(DIR))
    }

    /// Continues the index of an engine that holds `tally`. Removes one that does not match.
    pub(super) fn open(engine_dir: &Path, policy: IndexPolicy, tally: &Tally) -> Self {
        let index = Self {
            dir: engine_dir.join(DIR),
            policy,
            state: Mutex::new(State::Missing),
            was_loaded: AtomicBool::new(false),
            merge_bytes_max: AtomicU64::new(u64::MAX),
        };
        index.remove_if_small(tally);
        let mut state = index.state.lock();
        if matches!(*state, State::Missing) && index.dir.exists() {
            match index.resume(tally) {
                Ok(journal) => *state = index.current(journal),
                Err(error) => index.give_up(&mut state, &error),
            }
        }
        drop(state);
        index
    }

    /// Bounds the journals that one merge sorts in memory.
    pub(super) fn limit_merges(&self, bytes: u64) {
        self.merge_bytes_max.store(bytes, Ordering::Relaxed);
    }

    fn merge_sizes(&self) -> MergeSizes {
        MergeSizes::new(self.policy, self.merge_bytes_max.load(Ordering::Relaxed))
    }

    fn resume(&self, tally: &Tally) -> io::Result<Journal> {
        base::remove_temporary(&self.dir)?;
        let base = BaseReader::open(&self.dir)?.head;
        Journal::resume(&self.dir, base, tally.sum, self.policy.journal_bytes)
    }

    fn current(&self, journal: Journal) -> State {
        let merger = Merger::new(&self.dir);
        State::Current(Box::new(Current { journal, merger }))
    }

    /// Whether a store was opened from this index, so that its records have not been verified since the start.
    pub fn was_loaded(&self) -> bool {
        self.was_loaded.load(Ordering::Relaxed)
    }

    /// Removes the index, so that the next start reads and verifies all records.
    pub fn discard(&self, reason: &dyn Display) {
        let mut state = self.state.lock();
        if matches!(*state, State::Current(_)) {
            self.give_up(&mut state, reason);
        }
    }

    fn give_up(&self, state: &mut State, reason: &dyn Display) {
        let path = self.dir.display();
        tracing::warn!(%path, %reason, "discarding the stored key index; a start rebuilds it from the records");
        self.remove(state);
    }

    fn remove(&self, state: &mut State) {
        // Stops the merge.
        *state = State::Missing;
        if self.dir.exists()
            && let Err(error) = files::remove_tree(&self.dir)
        {
            let path = self.dir.display();
            tracing::warn!(%path, %error, "cannot remove the stored key index");
        }
    }

    /// Runs `work` if there is an index, and gives the index up if that fails.
    fn attempt<T>(
        &self,
        state: &mut State,
        work: impl FnOnce(&mut Current) -> io::Result<T>,
    ) -> Option<T> {
        let State::Current(current) = state else {
            return None;
        };
        let result = work(current);
        result.map_err(|error| self.give_up(state, &error)).ok()
    }

    /// Records a batch that is about to take the engine from one tally to the other.
    pub(super) fn write(&self, batch: &WriteBatch, before: &Tally, after: &Tally) {
        self.attempt(&mut self.state.lock(), |Current { journal, .. }| {
            continues(journal, before)?;
            for op in batch.ops().iter().filter(|op| is_record(op.key())) {
                match op {
                    Op::Put { key, value } => journal.add(key, value)?,
                    Op::Delete { key } => journal.remove(key)?,
                }
            }
            journal.end_frame(after.sum)
        });
    }

    /// Begins to record a bulk load into an engine that holds `before`.
    pub(super) fn append(&self, before: &Tally) -> Appending<'_> {
        let mut state = self.state.lock();
        if before.records == 0 && matches!(*state, State::Small) {
            // A restore is one long load. Without an index from the start, all of it would be read again.
            self.begin(&mut state);
        }
        self.attempt(&mut state, |current| continues(&current.journal, before));
        Appending {
            index: self,
            state,
            sum: before.sum,
        }
    }

    /// Begins a new index, to which the caller adds all entries of an engine that holds `tally`. None if the engine is
    /// too small for one.
    pub(crate) fn rebuild(&self, tally: &Tally) -> Option<Appending<'_>> {
        if tally.bytes < self.policy.engine_bytes_min {
            return None;
        }
        let mut state = self.state.lock();
        self.begin(&mut state);
        Some(Appending {
            index: self,
            state,
            sum: 0,
        })
    }

    fn begin(&self, state: &mut State) {
        self.remove(state);
        match self.create() {
            Ok(journal) => *state = self.current(journal),
            Err(error) => self.give_up(state, &error),
        }
    }

    /// Removes the index of an engine that is too small for one.
    pub(super) fn remove_if_small(&self, tally: &Tally) {
        let mut state = self.state.lock();
        if tally.bytes < self.policy.engine_bytes_min && !matches!(*state, State::Small) {
            self.remove(&mut state);
            *state = State::Small;
        }
    }

    /// Creates the index of an empty engine.
    fn create(&self) -> io::Result<Journal> {
        let (sum, next_journal) = (0, 1);
        files::create_dir(&self.dir)?;
        self.dir.parent().map_or(Ok(()), files::sync_dir)?;
        BaseWriter::create(&self.dir, Head { sum, next_journal })?.finish()?;
        Journal::create(&self.dir, next_journal, sum, self.policy.journal_bytes)
    }

    /// Writes the first index of an engine that has just become large enough. `hidden` is not part of the tally.
    pub(super) fn create_if_grown(
        &self,
        engine: &dyn Engine,
        tally: &Tally,
        hidden: &[u8],
    ) -> Result<(), EngineError> {
        let is_small = matches!(*self.state.lock(), State::Small);
        let Some(mut index) = is_small.then(|| self.rebuild(tally)).flatten() else {
            return Ok(());
        };
        let mut found = Tally::default();
        engine.scan(b"", &[0xff], Direction::Forward, &mut |key, value| {
            if key != hidden {
                found.add(key, value);
                index.add(key, value, &found);
            }
            ControlFlow::Continue(())
        })?;
        index.finish();
        Ok(())
    }

    /// The number of the newest journal. Between two writes, the engine has all changes of the journals below it.
    pub(super) fn newest_journal(&self) -> u64 {
        let number = self.attempt(&mut self.state.lock(), |current| Ok(current.journal.number));
        number.unwrap_or(0)
    }

    /// The engine has become durable, with the changes of all journals below the number `end`.
    pub(super) fn persisted(&self, end: u64) {
        let unsynced = self.attempt(&mut self.state.lock(), |current| {
            current.merger.allow(end, self.merge_sizes())?;
            Ok(current.journal.take_unsynced())
        });
        // Without the lock: writes continue.
        if let Some(Err(error)) = unsynced.flatten().map(|file| files::sync_data(&file)) {
            self.discard(&error);
        }
    }

    /// The engine has been closed.
    pub(super) fn close(&self) {
        self.persisted(0);
        *self.state.lock() = State::Missing;
    }

    /// Visits the entries of an engine that holds `tally`, by key and then by revision. False if there is no usable
    /// index, or `visit` fails: what was visited must then be dropped.
    pub(crate) fn load(
        &self,
        tally: &Tally,
        visit: impl FnMut(&[u8], &IndexEntry) -> io::Result<()>,
    ) -> bool {
        let loaded = self.attempt(&mut self.state.lock(), |current| {
            current.merger.wait()?;
            let last = current.journal.number;
            merge::read_all(&self.dir, self.merge_sizes(), last, tally.sum, visit)
        });
        loaded.is_some()
    }

    /// Notes that a store serves from what [`load`](Self::load) has visited.
    pub(crate) fn note_loaded(&self) {
        self.was_loaded.store(true, Ordering::Relaxed);
    }
}

fn is_record(key: &[u8]) -> bool {
    key.first() == Some(&Tree::KvRev.prefix())
}

fn continues(journal: &Journal, tally: &Tally) -> io::Result<()> {
    match journal.sum == tally.sum {
        true => Ok(()),
        false => Err(invalid("it has missed a write to the engine")),
    }
}

/// Adds a long run of the engine's entries to the index.
pub(crate) struct Appending<'a> {
    index: &'a IndexFiles,
    state: MutexGuard<'a, State>,
    sum: u128,
}

impl Appending<'_> {
    /// Adds an entry of any tree. `after` counts it and all before it.
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8], after: &Tally) {
        self.sum = after.sum;
        if is_record(key) {
            self.index
                .attempt(&mut self.state, |Current { journal, .. }| {
                    journal.add(key, value)?;
                    match journal.has_full_frame() {
                        true => journal.end_frame(after.sum),
                        false => Ok(()),
                    }
                });
        }
    }

    /// Ends the run.
    pub(crate) fn finish(mut self) {
        let sum = self.sum;
        let end = |current: &mut Current| current.journal.end_frame(sum);
        self.index.attempt(&mut self.state, end);
    }
}
