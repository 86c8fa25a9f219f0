//! An online copy of the engine: into a fresh one for a defragmentation, into a file for a checkpoint.
//!
//! The engine writer copies the live engine in key order, a page at a time, and writes the batches that come
//! meanwhile between two pages. Every batch goes to the live engine as always; of its operations, those on keys
//! that the copy has passed go to the copy too, and it finds the others when it gets there. So when it has reached
//! the end the two hold the same, without a snapshot and without holding anything back:
//!
//! ```text
//!   keys   |---------- copied ----------| cursor |------- to be copied -------|
//!   batch    live engine, and copy                 live engine only
//! ```
//!
//! The copy counts what it is given. In the end that has to be what the live engine says it holds.
//!
//! The cost while it runs: one page in memory, and on disk the copy.

use bytes::Bytes;
use rusd_storage::engine::{
    CheckpointFile, Direction, Engine, EngineError, Op, Rewrite, Tally, Tree, WriteBatch,
};
use rusd_storage::{StorageError, check_entry};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use thiserror::Error;

/// Bytes copied before waiting batches get their turn: a few milliseconds' work.
pub(super) const PAGE_BYTES: usize = 1 << 20;
/// Pages after which the copy is made durable, so that little is left to wait for at its end.
const PERSIST_PAGES: u64 = 32;
/// Beyond every key: their first byte is the prefix of a tree, an ASCII letter.
const END: &[u8] = &[0xff];

/// Which of the two engines failed.
#[derive(Debug, Error)]
pub enum CopyError {
    /// The one that is copied.
    #[error("cannot read the storage to copy it: {0}")]
    Live(EngineError),
    /// What it holds makes no sense.
    #[error("the storage being copied is damaged: {0}")]
    Damaged(StorageError),
    /// The copy: the live engine is as it was.
    #[error("cannot write the copy: {0}")]
    Copy(EngineError),
}

/// What becomes of records that make no sense though their checksums, which end any copy if they are wrong, are right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// They are copied with the rest.
    Copied,
    /// They end the copy: a checkpoint takes the place of one that may still be whole.
    Refused,
}

/// What a copy is written to.
pub trait Target {
    /// Takes records above all that it has, in order.
    fn load(&mut self, records: Vec<(Bytes, Bytes)>) -> Result<(), EngineError>;

    /// Changes what it has.
    fn change(&mut self, changes: &WriteBatch) -> Result<(), EngineError>;

    /// Makes durable what it has, or most of it: whoever completes the copy sees to the rest.
    fn persist(&mut self) -> Result<(), EngineError>;

    /// A full disk would end the live engine and the log as well, so a copy ends before it is full.
    fn check_room(&self) -> Result<(), EngineError> {
        Ok(())
    }
}

impl<E: Engine> Target for Arc<E> {
    fn load(&mut self, records: Vec<(Bytes, Bytes)>) -> Result<(), EngineError> {
        self.bulk_load(&mut records.into_iter())
    }

    fn change(&mut self, changes: &WriteBatch) -> Result<(), EngineError> {
        self.write(changes)
    }

    fn persist(&mut self) -> Result<(), EngineError> {
        Engine::persist(&**self)
    }
}

impl Target for Rewrite {
    fn load(&mut self, records: Vec<(Bytes, Bytes)>) -> Result<(), EngineError> {
        self.engine().bulk_load(&mut records.into_iter())
    }

    fn change(&mut self, changes: &WriteBatch) -> Result<(), EngineError> {
        self.engine().write(changes)
    }

    fn persist(&mut self) -> Result<(), EngineError> {
        self.engine().persist()
    }

    fn check_room(&self) -> Result<(), EngineError> {
        Rewrite::check_room(self)
    }
}

impl Target for CheckpointFile {
    fn load(&mut self, records: Vec<(Bytes, Bytes)>) -> Result<(), EngineError> {
        CheckpointFile::load(self, &records)
    }

    fn change(&mut self, changes: &WriteBatch) -> Result<(), EngineError> {
        CheckpointFile::change(self, changes)
    }

    fn persist(&mut self) -> Result<(), EngineError> {
        CheckpointFile::persist(self)
    }

    fn check_room(&self) -> Result<(), EngineError> {
        CheckpointFile::check_room(self)
    }
}

/// A copy under way.
pub struct Copy<T> {
    live: Arc<dyn Engine>,
    target: T,
    damage: Damage,
    page_bytes: usize,
    /// Everything below is copied.
    cursor: Vec<u8>,
    /// Nothing is copied from here on.
    end: Vec<u8>,
    /// Of what is copied.
    tally: Tally,
    pages: u64,
}

impl<T: Target> Copy<T> {
    /// Begins to copy the live engine to where there is nothing yet.
    pub fn begin(live: Arc<dyn Engine>, target: T, damage: Damage) -> Self {
        Self {
            live,
            target,
            damage,
            page_bytes: PAGE_BYTES,
            cursor: Vec::new(),
            end: END.to_vec(),
            tally: Tally::default(),
            pages: 0,
        }
    }

    /// Copies so many bytes at a time, and the rest of the record that they end in.
    pub fn in_pages_of(mut self, page_bytes: usize) -> Self {
        self.page_bytes = page_bytes;
        self
    }

    /// Copies all trees but the records.
    pub(super) fn of_small_trees(mut self) -> Self {
        (self.end, _) = Tree::KvRev.range();
        self
    }

    pub(super) fn target(&self) -> &T {
        &self.target
    }

    /// Of what is copied so far.
    pub(super) fn tally(&self) -> Tally {
        self.tally
    }

    /// What it was copied to, and what that holds.
    pub fn end(self) -> (T, Tally) {
        (self.target, self.tally)
    }

    /// Copies a page; true when there is nothing left to copy.
    pub fn step(&mut self) -> Result<bool, CopyError> {
        self.target.check_room().map_err(CopyError::Copy)?;
        let page = self.read_page()?;
        let finished = page.bytes < self.page_bytes;
        self.target.load(page.records).map_err(CopyError::Copy)?;
        self.pages += 1;
        if finished {
            self.cursor = self.end.clone();
            self.compare()?;
        }
        if finished || self.pages.is_multiple_of(PERSIST_PAGES) {
            // At the end too, and not only when it is completed: up to here it is possible to give up.
            self.target.persist().map_err(CopyError::Copy)?;
            self.target.check_room().map_err(CopyError::Copy)?;
        }
        Ok(finished)
    }

    fn read_page(&mut self) -> Result<Page, CopyError> {
        let (mut page, keys) = (Page::default(), &self.cursor[..]..&self.end[..]);
        read_records(&*self.live, keys, self.damage, |key, value| {
            page.add(key, value);
            page.bytes < self.page_bytes
        })?;
        for (key, value) in &page.records {
            self.tally.add(key, value);
        }
        if let Some((last, _)) = page.records.last() {
            self.cursor = last.to_vec();
            self.cursor.push(0);
        }
        Ok(page)
    }

    fn compare(&self) -> Result<(), CopyError> {
        match self.live.tally() {
            Some(live) if self.end == END && live != self.tally => {
                Err(CopyError::Damaged(StorageError::Damaged(format!(
                    "records are missing: expected {live}, found {}",
                    self.tally
                ))))
            }
            _ => Ok(()),
        }
    }

    /// Repeats on the copy what a batch does to keys that are copied already. To be called before the live engine is
    /// given the batch.
    pub fn tee(&mut self, batch: &WriteBatch) -> Result<(), CopyError> {
        let mut passed = batch.empty_part();
        for op in batch.ops() {
            match op {
                Op::Put { key, value } if key[..] < self.cursor[..] => {
                    passed.put(key.clone(), value.clone())
                }
                Op::Delete { key } if key[..] < self.cursor[..] => passed.delete(key.clone()),
                Op::Put { .. } | Op::Delete { .. } => {}
            }
        }
        if passed.is_empty() {
            return Ok(());
        }
        let counted = self.tally.change(&*self.live, &passed);
        counted.map_err(CopyError::Live)?;
        self.target.change(&passed).map_err(CopyError::Copy)
    }
}

/// Gives `take` the records of a range, while it returns true.
pub(super) fn read_records(
    live: &dyn Engine,
    keys: Range<&[u8]>,
    damage: Damage,
    mut take: impl FnMut(&[u8], &[u8]) -> bool,
) -> Result<(), CopyError> {
    let (Range { start, end }, mut checked) = (keys, Ok(()));
    live.scan(start, end, Direction::Forward, &mut |key, value| {
        if damage == Damage::Refused {
            checked = check_entry(key, value);
        }
        match checked.is_ok() && take(key, value) {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    })
    .map_err(CopyError::Live)?;
    checked.map_err(CopyError::Damaged)
}

/// Records to be copied at once.
#[derive(Default)]
struct Page {
    records: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl Page {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.bytes += key.len() + value.len();
        let record = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        self.records.push(record);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_storage::engine::{EngineDir, EngineKind, EngineOptions, Tree};

    fn key(n: u32) -> Vec<u8> {
        Tree::KvRev.key(&n.to_be_bytes())
    }

    fn content(engine: &dyn Engine) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut all = Vec::new();
        let visit = &mut |key: &[u8], value: &[u8]| {
            all.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        engine.scan(&[], END, Direction::Forward, visit).unwrap();
        all
    }

    /// Writes go on during the copy, before and behind the cursor; the new engine ends up with the same.
    fn rewrite_under_writes(kind: EngineKind) {
        let base = tempfile::tempdir().unwrap();
        let engines = EngineDir::open(base.path(), &EngineOptions::new(kind)).unwrap();
        let live = engines.engine();
        let value = vec![7_u8; 3000];
        let mut batch = WriteBatch::new();
        for n in 0..2000 {
            batch.put(key(n), value.clone());
        }
        live.write(&batch).unwrap();
        let target = engines.begin_rewrite().unwrap();
        let mut copy = Copy::begin(live.clone(), target, Damage::Copied);
        let mut steps = 0;
        loop {
            let finished = copy.step().unwrap();
            steps += 1;
            let mut batch = WriteBatch::new();
            batch.put(key(steps), b"changed early".to_vec());
            batch.delete(key(10 + steps));
            batch.delete(key(1990 - steps));
            batch.put(key(5000 + steps), b"appended".to_vec());
            copy.tee(&batch).unwrap();
            live.write(&batch).unwrap();
            if finished {
                break;
            }
        }
        assert!(steps > 3, "the copy took {steps} steps only");
        let expected = content(&*live);
        let (target, tally) = copy.end();
        assert_eq!(
            (Some(tally), live.tally()),
            (target.engine().tally(), Some(tally))
        );
        drop(live);
        let retired = engines.switch(target).unwrap();
        assert_eq!(content(&*engines.engine()), expected);
        retired.destroy().unwrap();
        drop(engines);
        let again = EngineDir::open(base.path(), &EngineOptions::new(kind)).unwrap();
        assert_eq!(content(&*again.engine()), expected);
    }

    #[test]
    fn p7_a_checkpoint_is_not_made_of_what_no_store_opens_with() {
        let base = tempfile::tempdir().unwrap();
        let engines = EngineDir::open(base.path(), &EngineOptions::new(EngineKind::Redb)).unwrap();
        let mut batch = WriteBatch::new();
        batch.put(Tree::Meta.key(b"any"), vec![7]);
        batch.put(key(1), vec![7; 30]);
        engines.engine().write(&batch).unwrap();
        for (damage, refused) in [(Damage::Copied, false), (Damage::Refused, true)] {
            let target = engines.begin_checkpoint().unwrap();
            let mut copy = Copy::begin(engines.engine(), target, damage);
            let step = copy.step();
            assert_eq!(
                matches!(step, Err(CopyError::Damaged(_))),
                refused,
                "{step:?}"
            );
            copy.end().0.abandon().unwrap();
        }
    }

    #[test]
    fn m_03_sled_is_rewritten_while_it_is_written() {
        rewrite_under_writes(EngineKind::Sled);
    }

    #[test]
    fn m_03_redb_is_rewritten_while_it_is_written() {
        rewrite_under_writes(EngineKind::Redb);
    }

    #[test]
    fn m_03_store_is_rewritten_while_it_is_written() {
        rewrite_under_writes(EngineKind::Store);
    }
}
