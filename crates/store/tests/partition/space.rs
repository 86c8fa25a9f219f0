//! How much of a device records take.

use store::PartitionConfig;
use store::block::PAGE_BYTES;
use store::executor::block_on;

use crate::{account, create, fill, key, records};

fn config() -> PartitionConfig {
    PartitionConfig::default()
        .write_buffer_bytes(1 << 20)
        .snapshot_alarm_pages(100)
}

#[track_caller]
fn assert_within(pages: u64, factor: f64, count: u32, value_bytes: usize) {
    let found = pages as f64 * PAGE_BYTES as f64 / (f64::from(count) * (4 + value_bytes) as f64);
    assert!(
        found <= factor,
        "values of {value_bytes} bytes take {found:.2} times their size"
    );
}

#[test]
fn appends_leave_full_pages_however_often_they_are_committed() {
    block_on(async {
        for value_bytes in [100, 1100, 2100, 3000, 4200] {
            let (db, _) = create(config()).await;
            for first in (0..5000).step_by(50) {
                fill(&db, first..first + 50, value_bytes).await;
            }
            assert_within(account(&db).await.reachable, 1.12, 5000, value_bytes);
        }
    });
}

#[test]
fn thinned_leaves_are_merged_and_the_tree_gets_lower() {
    block_on(async {
        let (db, _) = create(config()).await;
        fill(&db, 0..20_000, 100).await;
        assert_eq!(db.stats().height, 3);
        for number in 0..20_000 {
            if number % 10 == 0 {
                db.flush().await
            } else {
                db.delete(&key(number)).await
            }
            .unwrap();
        }
        assert_within(account(&db).await.reachable, 2.7, 2000, 100);
        assert_eq!(db.stats().height, 2);
    });
}

#[test]
fn a_flush_that_changes_every_leaf_needs_no_room_for_two_trees() {
    block_on(async {
        let (db, _) = create(config()).await;
        fill(&db, 0..30_000, 256).await;
        for first in 0..5 {
            fill(&db, (first..30_000).step_by(12), 256).await;
        }
        assert_within(account(&db).await.total, 1.5, 30_000, 256);
    });
}

#[test]
fn a_queue_keeps_its_size() {
    block_on(async {
        let (db, _) = create(config()).await;
        for first in (0..40_000_u32).step_by(100) {
            for old in (first..first + 100).filter_map(|number| number.checked_sub(2000)) {
                db.delete(&key(old)).await.unwrap();
            }
            fill(&db, first..first + 100, 2500).await;
        }
        assert_within(account(&db).await.total, 1.3, 2000, 2500);
    });
}

#[test]
fn compaction_gives_space_back() {
    block_on(async {
        // Packed values lose the end of each gap that they fill.
        for (value_bytes, factor) in [
            (256, 1.1),
            (1500, 1.2),
            (2100, 1.2),
            (9000, 1.25),
            (100_000, 1.15),
        ] {
            let (db, _) = create(config()).await;
            let count = (16 << 20) / value_bytes as u32;
            let mut numbers = Vec::from_iter(0..count);
            fastrand::Rng::with_seed(1).shuffle(&mut numbers);
            fill(&db, numbers.iter().copied(), value_bytes).await;
            for number in numbers.into_iter().step_by(2) {
                db.delete(&key(number)).await.unwrap();
            }
            let before = records(db.scan(b"", None).await).await;
            db.compact().await.unwrap();
            assert_within(account(&db).await.total, factor, count / 2, value_bytes);
            assert!(records(db.scan(b"", None).await).await == before);
        }
    });
}

#[test]
fn a_snapshot_holds_back_its_own_pages_and_no_more() {
    block_on(async {
        let (db, _) = create(config()).await;
        fill(&db, 0..800, 1000).await;
        let (scan, own) = (
            db.snapshot().unwrap().scan(b"", None).await,
            db.stats().used_pages,
        );
        assert!(!db.stats().snapshot_alarm);
        for _ in 0..20 {
            fill(&db, 0..800, 999).await;
        }
        let (pages, stats) = (account(&db).await, db.stats());
        assert_eq!(pages.pending, own - 2, "all but the metas");
        assert!(pages.total < 4 * own && stats.snapshot_alarm && stats.pending_bytes > 0);
        assert_eq!(
            records(scan)
                .await
                .iter()
                .filter(|(_, value)| value.len() == 1000)
                .count(),
            800
        );
        let stats = db.stats();
        assert_eq!(
            (
                stats.pending_pages,
                stats.pending_bytes,
                stats.snapshot_alarm
            ),
            (0, 0, false)
        );
    });
}

#[test]
fn a_commit_writes_what_changed_and_neighbours_together() {
    block_on(async {
        let (db, _) = create(config()).await;
        db.bulk_load((0..50_000).map(|number| (key(number), [0; 100])))
            .await
            .unwrap();
        let loaded = db.stats();
        assert!(loaded.writes < loaded.pages_written / 16, "{loaded:?}");
        db.flush().await.unwrap();
        assert_eq!(db.stats(), loaded);
        fill(&db, 777..778, 100).await;
        // One path of the tree; counts, directory and meta.
        assert_eq!(
            db.stats().pages_written - loaded.pages_written,
            u64::from(loaded.height) + 3
        );
    });
}
