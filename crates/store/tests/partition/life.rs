//! Opening, refusing and closing.

use futures_util::FutureExt;
use futures_util::future::join_all;
use store::block::file::FileBlockDevice;
use store::block::memory::MemoryBlockDevice;
use store::block::{BlockDevice, Buffer};
use store::executor::{block_on, yield_now};
use store::{Batch, Error, MAX_KEY_BYTES, Partition, PartitionConfig, WalMode};

use crate::{account, create, fill, key, records};

fn logged() -> PartitionConfig {
    PartitionConfig::default()
        .wal_mode(WalMode::PerOp)
        .wal_pages(64)
}

#[test]
fn damage_to_any_page_is_harmless_or_reported() {
    block_on(async {
        let (mut fallbacks, mut errors) = (0, 0);
        for id in 0..16 {
            let (db, device) = create(PartitionConfig::default()).await;
            fill(&db, 0..4, 2000).await;
            let older = records(db.scan(b"", None).await).await;
            fill(&db, 4..12, 1000).await;
            let newer = records(db.scan(b"", None).await).await;
            drop(db);
            let mut page = device.read(id, Buffer::zeroed(1)).await.unwrap();
            page[100] ^= 1;
            device.write_durable(id, page.into()).await.unwrap();
            let metas = async || device.read(0, Buffer::zeroed(2)).await.unwrap();
            let before = metas().await;

            let db = Partition::open(device.clone()).await.unwrap();
            let recovery = db.recovery();
            let has_lost = recovery.generation == 2;
            assert_eq!(recovery.fell_back, has_lost || id == 0);
            fallbacks += u32::from(has_lost);
            let mut is_damaged = false;
            for (key, value) in if has_lost { older } else { newer } {
                match db.get(&key).await {
                    Err(Error::Corrupt { page, .. }) if page == id => is_damaged = true,
                    found => assert_eq!(found.unwrap().unwrap(), value),
                }
            }
            assert_eq!(db.check().await.is_err(), is_damaged);
            errors += u32::from(is_damaged);
            db.close().await.unwrap();
            assert!(*metas().await == *before, "who only looks changes nothing");
        }
        // Meta, root, counts and directory; two pages of values and three leaves.
        assert_eq!((fallbacks, errors), (4, 5));
    });
}

#[test]
fn a_device_that_is_not_what_it_should_be_is_refused() {
    block_on(async {
        for pages in [0, 1, 9] {
            assert!(matches!(
                Partition::open(MemoryBlockDevice::new(pages)).await,
                Err(Error::NotAStore)
            ));
        }
        let (db, device) = create(PartitionConfig::default()).await;
        fill(&db, 0..100, 1000).await;
        fill(&db, 0..100, 1000).await;
        drop(db);
        assert!(matches!(
            Partition::create(device.clone()).await,
            Err(Error::AlreadyExists)
        ));
        assert!(matches!(
            Partition::open_with(device.clone(), logged()).await,
            Err(Error::NoLog)
        ));
        device.resize(10).await.unwrap();
        assert!(matches!(
            Partition::open(device).await,
            Err(Error::Corrupt { .. })
        ));
    });
}

#[test]
fn a_write_that_is_refused_changes_nothing() {
    block_on(async {
        let (db, _) = create(PartitionConfig::default()).await;
        let mut batch = Batch::new();
        batch.put(b"fine", b"");
        batch.delete(&[0; MAX_KEY_BYTES + 1]);
        assert!(matches!(
            db.batch(&batch).await,
            Err(Error::KeyTooLong { bytes: 1025 })
        ));
        assert!(matches!(
            db.bulk_load([("a", ""), ("a", "")]).await,
            Err(Error::Unsorted)
        ));
        fill(&db, 0..1, 0).await;
        assert_eq!(
            records(db.scan(b"", Some(&[255; 5000])).await).await,
            [(key(0).to_vec(), vec![])]
        );
    });
}

#[test]
fn a_logged_write_is_unseen_until_durable_and_replayed_in_any_mode() {
    block_on(async {
        let (db, device) = create(logged()).await;
        let mut put = Box::pin(db.put(b"key", b"logged"));
        assert!(put.as_mut().now_or_never().is_none());
        assert!(db.get(b"key").await.unwrap().is_none());
        put.await.unwrap();
        drop(db);

        let db = Partition::open(device.clone()).await.unwrap();
        assert_eq!(db.recovery().replayed_batches, 1);
        assert_eq!(db.get(b"key").await.unwrap().unwrap(), b"logged");
        db.put(b"key", b"committed").await.unwrap();
        db.sync().await.unwrap();
        drop(db);

        let db = Partition::open_with(device, logged()).await.unwrap();
        assert_eq!(db.get(b"key").await.unwrap().unwrap(), b"committed");
    });
}

#[test]
fn the_log_is_not_replayed_over_a_load_that_was_lost() {
    block_on(async {
        let (db, device) = create(logged()).await;
        db.bulk_load([("first", "")]).await.unwrap();
        db.put(b"second", b"").await.unwrap();
        let slot = db.stats().generation % 2;
        drop(db);
        device
            .write_durable(slot, Buffer::zeroed(1).into())
            .await
            .unwrap();
        assert!(matches!(
            Partition::open(device).await,
            Err(Error::Corrupt { .. })
        ));
    });
}

#[test]
fn no_write_overtakes_a_batch_that_is_larger_than_the_log() {
    block_on(async {
        let (db, _) = create(logged()).await;
        let mut batch = Batch::new();
        (0..10_000).for_each(|number| batch.put(&key(number), &[0; 1000]));
        assert!(db.batch(&batch).now_or_never().is_none());
        yield_now().await;
        yield_now().await;
        assert_eq!(db.stats().keys, 0);
        db.put(&key(0), b"later").await.unwrap();
        assert!(db.get(&key(1)).await.unwrap().is_some());
    });
}

#[test]
fn crashes_between_the_slices_of_a_flush_tear_no_batch() {
    block_on(async {
        let config = PartitionConfig::default()
            .write_buffer_bytes(1 << 16)
            .cache_size(64);
        let (mut db, device) = create(config).await;
        fill(&db, (0..8000).step_by(2), 1000).await;
        let mut batch = Batch::new();
        (1..8000)
            .step_by(8)
            .for_each(|number| batch.put(&key(number), &[1; 100]));
        db.batch(&batch).await.unwrap();
        let expected = records(db.scan(b"", None).await).await;
        for slices in [1, 2, 1] {
            let generation = db.stats().generation + slices;
            let mut flush = Box::pin(db.flush());
            while db.stats().generation < generation {
                assert!(flush.as_mut().now_or_never().is_none());
                yield_now().await;
            }
            drop(flush);
            drop(db);
            db = Partition::open_with(device.clone(), config).await.unwrap();
            assert!((4001..5000).contains(&db.stats().keys));
            assert!(records(db.scan(b"", None).await).await == expected);
            account(&db).await;
        }
        db.flush().await.unwrap();
        assert_eq!(db.stats().keys, 5000);
        account(&db).await;
    });
}

#[test]
fn flushes_that_wait_together_share_a_commit_though_writes_go_on() {
    block_on(async {
        let (db, _) = create(PartitionConfig::default()).await;
        let before = db.stats().generation;
        let mut flushes = Box::pin(join_all((0..10).map(|_| db.flush())));
        while flushes.as_mut().now_or_never().is_none() {
            // Large enough for a commit to let this task in.
            db.put(b"key", &vec![0; 1 << 19]).await.unwrap();
            yield_now().await;
        }
        assert_eq!(db.stats().generation, before + 1);
    });
}

#[test]
fn closing_lets_go_of_the_file_though_handles_are_left() {
    let directory = tempfile::tempdir().unwrap();
    let open = || FileBlockDevice::open(directory.path().join("store"), 0);
    block_on(async {
        let db = Partition::create_with(open().unwrap(), logged())
            .await
            .unwrap();
        let snapshot = db.snapshot().unwrap();
        assert!(open().is_err());
        db.close().await.unwrap();
        open().unwrap();
        db.close().await.unwrap();
        assert!(matches!(snapshot.get(b"").await, Err(Error::Closed)));
        assert!(matches!(db.put(b"", b"").await, Err(Error::Closed)));
        assert!(matches!(db.flush().await, Err(Error::Closed)));
    });
}

#[test]
fn nobody_waits_for_a_partition_whose_executor_is_gone() {
    let (db, _) = block_on(create(PartitionConfig::default()));
    assert!(matches!(
        db.flush().now_or_never(),
        Some(Err(Error::Closed))
    ));
    assert!(matches!(
        db.close().now_or_never(),
        Some(Err(Error::Closed))
    ));
}
