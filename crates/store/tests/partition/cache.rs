//! What reads cost, counted in reads of the device.

use futures_util::FutureExt;
use futures_util::future::join_all;
use store::block::DeviceKind;
use store::block::file::FileBlockDevice;
use store::executor::{block_on, yield_now};
use store::{Handle, Partition, PartitionConfig, Scan};

use crate::{cold, create, fill, key, records};

async fn reads_to_get(db: &Handle, numbers: impl Iterator<Item = u32>) -> u64 {
    let before = db.stats().reads;
    for number in numbers {
        assert_eq!(
            db.get(&key(number)).await.unwrap().unwrap()[0],
            number as u8
        );
    }
    db.stats().reads - before
}

#[test]
fn writes_and_reads_of_what_was_just_committed_are_ready_at_once() {
    block_on(async {
        let (db, _) = create(PartitionConfig::default()).await;
        fill(&db, 0..1000, 3000).await;
        let work = async {
            db.put(b"buffered", b"").await.unwrap();
            assert_eq!(reads_to_get(&db, 0..1000).await, 0);
            records(db.scan_back(b"", None).await).await.len()
        };
        assert_eq!(work.now_or_never(), Some(1001));
    });
}

#[test]
fn more_readers_than_the_mailbox_holds_share_one_read() {
    block_on(async {
        let db = cold(1000, 100, 64).await;
        join_all((0..3000).map(|_| reads_to_get(&db, 7..8))).await;
        assert_eq!((db.stats().height, db.stats().reads), (2, 2));
    });
}

#[test]
fn a_scan_leaves_the_hot_pages_in_the_cache() {
    block_on(async {
        let db = cold(20_000, 1000, 256).await;
        assert!(reads_to_get(&db, 0..600).await >= 150);
        assert_eq!(records(db.scan(b"", None).await).await.len(), 20_000);
        assert_eq!(reads_to_get(&db, 0..600).await, 0);
    });
}

#[test]
fn a_scan_that_asks_for_it_displaces_pages_that_have_gone_cold() {
    block_on(async {
        let db = cold(20_000, 1000, 256).await;
        reads_to_get(&db, (10_000..20_000).step_by(8)).await;
        let scan = async || {
            records(db.scan(b"", Some(&key(600))).await.map(Scan::keep_cached)).await;
            db.stats().reads
        };
        assert_eq!(scan().await, scan().await);
    });
}

#[test]
fn a_miss_on_a_buffered_file_does_not_wait_for_the_partition() {
    block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let open = || FileBlockDevice::open_at_most(dir.path().join("db"), 0, DeviceKind::Buffered);
        let config = PartitionConfig::default().cache_size(16);
        let db = Partition::create_with(open().unwrap(), config)
            .await
            .unwrap();
        for value_bytes in [1000, 9000, 50_000] {
            fill(&db, 0..200, value_bytes).await;
            assert!(reads_to_get(&db, 0..200).now_or_never().unwrap() > 30);
        }
        let _outlives = db.handle();
        db.close().await.unwrap();
        assert!(open().is_ok(), "the file is still locked");
    });
}

#[test]
fn a_get_is_one_read_if_the_cache_holds_little_but_branches() {
    block_on(async {
        let db = cold(20_000, 1000, 32).await;
        let scattered = || (0..2000).map(|number| number * 7919 % 20_000);
        reads_to_get(&db, scattered()).await;
        assert_eq!(db.stats().height, 3);
        assert!(reads_to_get(&db, scattered()).await <= 2000);
    });
}

#[test]
fn long_scans_read_ahead_and_short_ones_do_not() {
    block_on(async {
        for value_bytes in [1000, 3000] {
            let db = cold(5000, value_bytes, 1024).await;
            records(db.scan(&key(9), Some(&key(10))).await).await;
            assert!(db.stats().pages_read <= 4);
            records(db.scan_back(b"", None).await).await;
            let stats = db.stats();
            assert!(
                stats.pages_read <= stats.used_pages * 102 / 100
                    && stats.reads < stats.used_pages / 16,
                "{stats:?}"
            );
        }
    });
}

#[test]
fn a_large_value_is_one_read_past_the_cache() {
    block_on(async {
        let db = cold(2, 5 << 20, 64).await;
        assert!(db.get(&key(1)).await.unwrap().unwrap().into_bytes() == vec![1; 5 << 20]);
        assert_eq!((db.stats().reads, db.stats().cached_pages), (2, 1));
    });
}

#[test]
fn a_cache_full_of_pins_stops_nobody() {
    block_on(async {
        let db = cold(400, 1000, 16).await;
        let pins =
            join_all((0..400).map(async |number| db.get(&key(number)).await.unwrap().unwrap()))
                .await;
        fill(&db, 0..400, 900).await;
        fill(&db, 0..400, 800).await;
        reads_to_get(&db, 0..400).await;
        assert!(db.stats().cached_pages <= 16);
        assert!(
            pins.iter()
                .enumerate()
                .all(|(number, value)| *value == [number as u8; 1000])
        );
    });
}

#[test]
fn a_step_of_a_scan_that_is_dropped_skips_nothing() {
    block_on(async {
        let db = cold(1000, 2000, 32).await;
        let (mut scan, mut dropped) = (db.scan(b"", None).await.unwrap(), 0);
        for number in 0..1000 {
            if scan.advance().now_or_never().is_none() {
                dropped += 1;
                yield_now().await;
                scan.advance().await.unwrap();
            }
            assert_eq!(scan.key(), key(number));
        }
        assert!(dropped > 50);
    });
}
