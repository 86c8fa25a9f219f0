//! Opens a store from the key index that its engine keeps on disk, without reading the records.
//!
//! The index names the sum of the engine's tally, so it describes exactly this content. Two more checks guard against
//! a fault in the index itself. Its records and bytes, with those of the small trees, must be the tally's. Its newest
//! record must be of the applied revision. If anything fails, the store is opened by a scan, which decides whether the
//! engine is damaged.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use rusd_proto::ids::LeaseId;

use super::opened::{Opened, discard_above};
use super::{COUNT_MAX, MvccOptions, MvccStore};
use crate::engine::{Direction, Engine, IndexEntry, Tree};
use crate::error::StorageResult;
use crate::index::IndexLoader;
use crate::revision::REVISION_KEY_BYTES;

/// The live keys whose records name a lease, in order.
pub type LeasedKeys = Vec<(Bytes, LeaseId)>;

struct Loading {
    opened: Opened,
    index: IndexLoader,
    leased: LeasedKeys,
    /// The last record is the last of `leased`.
    was_leased: bool,
    /// The records and bytes of the engine that are accounted for.
    found: (u64, u64),
}

impl Loading {
    fn add(&mut self, key: &[u8], entry: &IndexEntry) -> io::Result<()> {
        let (revision, alive, opened) = (entry.revision, entry.alive, &mut self.opened);
        let key_bytes = REVISION_KEY_BYTES as u64 + u64::from(alive.is_none());
        let bytes = key_bytes + u64::from(entry.record_bytes);
        self.found = (self.found.0 + 1, self.found.1 + bytes);
        if opened.meta.unfinished && revision.main > opened.revision {
            return Ok(());
        }
        let is_possible =
            |(create, version)| create <= revision.main && (1..=COUNT_MAX).contains(&version);
        if !alive.is_none_or(is_possible) {
            return Err(io::Error::other("a record in it is impossible"));
        }
        let (record_bytes, is_leased) = (entry.record_bytes as usize, entry.lease.is_some());
        opened.last = opened.last.max(revision);
        opened.gaps.note(revision.main, record_bytes == 0);
        opened.logical_bytes += bytes;
        opened.records += 1;
        if let Some(record) = opened.released(revision, alive.is_none(), record_bytes)
            && self.index.is_new(key)
        {
            opened.removal.postpone_one(record);
            return Ok(());
        }
        let pushed = self
            .index
            .push(key, revision, alive, record_bytes, is_leased);
        let is_new_key = pushed.ok_or_else(|| io::Error::other("its records are not in order"))?;
        if self.was_leased && !is_new_key {
            self.leased.pop();
        }
        if is_leased {
            self.leased.push((Bytes::copy_from_slice(key), entry.lease));
        }
        self.was_leased = is_leased;
        Ok(())
    }

    /// Counts the entries of the other trees.
    fn add_small_trees(&mut self, engine: &dyn Engine) -> StorageResult<()> {
        let (start, end) = Tree::KvRev.range();
        for (start, end) in [(&[][..], &start[..]), (&end[..], &[0xff][..])] {
            engine.scan(start, end, Direction::Forward, &mut |key, value| {
                let bytes = (key.len() + value.len()) as u64;
                self.found = (self.found.0 + 1, self.found.1 + bytes);
                ControlFlow::Continue(())
            })?;
        }
        Ok(())
    }
}

/// None if the engine has no usable index.
pub(super) fn load(
    engine: &dyn Engine,
    options: &MvccOptions,
) -> StorageResult<Option<(Opened, LeasedKeys)>> {
    let Some((files, tally)) = engine.index_files().zip(engine.tally()) else {
        return Ok(None);
    };
    let mut loading = Loading {
        opened: Opened::empty(engine, options)?,
        index: IndexLoader::new(options.births_max),
        leased: Vec::new(),
        was_leased: false,
        found: (0, 0),
    };
    if !files.load(&tally, |key, entry| loading.add(key, entry)) {
        return Ok(None);
    }
    loading.add_small_trees(engine)?;
    let mut opened = loading.opened;
    if loading.found != (tally.records, tally.bytes)
        || opened.meta.format.is_none()
        || opened.last.main != opened.revision
    {
        files.discard(&"its records do not add up to those of the engine");
        return Ok(None);
    }
    opened.index = loading.index.finish(opened.revision);
    if opened.meta.unfinished {
        discard_above(engine, opened.revision)?;
    }
    files.note_loaded();
    opened.log("loaded the key index");
    Ok(Some((opened, loading.leased)))
}

impl MvccStore {
    /// The keys with a lease, if the store was [opened from its index](Self::open_indexed). Only the first call returns
    /// them, and it must come before the first write.
    pub fn take_leased_keys(&mut self) -> Option<LeasedKeys> {
        self.leased_keys.take()
    }
}
