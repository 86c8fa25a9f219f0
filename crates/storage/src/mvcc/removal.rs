//! What compaction has still to remove from the engine.
//!
//! The index finds superseded records key by key, whereas engines keep them in order of revision, many to a page. To
//! remove them as they are found would rewrite a page for nearly every record: a store of a million revisions of some
//! thousand keys was rewritten twenty times over. So they are collected first and leave in order of revision:
//!
//! ```text
//!   sweep   index -> collected   a few times as many a step as are removed in one, until all or enough are collected
//!   drain   collected -> engine  the oldest first, until none are left; then the next sweep
//! ```
//!
//! The index has let go of a record before the engine does. A restart in between finds it in the engine, and so
//! in the index, again. Since the oldest leave first, a tombstone outlives what it deleted.
//!
//! Tombstones at the compacted revision stay in the engine, because a watch may start there. The index releases those
//! of a large delete all the same, so that "delete and compact" frees memory. They wait here for the next compaction.

use std::collections::BTreeSet;

use crate::index::Removed;
use rusd_proto::ids::Revision;

/// Collected at most before they are removed, by default. Each takes about 48 bytes.
pub(super) const COLLECTED_MAX: usize = 1 << 21;
/// One step removes no more records than have so many bytes, and one: the engine reads each that it deletes.
const STEP_BYTES_MAX: u64 = 8 << 20;
/// While clients write, a step removes so many bytes and twice what they have written since the last one. It then gives
/// way to them, and still keeps up.
const BUSY_STEP_BYTES: u64 = 256 << 10;
/// Records found in one step for each that may be removed in one: finding costs that much less.
pub(super) const SWEPT_PER_REMOVED: usize = 4;
/// One step collects so many of the tombstones that a start has postponed.
const POSTPONED_TOGETHER: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Removal {
    collected: BTreeSet<Removed>,
    draining: bool,
    /// The store's logical size after the last step, while more is to be removed.
    size_after_step: Option<u64>,
    /// Released tombstones of one revision, as the sweeps found them.
    postponed: Vec<Vec<Removed>>,
}

impl Removal {
    pub(super) fn is_empty(&self) -> bool {
        self.collected.is_empty()
    }

    pub(super) fn collected(&self) -> impl Iterator<Item = &Removed> {
        self.collected.iter().chain(self.postponed.iter().flatten())
    }

    /// Moves the released tombstones out of `found`, until the floor has risen.
    pub(super) fn postpone(&mut self, found: &mut Vec<Removed>) {
        let is_kept = |it: &mut Removed| it.is_released;
        let mut kept: Vec<Removed> = found.extract_if(.., is_kept).collect();
        if !kept.is_empty() {
            kept.shrink_to_fit();
            self.postponed.push(kept);
        }
    }

    /// Postpones a released tombstone that a start has found in the engine.
    pub(super) fn postpone_one(&mut self, record: Removed) {
        match self.postponed.last_mut() {
            Some(some) if some.len() < POSTPONED_TOGETHER => some.push(record),
            _ => self.postponed.push(vec![record]),
        }
    }

    /// Whether postponed records are below `floor` now.
    pub(super) fn has_due(&self, floor: Revision) -> bool {
        let any = self.postponed.last().and_then(|some| some.first());
        any.is_some_and(|record| record.revision.main < floor)
    }

    /// Some of the postponed records, if they are due. They leave before the next sweep, which finds newer ones.
    pub(super) fn take_due(&mut self, floor: Revision) -> Option<Vec<Removed>> {
        self.has_due(floor).then(|| self.postponed.pop())?
    }

    /// Whether the next records are to be found before any is removed.
    pub(super) fn is_sweeping(&self) -> bool {
        !self.draining
    }

    /// Takes in what the index has let go of. Draining begins if that `found_all`, or with `collected_max` records.
    pub(super) fn collect(&mut self, found: Vec<Removed>, found_all: bool, collected_max: usize) {
        self.collected.extend(found);
        self.draining = found_all || self.collected.len() >= collected_max;
    }

    /// The oldest records, while draining. `size` is the store's logical size.
    pub(super) fn take(&mut self, max: usize, size: u64) -> Vec<Removed> {
        if !self.draining {
            return Vec::new();
        }
        let bytes_max = match size.saturating_sub(self.size_after_step.unwrap_or(size)) {
            0 => STEP_BYTES_MAX,
            written => STEP_BYTES_MAX.min(BUSY_STEP_BYTES + 2 * written),
        };
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while taken.len() < max
            && bytes < bytes_max
            && let Some(record) = self.collected.pop_first()
        {
            bytes += u64::from(record.record_bytes);
            taken.push(record);
        }
        self.draining = !self.collected.is_empty();
        taken
    }

    /// A step has left the store with this logical size.
    pub(super) fn stepped(&mut self, size: u64) {
        self.size_after_step = self.draining.then_some(size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::revision::RecordRevision;
    use rusd_proto::ids::Revision;

    fn records(mains: impl IntoIterator<Item = i64>) -> Vec<Removed> {
        let record = |main| Removed {
            revision: RecordRevision {
                main: Revision(main),
                sub: 0,
            },
            tombstone: false,
            is_released: false,
            record_bytes: 10,
        };
        mains.into_iter().map(record).collect()
    }

    #[test]
    fn records_leave_in_order_once_all_are_found() {
        let mut removal = Removal::default();
        removal.collect(records([9, 4]), false, COLLECTED_MAX);
        assert!(removal.is_sweeping() && removal.take(5, 0).is_empty());
        removal.collect(records([7, 2]), true, COLLECTED_MAX);
        assert!(!removal.is_sweeping());
        assert_eq!(removal.take(3, 0), records([2, 4, 7]));
        assert!(!removal.is_sweeping() && !removal.is_empty());
        assert_eq!(removal.take(3, 0), records([9]));
        assert!(removal.is_sweeping() && removal.is_empty());
    }

    #[test]
    fn large_records_leave_a_few_at_a_time() {
        let (mut removal, mut large) = (Removal::default(), records(0..10));
        large
            .iter_mut()
            .for_each(|record| record.record_bytes = 1 << 20);
        removal.collect(large, true, COLLECTED_MAX);
        assert_eq!(
            [removal.take(1000, 0).len(), removal.take(1000, 0).len()],
            [8, 2]
        );
    }

    #[test]
    fn removal_gives_way_to_writes_and_outpaces_them() {
        let (mut removal, mut pods) = (Removal::default(), records(0..2000));
        pods.iter_mut().for_each(|it| it.record_bytes = 16 << 10);
        removal.collect(pods, true, COLLECTED_MAX);
        let removed = [1, 100 << 14, 0].map(|written| {
            removal.stepped(1 << 30);
            removal.take(1000, (1 << 30) + written).len()
        });
        assert_eq!(removed, [17, 216, 512]);
    }

    #[test]
    fn what_is_collected_is_bounded() {
        let mut removal = Removal::default();
        removal.collect(records(0..9), false, 10);
        assert!(removal.is_sweeping());
        removal.collect(records([9]), false, 10);
        assert!(!removal.is_sweeping());
    }
}
