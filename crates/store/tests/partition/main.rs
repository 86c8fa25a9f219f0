//! A partition through its public interface, on a device that works.

#![allow(clippy::unwrap_used)]

mod cache;
mod life;
mod model;
mod space;
mod threads;

use store::block::memory::MemoryBlockDevice;
use store::{Accounting, Handle, Partition, PartitionConfig, Scan};

async fn create(config: PartitionConfig) -> (Partition, MemoryBlockDevice) {
    let device = MemoryBlockDevice::new(0);
    (
        Partition::create_with(device.clone(), config)
            .await
            .unwrap(),
        device,
    )
}

async fn records(scan: store::Result<Scan>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut scan, mut records) = (scan.unwrap(), Vec::new());
    while scan.advance().await.unwrap() {
        records.push((scan.key().to_vec(), scan.value().to_vec()));
    }
    assert!(!scan.advance().await.unwrap());
    records
}

async fn account(db: &Handle) -> Accounting {
    let pages = db.check().await.unwrap();
    assert_eq!(pages.reachable + pages.free + pages.pending, pages.total);
    pages
}

fn key(number: u32) -> [u8; 4] {
    number.to_be_bytes()
}

/// Puts values of that length, and commits.
async fn fill(db: &Handle, numbers: impl Iterator<Item = u32>, value_bytes: usize) {
    for number in numbers {
        db.put(&key(number), &vec![number as u8; value_bytes])
            .await
            .unwrap();
    }
    db.flush().await.unwrap();
}

/// A partition of so many records, with nothing in its cache.
async fn cold(count: u32, value_bytes: usize, cache_pages: usize) -> Partition {
    let config = PartitionConfig::default().cache_size(cache_pages);
    let (db, device) = create(config).await;
    fill(&db, 0..count, value_bytes).await;
    db.close().await.unwrap();
    Partition::open_with(device, config).await.unwrap()
}
