//! The engines behind one interface, each set up as its own documentation advises for the load.

#[cfg(feature = "lmdb")]
mod lmdb;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod sled;
mod store;

use std::path::Path;

#[cfg(feature = "lmdb")]
pub use self::lmdb::Lmdb;
pub use self::redb::Redb;
#[cfg(feature = "rocksdb")]
pub use self::rocksdb::RocksDb;
pub use self::sled::Sled;
pub use self::store::Store;
use crate::records::{Change, Key, key};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// A write is durable after the next flush. No engine keeps a log.
    Unsynced,
    /// A write survives power loss when it returns.
    Durable,
    /// Random reads, past the kernel's cache where the engine can.
    Uncached,
}

#[derive(Clone, Copy)]
pub struct Settings<'a> {
    pub dir: &'a Path,
    pub load: Load,
    pub cache_bytes: usize,
    /// Each of two write buffers.
    pub buffer_bytes: usize,
}

impl Settings<'_> {
    /// The cache of an engine that buffers its writes there too.
    fn shared_cache_bytes(&self) -> usize {
        match self.load {
            Load::Uncached => self.cache_bytes,
            Load::Unsynced | Load::Durable => self.cache_bytes + 2 * self.buffer_bytes,
        }
    }
}

pub trait Engine: Sized + Sync {
    const NAME: &str;
    /// It maps its file, and has no cache of its own.
    const MAPS: bool = false;

    /// Opens it, or creates it.
    async fn open(settings: Settings<'_>) -> Self;

    /// One atomic batch.
    async fn write(&self, changes: &[Change]);

    /// Brings all writes to their place, durably.
    async fn flush(&self);

    /// The number in the value. Each get sees the latest state: no transaction is kept between two.
    async fn get(&self, key: &Key) -> u64;

    /// The sum of the numbers in so many values.
    async fn scan(&self, start: &Key, records: usize) -> u64;

    /// Gives space back; false if it cannot do that in place.
    async fn compact(&mut self) -> bool {
        false
    }

    async fn close(self) {}

    async fn check_gets(&self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            assert_eq!(self.get(&key(number)).await, number);
        }
    }

    /// One get of each lane is in flight at a time. An engine that blocks needs a thread for each.
    async fn check_gets_at_once(&self, lanes: Vec<Vec<u64>>) {
        std::thread::scope(|scope| {
            for lane in lanes {
                scope.spawn(|| ::store::wait(self.check_gets(lane)));
            }
        });
    }
}
