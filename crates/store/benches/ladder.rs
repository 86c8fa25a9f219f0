//! What each rung of the ladder costs one calling thread: 256-byte values, a cache of a tenth of them, no log. The file
//! is in the temporary directory; on the last rung the kernel has all of it cached. Other engines are in
//! `../store-compare`.
#![allow(clippy::unwrap_used)]

use std::time::Instant;

use store::block::DeviceKind;
use store::block::file::FileBlockDevice;
use store::{Handle, Partition, PartitionConfig, wait};

const KEYS: u64 = 1_000_000;
const GETS: u64 = 30_000;
const CACHE_PAGES: usize = 7000;

fn thousands_a_second(operations: u64, all: impl Future<Output = store::Result<()>>) -> f64 {
    let began = Instant::now();
    wait(all).unwrap();
    operations as f64 / began.elapsed().as_secs_f64() / 1e3
}

fn measure(highest: DeviceKind) {
    let dir = tempfile::tempdir().unwrap();
    let device = FileBlockDevice::open_at_most(dir.path().join("db"), 0, highest).unwrap();
    let config = PartitionConfig::default().cache_size(CACHE_PAGES);
    let db = Handle::spawn("store", async move || {
        Partition::create_with(device, config).await
    })
    .unwrap();
    let appends = thousands_a_second(KEYS, async {
        for number in 0..KEYS {
            db.put(&number.to_be_bytes(), &[7; 256]).await?;
        }
        db.flush().await
    });
    let gets = thousands_a_second(GETS, async {
        for _ in 0..GETS {
            assert!(
                db.get(&fastrand::u64(..KEYS).to_be_bytes())
                    .await?
                    .is_some()
            );
        }
        Ok(())
    });
    let scanned = thousands_a_second(KEYS, async {
        let mut scan = db.scan(b"", None).await?;
        for _ in 0..KEYS {
            assert!(scan.advance().await?);
        }
        Ok(())
    });
    let rung = db.stats().backend;
    println!("| {rung} | {appends:.0} k | {gets:.0} k | {scanned:.0} k |");
    wait(db.close()).unwrap();
}

fn main() {
    println!("| rung | appends/s | random gets/s | records scanned/s |\n|---|---:|---:|---:|");
    for highest in [
        DeviceKind::DirectFixed,
        DeviceKind::Direct,
        DeviceKind::Buffered,
    ] {
        measure(highest);
    }
}
