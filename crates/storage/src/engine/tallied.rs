//! An engine that knows what it has to hold.
//!
//! ```text
//!   m tally    records u64, bytes u64, sum u128: of everything but itself; rides in every batch
//! ```
//!
//! Every batch carries the [`Tally`] that holds after it, so whatever prefix of the batches survives a crash comes with
//! its own. Whoever scans an engine as a whole compares: records that are missing, that came back, or that belong to
//! another state than the rest show as a difference, though the checksum of each is right.
//!
//! A record that is overwritten or removed is read first, to be taken back. Appends to `kv_rev`, nearly all there is,
//! lie above everything that was there and need no look.
//!
//! The tallies before and after each write also go to the [`IndexFiles`], which name the engine's states by them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use parking_lot::Mutex;

use super::tally::Tally;
use super::{
    Capabilities, Direction, Engine, EngineError, EngineStats, FileImage, IndexFiles, IndexPolicy,
    Op, Tree, Visit, WriteBatch,
};

/// Where the tally is. Nothing else may write there, and no scan shows it.
const KEY: &[u8] = &[Tree::Meta.prefix(), b't', b'a', b'l', b'l', b'y'];
/// Start and end of the tree that is appended to.
const APPENDED: (&[u8], &[u8]) = (&[Tree::KvRev.prefix()], &[Tree::KvRev.prefix() + 1]);
/// Beyond every key.
const END: &[u8] = &[0xff];

/// See the module.
pub(super) struct Tallied<E> {
    inner: E,
    path: PathBuf,
    counted: Mutex<Counted>,
    index: Option<IndexFiles>,
}

/// What an engine has to hold.
pub(super) struct Counted {
    tally: Tally,
    /// No key of `kv_rev` is above; empty if there is none.
    top: Vec<u8>,
    /// The engine has records that its tally does not count yet.
    loaded: bool,
}

impl Counted {
    /// What is stored in `engine`. [`EngineError::Rebuild`] if nothing is though there is data.
    pub(super) fn stored(engine: &dyn Engine, path: &Path) -> Result<Self, EngineError> {
        let stored = engine.get(KEY)?;
        let damaged = |reason| Err(EngineError::rebuild(engine.name(), path, reason));
        match stored.as_deref().map(Tally::decode) {
            Some(Some(tally)) => Self::with(engine, tally),
            Some(None) => damaged("its record count cannot be decoded"),
            None if first(engine, b"", END, Direction::Forward)?.is_some() => {
                damaged("it has records, but no record count")
            }
            None => Self::with(engine, Tally::default()),
        }
    }

    /// Takes an engine of an earlier format as it is: counts what it holds, and stores that.
    pub(super) fn taken(engine: &dyn Engine) -> Result<Self, EngineError> {
        let mut tally = Tally::default();
        engine.scan(b"", END, Direction::Forward, &mut |key, value| {
            if key != KEY {
                tally.add(key, value);
            }
            ControlFlow::Continue(())
        })?;
        let mut batch = WriteBatch::new();
        batch.put(KEY, tally.encode());
        engine.write(&batch)?;
        engine.persist()?;
        Self::with(engine, tally)
    }

    fn with(engine: &dyn Engine, tally: Tally) -> Result<Self, EngineError> {
        let top = first(engine, APPENDED.0, APPENDED.1, Direction::Backward)?;
        Ok(Self {
            tally,
            top: top.unwrap_or_default(),
            loaded: false,
        })
    }

    fn raise(&mut self, key: &[u8]) {
        if key.starts_with(APPENDED.0) && key > &self.top[..] {
            self.top.clear();
            self.top.extend_from_slice(key);
        }
    }

    fn is_appended(&self, key: &[u8]) -> bool {
        key.starts_with(APPENDED.0) && key > &self.top[..]
    }
}

impl<E: Engine> Tallied<E> {
    /// Puts the count of an engine around it, and the key index on disk if there is a policy for one.
    pub(super) fn new(inner: E, path: &Path, counted: Counted, index: Option<IndexPolicy>) -> Self {
        Self {
            index: index.map(|policy| IndexFiles::open(path, policy, &counted.tally)),
            inner,
            path: path.to_owned(),
            counted: Mutex::new(counted),
        }
    }

    /// The tally after these changes, and the highest key of `kv_rev`.
    fn after(&self, counted: &Counted, batch: &WriteBatch) -> Result<Counted, EngineError> {
        let mut next = Counted {
            tally: counted.tally,
            top: counted.top.clone(),
            loaded: false,
        };
        // The last change of each key that is no append; in order, as the engine wants to be asked.
        let mut changed: BTreeMap<&[u8], Option<&[u8]>> = BTreeMap::new();
        let mut appended: Vec<(&[u8], &[u8])> = Vec::new();
        for op in batch.ops() {
            let (key, value) = match op {
                Op::Put { key, value } => (key, Some(&value[..])),
                Op::Delete { key } => (key, None),
            };
            if key == KEY {
                let reason = "a batch would overwrite the record count";
                return Err(EngineError::fatal(self.inner.name(), &self.path, reason));
            }
            match value {
                Some(value) if next.is_appended(key) => {
                    next.raise(key);
                    changed.remove(&key[..]);
                    appended.push((key, value));
                }
                _ => {
                    changed.insert(key, value);
                }
            }
        }
        for (key, value) in appended {
            // What the batch itself changes once more counts as it is in the end.
            if !changed.contains_key(key) {
                next.tally.add(key, value);
            }
        }
        next.tally
            .settle(&self.inner, changed, batch.largest_removed_bytes)?;
        Ok(next)
    }

    fn index_if_grown(&self, counted: &Counted) -> Result<(), EngineError> {
        let create = |index: &IndexFiles| index.create_if_grown(&self.inner, &counted.tally, KEY);
        self.index.as_ref().map_or(Ok(()), create)
    }

    /// What was loaded in bulk came without its tally.
    fn store_loaded(&self, counted: &mut Counted) -> Result<(), EngineError> {
        if counted.loaded {
            let mut batch = WriteBatch::new();
            batch.put(KEY, counted.tally.encode());
            self.inner.write(&batch)?;
            counted.loaded = false;
        }
        Ok(())
    }
}

/// The first key of a range, in this direction.
fn first(
    engine: &dyn Engine,
    start: &[u8],
    end: &[u8],
    direction: Direction,
) -> Result<Option<Vec<u8>>, EngineError> {
    let mut found = None;
    engine.scan(start, end, direction, &mut |key, _| {
        found = Some(key.to_vec());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

impl<E: Engine> Engine for Tallied<E> {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn tally(&self) -> Option<Tally> {
        Some(self.counted.lock().tally)
    }

    fn index_files(&self) -> Option<&IndexFiles> {
        self.index.as_ref()
    }

    fn on_full(&self, repeat: &super::OnFull) {
        self.inner.on_full(repeat);
    }

    fn file_image(&self) -> Result<Option<Box<dyn FileImage>>, EngineError> {
        self.store_loaded(&mut self.counted.lock())?;
        self.inner.file_image()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.inner.get(key)
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.inner.get_many(keys)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        if !(start..end).contains(&KEY) {
            return self.inner.scan(start, end, direction, visit);
        }
        self.inner.scan(start, end, direction, &mut |key, value| {
            if key == KEY {
                ControlFlow::Continue(())
            } else {
                visit(key, value)
            }
        })
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        if !batch.deferred().is_empty() {
            let reason = "a batch with bulk deletes must be written with `write_in_parts`";
            return Err(EngineError::fatal(self.inner.name(), &self.path, reason));
        }
        let mut counted = self.counted.lock();
        let next = self.after(&counted, batch)?;
        let mut with_tally = batch.clone();
        with_tally.put(KEY, next.tally.encode());
        if let Some(index) = &self.index {
            index.write(batch, &counted.tally, &next.tally);
        }
        self.inner.write(&with_tally)?;
        *counted = next;
        self.index_if_grown(&counted)
    }

    fn persist(&self) -> Result<(), EngineError> {
        let mut counted = self.counted.lock();
        self.store_loaded(&mut counted)?;
        let index = self.index.as_ref();
        let journal = index.map(IndexFiles::newest_journal);
        drop(counted);
        self.inner.persist()?;
        if let Some((index, journal)) = index.zip(journal) {
            index.persisted(journal);
        }
        Ok(())
    }

    fn bulk_load(
        &self,
        sorted: &mut dyn Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<(), EngineError> {
        let mut counted = self.counted.lock();
        counted.loaded = true;
        let index = self.index.as_ref();
        let mut index = index.map(|index| index.append(&counted.tally));
        let mut loading = sorted.inspect(|(key, value)| {
            counted.tally.add(key, value);
            counted.raise(key);
            if let Some(index) = &mut index {
                index.add(key, value, &counted.tally);
            }
        });
        let loaded = self.inner.bulk_load(&mut loading);
        if let Some(index) = index {
            index.finish();
        }
        loaded?;
        if let Some(index) = &self.index {
            index.remove_if_small(&counted.tally);
        }
        self.index_if_grown(&counted)
    }

    fn stats(&self) -> Result<EngineStats, EngineError> {
        self.inner.stats()
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn close(&self) -> Result<(), EngineError> {
        let stored = self.store_loaded(&mut self.counted.lock());
        let closed = stored.and_then(|()| self.inner.close());
        if let Some(index) = &self.index {
            index.close();
        }
        closed
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::path::Path;

    use proptest::prelude::*;

    use super::*;
    use crate::engine::Memory;

    fn fresh(inner: Memory) -> Tallied<Memory> {
        let counted = Counted::stored(&inner, Path::new("here")).unwrap();
        Tallied::new(inner, Path::new("here"), counted, None)
    }

    fn recount(engine: &dyn Engine) -> Tally {
        let mut tally = Tally::default();
        engine
            .scan(b"", END, Direction::Forward, &mut |key, value| {
                tally.add(key, value);
                ControlFlow::Continue(())
            })
            .unwrap();
        tally
    }

    fn op() -> impl Strategy<Value = Op> {
        let tree = prop_oneof![Just(b'm'), Just(b'l'), Just(b'r'), Just(b'r')];
        (tree, 0..12_u8, proptest::option::weighted(0.7, 0..3_u8)).prop_map(|(tree, key, value)| {
            let key = Bytes::from(vec![tree, key]);
            match value {
                Some(value) => Op::Put {
                    key,
                    value: vec![b'v'; value.into()].into(),
                },
                None => Op::Delete { key },
            }
        })
    }

    proptest! {
        #[test]
        fn it_is_what_a_recount_comes_to(
            batches in proptest::collection::vec(proptest::collection::vec(op(), 0..8), 0..12)
        ) {
            let mut engine = fresh(Memory::new());
            for ops in batches {
                let mut batch = WriteBatch::new();
                for op in ops {
                    match op {
                        Op::Put { key, value } => batch.put(key, value),
                        Op::Delete { key } => batch.delete(key),
                    }
                }
                engine.write(&batch).unwrap();
                prop_assert_eq!(engine.tally(), Some(recount(&engine)));
                // The next process goes on from what is stored.
                engine = fresh(engine.inner);
                prop_assert_eq!(engine.tally(), Some(recount(&engine)));
            }
        }
    }

    #[test]
    fn what_is_loaded_in_bulk_is_counted_when_it_is_persisted() {
        let engine = fresh(Memory::new());
        let records = [
            (Bytes::from("l1"), Bytes::from("v")),
            ("r1".into(), "w".into()),
        ];
        engine.bulk_load(&mut records.into_iter()).unwrap();
        engine.persist().unwrap();
        let again = fresh(engine.inner);
        assert_eq!(again.tally(), Some(recount(&again)));
        assert_eq!(again.tally().unwrap().records, 2);
    }

    #[test]
    fn records_without_a_tally_are_damage_and_can_be_taken_as_they_are() {
        let inner = Memory::new();
        let mut batch = WriteBatch::new();
        batch.put("r1", "v");
        inner.write(&batch).unwrap();
        let refused = Counted::stored(&inner, Path::new("here"));
        assert!(refused.is_err_and(|error| error.is_rebuild()));
        Counted::taken(&inner).unwrap();
        let engine = fresh(inner);
        assert_eq!(engine.tally(), Some(recount(&engine)));
    }
}
