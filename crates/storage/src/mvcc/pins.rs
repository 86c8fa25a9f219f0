//! Who still reads what: revisions that physical compaction has to leave readable.
//!
//! Two numbers meet here. Readers *pin* the revision they read at. Compaction raises a *floor*, never above the
//! oldest pin; what it removes is unreadable only below the floor. Both happen under one lock, so that a reader
//! either pins in time or learns that it came too late. A reader that does not pin looks at the floor after it has
//! read: what it saw is right if the floor is not above its revision.
//!
//! A reader that a client or a network paces can keep its pin for any time. It names itself as a [`SlowReader`], and the
//! store's writer may then end its pin. Such a reader checks its pin after it has read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use rusd_proto::ids::Revision;

/// A reader whose pin can be ended. The kinds are ended in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlowReader {
    /// A client downloads a snapshot.
    Download,
    /// A client receives a large list or a large watch response.
    Response,
    /// The continuous backup writes a base snapshot.
    Backup,
    /// Another member fetches a snapshot.
    Member,
}

/// The reader is None if it ends by itself.
type Key = (Revision, Option<SlowReader>);

/// The guards that pin one revision for one kind of reader.
#[derive(Debug)]
struct Group {
    guards: usize,
    /// Keeps the guards of an ended group from counting in a later group with the same key.
    id: u64,
}

#[derive(Debug, Default)]
struct Pinned {
    groups: BTreeMap<Key, Group>,
    last_id: u64,
}

#[derive(Debug, Default)]
pub(super) struct Pins {
    pinned: Mutex<Pinned>,
    /// Written under the lock, read without it.
    floor: AtomicI64,
}

impl Pinned {
    /// The slow readers that pin a revision below `limit`.
    fn slow_below(&self, limit: Revision) -> impl Iterator<Item = (SlowReader, Revision)> {
        let below = self.groups.range(..(limit, None));
        below.filter_map(|(&(revision, reader), _)| Some((reader?, revision)))
    }
}

impl Pins {
    /// Nothing readable at this revision or above has been removed.
    pub(super) fn floor(&self) -> Revision {
        Revision(self.floor.load(Ordering::SeqCst))
    }

    /// Raises the floor towards `target`, as far as the pins allow, and returns it.
    pub(super) fn raise(&self, target: Revision) -> Revision {
        let pinned = self.pinned.lock();
        let oldest = pinned.groups.keys().next().map(|&(oldest, _)| oldest);
        let reachable = oldest.map_or(target, |oldest| target.min(oldest));
        let floor = self.floor().max(reachable);
        self.floor.store(floor.0, Ordering::SeqCst);
        floor
    }

    /// Pins a revision; `None` if the floor is above it.
    pub(super) fn pin(self: &Arc<Self>, revision: Revision) -> Option<ReadGuard> {
        self.pin_as((revision, None))
    }

    fn pin_as(self: &Arc<Self>, key: Key) -> Option<ReadGuard> {
        let mut pinned = self.pinned.lock();
        if key.0 < self.floor() {
            return None;
        }
        pinned.last_id += 1;
        let id = pinned.last_id;
        let group = pinned.groups.entry(key).or_insert(Group { guards: 0, id });
        group.guards += 1;
        Some(ReadGuard {
            pins: Arc::clone(self),
            key,
            group: group.id,
        })
    }

    /// Whether a slow reader pins a revision below `limit`.
    pub(super) fn has_slow_below(&self, limit: Revision) -> bool {
        self.pinned.lock().slow_below(limit).next().is_some()
    }

    /// Ends the oldest pins of the first kind of slow reader that has any below `limit`.
    pub(super) fn end_next_below(&self, limit: Revision) -> Option<SlowReader> {
        let mut pinned = self.pinned.lock();
        let (reader, revision) = pinned.slow_below(limit).min()?;
        pinned.groups.remove(&(revision, Some(reader)));
        Some(reader)
    }
}

/// Holds physical compaction below the revision it registered, until it is dropped.
#[derive(Debug)]
pub struct ReadGuard {
    pins: Arc<Pins>,
    key: Key,
    group: u64,
}

impl ReadGuard {
    /// The registered revision.
    pub fn revision(&self) -> Revision {
        self.key.0
    }

    /// Another guard of the same revision, which can be ended. None if the floor has passed that revision.
    pub(super) fn for_reader(&self, reader: SlowReader) -> Option<Self> {
        self.pins.pin_as((self.revision(), Some(reader)))
    }

    pub(super) fn is_ended(&self) -> bool {
        let pinned = self.pins.pinned.lock();
        (pinned.groups.get(&self.key)).is_none_or(|it| it.id != self.group)
    }
}

impl Drop for ReadGuard {
    fn drop(&mut self) {
        let groups = &mut self.pins.pinned.lock().groups;
        if let Some(group) = groups.get_mut(&self.key).filter(|it| it.id == self.group) {
            group.guards -= 1;
            if group.guards == 0 {
                groups.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_stays_below_the_oldest_pin() {
        let pins = Arc::new(Pins::default());
        let five = pins.pin(Revision(5)).unwrap();
        let again = pins.pin(Revision(5)).unwrap();
        let nine = pins.pin(Revision(9)).unwrap();
        assert_eq!(pins.raise(Revision(7)), Revision(5));
        drop(five);
        assert_eq!(pins.raise(Revision(7)), Revision(5));
        drop(again);
        assert_eq!(pins.raise(Revision(7)), Revision(7));
        assert_eq!(pins.raise(Revision(20)), Revision(9));
        assert_eq!(nine.revision(), Revision(9));
        assert!(pins.pin(Revision(8)).is_none());
        assert!(pins.pin(Revision(9)).is_some());
        drop(nine);
        assert_eq!(pins.raise(Revision(3)), Revision(9));
    }

    #[test]
    fn slow_readers_are_ended_by_kind_and_then_by_age() {
        use SlowReader::{Download, Member};
        let pins = Arc::new(Pins::default());
        let pin = |revision, reader| pins.pin_as((Revision(revision), reader)).unwrap();
        let guards = [
            pin(4, Some(Download)),
            pin(5, Some(Download)),
            pin(3, Some(Member)),
            pin(7, None),
            pin(9, Some(Download)),
        ];
        for count in 1..=3 {
            assert!(pins.end_next_below(Revision(9)).is_some());
            let ended = guards.iter().map(ReadGuard::is_ended);
            assert!(ended.eq((0..5).map(|at| at < count)), "{count}");
        }
        assert!(!pins.has_slow_below(Revision(9)));
        assert_eq!(pins.raise(Revision(9)), Revision(7));
    }

    #[test]
    fn an_ended_guard_does_not_release_a_later_pin_of_its_revision() {
        let pins = Arc::new(Pins::default());
        let pin = || {
            pins.pin_as((Revision(4), Some(SlowReader::Member)))
                .unwrap()
        };
        let ended = pin();
        pins.end_next_below(Revision(9));
        let later = pin();
        assert!(ended.is_ended());
        drop(ended);
        assert!(!later.is_ended());
        assert_eq!(pins.raise(Revision(9)), Revision(4));
    }
}
