//! A tour of a partition in a file: `cargo run -p store --example basic`.

use store::block::file::FileBlockDevice;
use store::{Batch, Partition, PartitionConfig, WalMode};

fn main() -> store::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("fruit.store");

    store::executor::block_on(async {
        // Sizes are in pages of 4 KiB. The file grows when it has to.
        let device = FileBlockDevice::open(&path, 256)?;
        let config = PartitionConfig::default()
            .cache_size(1024)
            .wal_mode(WalMode::None);
        let db = Partition::create_with(device, config).await?;

        // A write is visible at once. Without a log, it is durable after a flush.
        db.put(b"apple", b"red").await?;
        assert_eq!(db.get(b"apple").await?.as_deref(), Some(&b"red"[..]));
        db.flush().await?;

        // A batch is all or nothing, and a snapshot does not see what comes after it.
        let before = db.snapshot()?;
        let mut batch = Batch::new();
        batch.put(b"banana", b"yellow");
        batch.put(b"cherry", b"black");
        batch.delete(b"apple");
        db.batch(&batch).await?;
        assert!(db.get(b"apple").await?.is_none());
        assert!(before.get(b"apple").await?.is_some());
        drop(before);

        // A scan lends each record until the next. `scan_back` goes the other way.
        let mut scan = db.scan(b"a", Some(b"z")).await?;
        while scan.advance().await? {
            println!(
                "{} is {}",
                scan.key().escape_ascii(),
                scan.value().escape_ascii()
            );
        }
        drop(scan);

        // Compaction gives space back to the file system.
        db.delete(b"cherry").await?;
        db.compact().await?;
        assert!(db.stats().device_pages < 16);
        db.close().await
    })?;

    // Or a partition gets a thread for its I/O, and is used from any other, async or not.
    let open = async || Partition::open(FileBlockDevice::open(path, 0)?).await;
    let db = store::Handle::spawn("fruit", open)?;
    assert!(store::wait(db.get(b"banana"))?.is_some());
    println!("{:#?}", db.stats());
    store::wait(db.close())
}
