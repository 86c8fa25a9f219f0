//! CRCs of small ranges of revisions, so that the hash of a compaction reads only the ranges that have changed.
//!
//! No write invalidates a range. Each hash decides from the key index which ranges are still valid:
//!
//! 1. A record never changes, and no record is added to a past revision.
//! 2. A record that one hash leaves out is left out by all later ones: its key was overwritten or deleted.
//! 3. So if as many records of a range count as when it was read, they are the same records.
//!
//! All cached ranges lie at or below the previous compacted revision. There, the records that count are those that live
//! keys hold (see [`hash`](super::hash)), so one walk of the index counts them for all ranges.
//!
//! Damage breaks the first rule, and the hash exists to find damage. So a CRC also expires.

use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rusd_proto::ids::Revision;

use super::crc::Crc;
use super::hash::{BUCKET, PAGE_BYTES, hashed_parts};
use super::page::PageEnd;
use super::shared::Shared;
use super::view::ReadView;
use crate::error::StorageResult;
use crate::key_range::KeyRange;
use crate::record::Fields;
use crate::revision::RecordRevision;

/// A range is read again when its CRC is this old.
const LIFETIME: Duration = Duration::from_secs(3600);
/// What one changed key costs to read, if the cache has room for such small ranges.
const RANGE_BYTES_MIN: u64 = 64 << 10;
/// A hash holds each range twice, and its count.
const MEMORY_PER_RANGE: usize = 2 * size_of::<Range>() + size_of::<u64>();
/// By this much, a record's key is longer in the hash than in the engine.
const WIRE_KEY_EXTRA_BYTES: u64 = 4;

/// The records from the end of the previous range to before `end`.
#[derive(Clone, Copy, Debug)]
struct Range {
    end: RecordRevision,
    crc: Crc,
    /// How many records are in `crc`.
    records: u64,
    /// When the oldest part was read.
    read_at_s: u64,
}

/// What [`CompactionHash::run_cached`](super::CompactionHash::run_cached) keeps from one compaction to the next.
#[derive(Debug)]
pub struct CrcCache {
    /// The store that `ranges` describe. A snapshot replaces it with another one.
    store: Weak<Shared>,
    /// In order, without gaps, from the first revision.
    ranges: Vec<Range>,
    ranges_max: u64,
    range_bytes_min: u64,
    read_bytes: u64,
}

fn first_of(main: Revision) -> RecordRevision {
    RecordRevision { main, sub: 0 }
}

impl CrcCache {
    /// An empty cache that takes up to about `memory_bytes`. With less memory, its ranges are larger.
    pub fn new(memory_bytes: usize) -> Self {
        Self {
            store: Weak::new(),
            ranges: Vec::new(),
            ranges_max: (memory_bytes / MEMORY_PER_RANGE).max(1) as u64,
            range_bytes_min: RANGE_BYTES_MIN,
            read_bytes: 0,
        }
    }

    /// Sets the size of a range while memory is ample. The default is 64 KiB.
    #[must_use]
    pub fn with_range_bytes(self, range_bytes_min: u64) -> Self {
        Self {
            range_bytes_min,
            ..self
        }
    }

    /// The size of the records that the last hash has read.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The hash of `view` through a revision above its compacted one. An error leaves the cache empty.
    pub(super) fn hash(
        &mut self,
        view: &ReadView,
        through: Revision,
        kept_at: Revision,
        now: Duration,
    ) -> StorageResult<u32> {
        let cached = self.take_ranges(view);
        let total_bytes = view.sizes.logical_bytes + view.sizes.records * WIRE_KEY_EXTRA_BYTES;
        let mut pass = Pass {
            view,
            kept_at,
            now_s: now.as_secs(),
            // Any two neighbors are larger than this together.
            range_bytes: self
                .range_bytes_min
                .max((2 * total_bytes).div_ceil(self.ranges_max)),
            ranges: Vec::with_capacity(cached.len()),
            read_bytes: 0,
        };
        let (mut start, mut stale_bytes) = (pass.end(), 0);
        for (range, records) in cached.iter().zip(live_records(view, kept_at, &cached)) {
            let age_s = pass.now_s.checked_sub(range.read_at_s);
            if records == range.records && age_s.is_some_and(|it| it < LIFETIME.as_secs()) {
                pass.read_until(start, std::mem::take(&mut stale_bytes))?;
                pass.push(*range);
            } else {
                stale_bytes += range.crc.bytes;
            }
            start = range.end;
        }
        pass.read_until(first_of(through.next()), u64::MAX)?;
        drop(cached);
        (self.ranges, self.read_bytes) = (pass.ranges, pass.read_bytes);
        self.ranges.shrink_to_fit();
        let mut bucket = Crc::default();
        bucket.append(BUCKET);
        let crcs = self.ranges.iter().map(|range| range.crc);
        Ok(crcs.fold(bucket, Crc::concat).value)
    }

    /// The ranges, if they come from an earlier compaction of this store.
    fn take_ranges(&mut self, view: &ReadView) -> Vec<Range> {
        let store = std::mem::replace(&mut self.store, Arc::downgrade(&view.shared));
        let ranges = std::mem::take(&mut self.ranges);
        let is_compacted = |last: &Range| last.end <= first_of(view.compacted.next());
        match store.ptr_eq(&self.store) && ranges.last().is_some_and(is_compacted) {
            true => ranges,
            false => Vec::new(),
        }
    }
}

/// For each range, how many of its records a key holds at the revision `at`.
fn live_records(view: &ReadView, at: Revision, ranges: &[Range]) -> Vec<u64> {
    let mut counts = vec![0; ranges.len()];
    if !ranges.is_empty() {
        view.index.walk(&KeyRange::all(), at, &mut |_, meta| {
            let place = ranges.partition_point(|range| range.end <= meta.mod_revision);
            if let Some(count) = counts.get_mut(place) {
                *count += 1;
            }
            ControlFlow::Continue(())
        });
    }
    counts
}

/// The ranges of one hash, as they are built.
struct Pass<'a> {
    view: &'a ReadView,
    kept_at: Revision,
    now_s: u64,
    range_bytes: u64,
    ranges: Vec<Range>,
    read_bytes: u64,
}

impl Pass<'_> {
    fn end(&self) -> RecordRevision {
        self.ranges
            .last()
            .map_or(first_of(Revision(1)), |last| last.end)
    }

    /// Appends a range. Small neighbors are merged, so that the number of ranges follows the size of the store.
    fn push(&mut self, range: Range) {
        match self.ranges.last_mut() {
            Some(last) if last.crc.bytes + range.crc.bytes <= self.range_bytes => {
                *last = Range {
                    end: range.end,
                    crc: last.crc.concat(range.crc),
                    records: last.records + range.records,
                    read_at_s: last.read_at_s.min(range.read_at_s),
                };
            }
            _ => self.ranges.push(range),
        }
    }

    /// Reads the records between the last range and `end`. `expected_bytes` only sizes the pages.
    fn read_until(&mut self, end: RecordRevision, expected_bytes: u64) -> StorageResult<()> {
        let mut from = self.end();
        if from >= end {
            return Ok(());
        }
        let through = if end.sub == 0 {
            end.main.previous()
        } else {
            end.main
        };
        let page_bytes = expected_bytes.max(self.range_bytes).min(PAGE_BYTES as u64) as usize;
        let empty = Range {
            end,
            crc: Crc::default(),
            records: 0,
            read_at_s: self.now_s,
        };
        let (view, mut open) = (self.view, empty);
        while from < end {
            let page = view
                .shared
                .page(from, through, page_bytes, PageEnd::Record)?;
            for record in &page.records {
                let (revision, tombstone) = (record.revision, record.tombstone);
                self.read_bytes += record.event.len() as u64;
                let key = &record.event[Fields::read(&record.event)?.key];
                // A page may have more of its first and last revisions than was asked for.
                if !(from..end).contains(&revision)
                    || !view.counts(key, revision, tombstone, self.kept_at)
                {
                    continue;
                }
                if open.crc.bytes > self.range_bytes {
                    open.end = revision;
                    self.push(std::mem::replace(&mut open, empty));
                }
                hashed_parts(revision, tombstone, key, &record.event, |it| {
                    open.crc.append(it)
                });
                open.records += 1;
            }
            from = page.next;
        }
        self.push(open);
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
