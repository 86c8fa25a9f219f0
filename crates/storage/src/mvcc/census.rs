//! HashKV and the number of keys, from the records alone. A store without a key index is verified by them.
//!
//! Both depend on which record is the newest of its key. Sorted fingerprints of the keys show that. If they do not
//! fit in memory at once, each scan of the engine takes a share of the keys.

use std::ops::ControlFlow;

use rusd_proto::ids::Revision;
use twox_hash::XxHash3_128;

use super::MvccStore;
use super::hash::PartialHash;
use super::shared::damaged_key;
use crate::engine::{Direction, Tree};
use crate::error::StorageResult;
use crate::record::Fields;
use crate::revision::RecordRevision;

/// An entry is `fingerprint | number | tombstone`. The last two take so many bits, which leaves 88 for the first.
const RECORD_BITS: u32 = 40;
/// With so many scans, the fingerprints take 2 bytes for each record.
const SCANS_MAX: u64 = 8;
/// The fingerprints may take this share of the index that was freed. Its size is an estimate, and may be too high.
const FREED_DIVISOR: u64 = 4;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Census {
    /// HashKV at the newest revision.
    pub hash: u32,
    /// The live keys.
    pub keys: u64,
}

struct Scanned<'a> {
    /// Counts the records before it.
    number: usize,
    revision: RecordRevision,
    tombstone: bool,
    key: &'a [u8],
    record: &'a [u8],
}

/// One bit for each record, by its number.
#[derive(Default)]
struct RecordSet(Vec<u64>);

impl RecordSet {
    fn insert(&mut self, number: usize) {
        self.0.resize(self.0.len().max(number / 64 + 1), 0);
        self.0[number / 64] |= 1 << (number % 64);
    }

    fn contains(&self, number: usize) -> bool {
        let word = self.0.get(number / 64);
        word.is_some_and(|word| word & (1 << (number % 64)) != 0)
    }

    fn count(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }
}

impl MvccStore {
    /// Reads the engine several times. It must have all that was applied.
    pub fn census(&self) -> StorageResult<Census> {
        let live = self.live_records(self.revision)?;
        let keys = live.count();
        let (kept, kept_at) = match keys {
            0 if self.compacted > Revision(0) => {
                (self.live_records(self.compacted)?, self.compacted)
            }
            _ => (live, self.revision),
        };
        let mut hash = PartialHash::new(self.revision, kept_at);
        self.scan_records(self.revision, |it| {
            if it.revision.main > self.compacted || kept.contains(it.number) {
                hash.append(it.revision, it.tombstone, it.key, it.record);
            }
        })?;
        let hash = hash.hash;
        Ok(Census { hash, keys })
    }

    /// The records that the keys hold at a revision.
    fn live_records(&self, at: Revision) -> StorageResult<RecordSet> {
        let room_bytes = self.freed_index_bytes.unwrap_or(0) / FREED_DIVISOR;
        let all_bytes = self.records * size_of::<u128>() as u64;
        let scans = all_bytes.div_ceil(room_bytes.max(1)).clamp(1, SCANS_MAX);
        let (mut live, expected) = (RecordSet::default(), (self.records / scans) as usize);
        let mut found = Vec::with_capacity(expected + expected / 4);
        for share in 0..scans {
            self.scan_records(at, |it| {
                let fingerprint =
                    XxHash3_128::oneshot_with_seed(self.applied.index, it.key) >> RECORD_BITS;
                if fingerprint as u64 % scans != share {
                    return;
                }
                // One key may have most of the records.
                if found.len() == found.capacity() {
                    keep_newest(&mut found);
                    found.reserve_exact(found.len() / 8);
                }
                let record = ((it.number as u128) << 1) | u128::from(it.tombstone);
                found.push((fingerprint << RECORD_BITS) | record);
            })?;
            keep_newest(&mut found);
            for entry in found.drain(..).filter(|entry| entry & 1 == 0) {
                live.insert((entry % (1 << RECORD_BITS)) as usize >> 1);
            }
        }
        Ok(live)
    }

    fn scan_records(
        &self,
        through: Revision,
        mut visit: impl FnMut(Scanned<'_>),
    ) -> StorageResult<()> {
        let (start, _) = Tree::KvRev.range();
        let end = RecordRevision::engine_floor(through.next());
        let (mut number, mut result) = (0, Ok(()));
        let mut read = |key: &[u8], record: &[u8]| -> StorageResult<()> {
            let (revision, tombstone) =
                RecordRevision::from_engine_key(key).ok_or_else(|| damaged_key(key))?;
            visit(Scanned {
                number,
                revision,
                tombstone,
                key: &record[Fields::read(record)?.key],
                record,
            });
            number += 1;
            Ok(())
        };
        let engine = self.engine();
        engine.scan(&start, &end, Direction::Forward, &mut |key, record| {
            result = read(key, record);
            match result.is_ok() {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        result
    }
}

/// Leaves the highest number of each fingerprint.
fn keep_newest(found: &mut Vec<u128>) {
    found.sort_unstable_by(|one, other| other.cmp(one));
    found.dedup_by_key(|entry| *entry >> RECORD_BITS);
}
