//! A bucket that refuses deletes, or that pages through deleted objects.

use crate::cluster::{Cluster, INTERVAL_MS, RETENTION_MS, config, restore};
use crate::scenarios::{failure, started};
use crate::store::{EPOCH_MS, Store};
use bytes::Bytes;
use rusd_backup_archive::{
    Archive, ArchiveError, Base, Fill, Identities, Kind, Listed, Lister, LogObject, Note, Objects,
    Page, Point, Remark, Removal, Result, Shape, Sum, Sweep, Target, Tip,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

const DAY: u64 = 86_400;

/// The names that a cluster leaves under a lock, with an entry in each second and a base snapshot on each day.
#[derive(Default)]
struct Locked {
    seconds: u64,
    /// After the last entry.
    heartbeats: u64,
    pages: Cell<u64>,
}

fn point(second: u64) -> Point {
    Point {
        index: second,
        time_ms: EPOCH_MS + second * 1_000,
        revision: second.cast_signed(),
    }
}

fn log(shape: Shape, seconds: u64, point: Point) -> String {
    let tip = Tip {
        point,
        ..Tip::default()
    };
    LogObject {
        timeline: 1,
        after: point.index - seconds,
        tip,
        writer: 1,
        crc: 0,
        shape,
        bytes: 1,
    }
    .name()
}

fn note(second: u64, remark: Remark) -> String {
    Note {
        timeline: 1,
        time_ms: point(second).time_ms,
        remark,
    }
    .name()
}

impl Locked {
    /// Calls `visit` for each kind of object with their number, and with their ascending names from 1 on.
    fn each_kind(&self, mut visit: impl FnMut(u64, &dyn Fn(u64) -> String)) {
        let (seconds, days, start) = (self.seconds, self.seconds / DAY, |day| (day - 1) * DAY + 1);
        let sum = Sum { bytes: 1, crc: 0 };
        visit(days, &|n| {
            Base {
                timeline: 1,
                point: point(start(n)),
                is_encrypted: false,
                bytes: 1,
            }
            .name()
        });
        visit(seconds, &|n| format!("00000001/intent/after-{n:020}"));
        for (shape, length) in [(Shape::Segment, 1), (Shape::Pack, 60), (Shape::Pack, 3_600)] {
            visit(seconds / length, &|n| log(shape, length, point(n * length)));
        }
        visit(self.heartbeats, &|n| {
            let time_ms = point(seconds + 60 * n).time_ms;
            log(
                Shape::Idle,
                0,
                Point {
                    time_ms,
                    ..point(seconds)
                },
            )
        });
        visit(days, &|n| note(start(n), Remark::Attempt));
        visit(days, &|n| note(start(n), Remark::Proof { took_ms: 1 }));
        visit(days, &|n| {
            note(
                start(n),
                Remark::Sum {
                    index: start(n),
                    sum,
                },
            )
        });
        visit(seconds / 60, &|n| {
            note(60 * n, Remark::Reach { index: 60 * n })
        });
    }
}

impl Objects for Locked {
    fn list_page(&self, prefix: &str, after: &str, token: Option<&str>) -> Result<Page> {
        self.pages.set(self.pages.get() + 1);
        let (after, mut names) = (token.unwrap_or(after).max(prefix), Vec::<String>::new());
        self.each_kind(|count, name| {
            let is_passed = |n: u64| n <= count && name(n).as_str() <= after;
            let passed = (0..32).rev().fold(0, |n, bit| {
                n + (u64::from(is_passed(n + (1 << bit))) << bit)
            });
            let end = names.get(1_000).cloned();
            let fits =
                |it: &String| it.starts_with(prefix) && end.as_ref().is_none_or(|end| it < end);
            names.extend((passed + 1..=count).take(1_001).map(name).take_while(fits));
            names.sort();
        });
        let next = (names.len() > 1_000).then(|| names[999].clone());
        let listed = |name| Listed {
            name,
            bytes: 1,
            stored_ms: 2 * EPOCH_MS,
        };
        Ok(Page::new(
            names.into_iter().take(1_000).map(listed).collect(),
            next,
        ))
    }

    fn list(&self, _: Option<&str>) -> Result<Vec<Listed>> {
        panic!("the whole bucket is listed");
    }

    fn read(&self, name: &str, _: Option<Range<u64>>) -> Result<Bytes> {
        Err(ArchiveError::new(Kind::Missing, name))
    }

    fn create(&self, name: &str, _: Bytes) -> Result<()> {
        Err(ArchiveError::new(Kind::Denied, name))
    }

    fn stream(&self, name: &str, _: Fill<'_>) -> Result<()> {
        Err(ArchiveError::new(Kind::Denied, name))
    }

    fn delete(&self, _: &[String]) -> Result<()> {
        Ok(())
    }
}

#[test]
fn listings_take_the_same_requests_and_memory_after_a_day_and_after_a_year() {
    let [day, year] = [1, 365].map(|days| {
        let seconds = days * DAY;
        let store = Locked {
            seconds,
            ..Locked::default()
        };
        let ends = BTreeMap::from([(1, seconds - 5)]);
        let tail = Lister::new(&store)
            .tail(1, point(seconds - 5), &ends)
            .unwrap();
        let survey = (store.pages.take(), tail.notes(1).count());

        let mut lister = Lister::new(&store);
        let mut listed = lister.outline(&ends).unwrap();
        lister.add_newest(&mut listed, 1).unwrap();
        let timeline = listed.catalog.timeline(1).clone();
        assert_eq!(timeline.windows().pop().unwrap().end, point(seconds));
        lister.sweep(&mut listed, &mut Sweep::default()).unwrap();
        // Each base snapshot keeps its name and its note.
        let notes = lister.outline(&ends).unwrap().notes(1).count() - timeline.bases.len();
        assert!(
            timeline.logs.len() <= 3 * 24
                && listed.catalog.timeline(1).logs.len() <= 2_000 + 3 * 24
        );
        let maintenance = (store.pages.take(), notes);

        let archive = Archive::open_outline(&store, Identities::default(), "".as_ref()).unwrap();
        assert_eq!(archive.bytes_to(Target::Newest, None), Ok(1 + 24));
        let restore = store.pages.take();
        let noon = Target::Time(point(days / 2 * DAY + DAY / 2 - 1).time_ms);
        assert_eq!(archive.bytes_to(noon, None), Ok(1 + 12));
        assert!(store.pages.get() < restore);
        (survey, maintenance, restore)
    });
    assert_eq!([day, year], [((2, 2), (102, 3), 108); 2]);
}

#[test]
fn the_last_heartbeat_of_an_idle_year_is_found_without_listing_the_others() {
    let store = Locked {
        seconds: DAY,
        heartbeats: 365 * DAY / 60,
        ..Locked::default()
    };
    let tip = Lister::new(&store).log_end(1, DAY).unwrap().tip().unwrap();
    assert_eq!(tip.point.time_ms, point(366 * DAY).time_ms);
    assert!(store.pages.take() < 30);
    Lister::new(&store)
        .tail(1, tip.point, &BTreeMap::new())
        .unwrap();
    assert_eq!(store.pages.get(), 2);
}

#[test]
fn requests_stay_bounded_under_a_lock_or_soft_deletes_and_obsolete_objects_go_in_the_end() {
    for is_locked in [true, false] {
        let store = Store::new(0);
        store.page_objects.set(50);
        store.is_locked.set(is_locked);
        store.deletes_softly.set(!is_locked);
        let mut cluster = Cluster::new(&store, 1, config());
        for _ in 0..4 {
            cluster.run(3 * RETENTION_MS, 1);
            let (intervals, writes, pages) = (
                3 * RETENTION_MS / INTERVAL_MS,
                store.writes.take(),
                store.pages.take(),
            );
            // An interval has an intent and a segment. No pack is written twice.
            assert!(
                writes <= intervals * 21 / 10 && pages <= intervals,
                "{writes} writes, {pages} pages"
            );
        }
        cluster.check_newest();
        for time_ms in (EPOCH_MS + 150..EPOCH_MS + 12 * RETENTION_MS)
            .step_by(17_000)
            .filter(|_| is_locked)
        {
            let restored =
                restore(&store, Identities::default(), Target::Time(time_ms), None).unwrap();
            assert_eq!(cluster.check(&restored).time_ms, time_ms - 50);
        }
        let archive = Archive::open(&store, Identities::default(), "".as_ref()).unwrap();
        assert_eq!(archive.catalog().windows(), store.catalog().windows());
        let listed = archive.catalog().timeline(1).logs.len() + archive.redundant().0 as usize;
        assert_eq!(listed, store.names("/log/").len());

        store.is_locked.set(false);
        cluster.run(15 * RETENTION_MS, 0);
        assert!(store.names("").len() < 10, "{:?}", store.names(""));
        assert_eq!(failure(&cluster), None);
        cluster.check_newest();
    }
}

#[test]
fn a_removal_deletes_more_objects_than_it_keeps_in_memory() {
    let store = Store::new(0);
    let mut removed = started(&store, 1);
    let (mut kept, shared) = (removed.copy(), removed.model.revision);
    removed.run(1_000, 1);
    kept.run(2_000, 1);
    for second in 0..100_000 {
        store
            .create(&note(second, Remark::Reach { index: 1_000 }), Bytes::new())
            .unwrap();
    }
    let (before, removal) = (
        store.names("").len(),
        Removal::plan(&store, &Identities::default(), 1).unwrap(),
    );
    removal.perform(&store, &|_| {}).unwrap();
    // It adds two seals.
    let deleted = before + 2 - store.names("").len();
    assert_eq!(
        (removal.objects.len(), removal.total.0),
        (100_000, deleted as u64)
    );
    kept.check_newest();
    let past = restore(&store, Identities::default(), Target::Newest, Some(1)).unwrap();
    assert_eq!(kept.check(&past).revision, shared);
}

#[test]
fn an_ended_timeline_expires_whole_although_no_listing_has_all_of_it() {
    let store = Store::new(0);
    store.page_objects.set(5);
    drop(started(&store, 1));
    let mut next = Cluster::new(&store, 1, config()).restored();
    next.run(RETENTION_MS / 2, 1);
    assert!(store.catalog().timeline(1).is_restorable());
    next.run(15 * RETENTION_MS, 0);
    assert_eq!(store.names("00000001/"), [""; 0]);
    next.check_newest();
}
