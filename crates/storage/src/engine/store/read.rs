//! Gets and scans, from what is stored back to what was written.

use std::cell::RefCell;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use futures_util::future::join_all;

use super::compression::Expander;
use super::long_keys::{self, head, is_long};
use super::{NAME, Store, error, wait_to_read};
use crate::engine::{Direction, EngineError, Tree, Visit};

/// So many gets of one call wait for the disk together.
const GETS_IN_FLIGHT: usize = 24;
/// Revisions that are no further apart than this are a run.
const RUN_GAP_MAX: u64 = 4;
/// From this length on a scan of a run is cheaper than its gets.
const RUN_KEYS_MIN: usize = 8;
/// It is given up if more than this lies between two of them.
const RUN_SKIPPED_BYTES_MAX: usize = 2 << 10;

fn are_near(left: &[u8], right: &[u8]) -> bool {
    let revision = |key: &[u8]| {
        let main = key.strip_prefix(&[Tree::KvRev.prefix()])?.first_chunk()?;
        (!is_long(key)).then_some(u64::from_be_bytes(*main))
    };
    let both = revision(left).zip(revision(right));
    both.is_some_and(|(left, right)| left.abs_diff(right) <= RUN_GAP_MAX)
}

impl Store {
    fn damaged(&self) -> EngineError {
        EngineError::rebuild(NAME, &self.dir, "a stored value cannot be decoded")
    }

    fn value(
        &self,
        key: &[u8],
        stored: &[u8],
        expander: &RefCell<Expander>,
    ) -> Result<Bytes, EngineError> {
        let value = if is_long(key) {
            long_keys::split(stored).map(|(_, value)| value)
        } else {
            expander.borrow_mut().owned(stored).map(Bytes::from)
        };
        value.ok_or_else(|| self.damaged())
    }

    /// The gets of one call share it.
    pub(super) fn expander(&self) -> RefCell<Expander<'_>> {
        RefCell::new(Expander::new(&self.dictionaries))
    }

    pub(super) async fn read(
        &self,
        key: &[u8],
        expander: &RefCell<Expander<'_>>,
    ) -> Result<Option<Bytes>, EngineError> {
        let found = self.partition.get(&long_keys::stored_key(key)).await;
        let found = found.map_err(|failed| error(&self.dir, "read", failed))?;
        found
            .map(|stored| self.value(key, &stored, expander))
            .transpose()
    }

    pub(super) fn read_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let (mut values, mut single) = (Vec::with_capacity(keys.len()), Vec::new());
        let expander = self.expander();
        for run in keys.chunk_by(|left, right| are_near(left, right)) {
            let end = values.len() + run.len();
            if run.len() >= RUN_KEYS_MIN {
                self.read_run(run, &mut values, &expander)?;
            }
            single.extend(values.len()..end);
            values.resize(end, None);
        }
        for places in single.chunks(GETS_IN_FLIGHT) {
            let reads = join_all(
                places
                    .iter()
                    .map(|place| self.read(keys[*place], &expander)),
            );
            for (place, value) in places.iter().zip(wait_to_read(reads)?) {
                values[*place] = value?;
            }
        }
        Ok(values)
    }

    /// Appends the values of the first keys of a run, as far as a scan finds them close together.
    fn read_run(
        &self,
        run: &[&[u8]],
        values: &mut Vec<Option<Bytes>>,
        expander: &RefCell<Expander>,
    ) -> Result<(), EngineError> {
        let end = [run[run.len() - 1], &[0]].concat();
        let mut scan = self
            .run("read", self.partition.scan(run[0], Some(&end)))?
            .keep_cached();
        let failed = |failed| error(&self.dir, "read", failed);
        for key in run {
            let mut skipped_bytes = 0;
            loop {
                if skipped_bytes > RUN_SKIPPED_BYTES_MAX
                    || !wait_to_read(scan.advance())?.map_err(failed)?
                {
                    return Ok(());
                }
                if scan.key() == *key {
                    break;
                }
                skipped_bytes += scan.key().len() + scan.value().len();
            }
            values.push(Some(self.value(key, scan.value(), expander)?));
        }
        Ok(())
    }

    pub(super) fn read_range(
        &self,
        range: Range<&[u8]>,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let (start, end) = (head(range.start), long_keys::stored_end(range.end));
        let mut scan = match direction {
            Direction::Forward => self.run("scan", self.partition.scan(start, Some(&end))),
            Direction::Backward => self.run("scan", self.partition.scan_back(start, Some(&end))),
        }?;
        let is_widened = is_long(range.start) || is_long(range.end);
        let mut visit = |key: &[u8], value: &[u8]| match is_widened && !range.contains(&key) {
            true => ControlFlow::Continue(()),
            false => visit(key, value),
        };
        let mut expander = Expander::new(&self.dictionaries);
        let (mut buffer, mut long) = (Vec::new(), Vec::<(Bytes, Bytes)>::new());
        loop {
            let has_more = self.run("scan", scan.advance())?;
            let (key, stored) = (scan.key(), scan.value());
            if long
                .first()
                .is_some_and(|(first, _)| !is_long(key) || head(first) != head(key))
            {
                long.sort();
                if direction == Direction::Backward {
                    long.reverse();
                }
                if long
                    .drain(..)
                    .any(|(key, value)| visit(&key, &value).is_break())
                {
                    return Ok(());
                }
            }
            if !has_more {
                return Ok(());
            }
            if is_long(key) {
                long.push(long_keys::split(stored).ok_or_else(|| self.damaged())?);
                continue;
            }
            let value = expander.view(stored, &mut buffer);
            if visit(key, value.ok_or_else(|| self.damaged())?).is_break() {
                return Ok(());
            }
        }
    }
}
