//! What more shards give and cost, with a calling thread for each core. Cache and buffers are divided among the shards.
//! The files are in the temporary directory.
#![allow(clippy::unwrap_used)]

use std::time::Instant;

use store::{PartitionConfig, wait};
use store_sharded::{Routing, Sharded};

const KEYS: u64 = 400_000;
const CACHE_PAGES: usize = 64 << 10;
const BUFFER_BYTES: usize = 16 << 20;

fn key(number: u64) -> [u8; 8] {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
}

/// Thousands of calls a second, with the flush after them.
fn rate(db: &Sharded, calls: u64, call: impl Fn(&[u8]) + Sync) -> f64 {
    let threads = std::thread::available_parallelism().unwrap().get();
    let began = Instant::now();
    std::thread::scope(|scope| {
        for first in 0..threads as u64 {
            let keys = (first..calls).step_by(threads).map(key);
            scope.spawn(|| keys.for_each(|key| call(&key)));
        }
    });
    wait(db.flush()).unwrap();
    calls as f64 / began.elapsed().as_secs_f64() / 1e3
}

fn measure(name: &str, routing: Routing) {
    let (base, shards) = (tempfile::tempdir().unwrap(), routing.shards());
    let config = PartitionConfig::default()
        .cache_size(CACHE_PAGES / shards)
        .write_buffer_bytes(BUFFER_BYTES / shards);
    let db = Sharded::create(base.path().join("db"), routing, config).unwrap();
    let puts = rate(&db, KEYS, |key| wait(db.put(key, &[7; 256])).unwrap());
    let gets = rate(&db, KEYS, |key| {
        assert!(wait(db.get(key)).unwrap().is_some())
    });
    let scans = rate(&db, KEYS / 20, |key| {
        let mut scan = wait(db.scan(key, None)).unwrap();
        let found = (0..100).take_while(|_| wait(scan.advance()).unwrap());
        assert!(found.count() > 0);
    });
    println!("| {shards} by {name} | {puts:.0} k | {gets:.0} k | {scans:.0} k |");
    wait(db.close()).unwrap();
}

fn main() {
    println!("| shards | random puts/s | gets/s | scans of 100/s |\n|---|---:|---:|---:|");
    for shards in [1, 2, 4] {
        let splits = (1..shards).map(|shard| [(shard * 256 / shards) as u8]);
        measure("hash", Routing::hash(shards).unwrap());
        measure("range", Routing::range(splits).unwrap());
    }
}
