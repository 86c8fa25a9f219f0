//! `store`. Where the caller waits for the disk, the partition is on the caller's thread; otherwise it merges on one of
//! its own, as RocksDB and sled do.

use store::block::PAGE_BYTES;
use store::block::file::FileBlockDevice;
use store::{Batch, Handle, Partition, PartitionConfig, WalMode, executor};

use super::{Engine, Load, Settings};
use crate::records::{Change, Key, number_of};

#[derive(Clone)]
pub struct Store(Handle);

impl Engine for Store {
    const NAME: &str = "store";

    async fn open(settings: Settings<'_>) -> Self {
        let path = settings.dir.join("data");
        let exists = path.exists();
        let device = FileBlockDevice::open(path, 0).unwrap();
        let config = PartitionConfig::default()
            .cache_size(settings.cache_bytes / PAGE_BYTES)
            .write_buffer_bytes(settings.buffer_bytes)
            .wal_mode(match settings.load {
                Load::Durable => WalMode::PerOp,
                Load::Unsynced | Load::Uncached => WalMode::None,
            });
        let open = async move || match exists {
            true => Partition::open_with(device, config).await,
            false => Partition::create_with(device, config).await,
        };
        if settings.load == Load::Unsynced {
            return Self(Handle::spawn("store", open).unwrap());
        }
        // It cannot be a field, being tied to this thread. Closing the handle ends it.
        Self(std::mem::ManuallyDrop::new(open().await.unwrap()).handle())
    }

    async fn write(&self, changes: &[Change]) {
        let mut batch = Batch::new();
        for (key, value) in changes {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        self.0.batch(&batch).await.unwrap();
    }

    async fn flush(&self) {
        self.0.flush().await.unwrap();
    }

    async fn get(&self, key: &Key) -> u64 {
        number_of(&self.0.get(key).await.unwrap().unwrap())
    }

    async fn scan(&self, start: &Key, records: usize) -> u64 {
        let (mut scan, mut sum) = (self.0.scan(start, None).await.unwrap(), 0);
        for _ in 0..records {
            assert!(scan.advance().await.unwrap());
            sum += number_of(scan.value());
        }
        sum
    }

    async fn compact(&mut self) -> bool {
        self.0.compact().await.unwrap();
        true
    }

    async fn close(self) {
        self.0.close().await.unwrap();
    }

    async fn check_gets_at_once(&self, lanes: Vec<Vec<u64>>) {
        let start = |lane| {
            let store = self.clone();
            executor::spawn(async move { store.check_gets(lane).await })
        };
        for task in lanes.into_iter().map(start).collect::<Vec<_>>() {
            task.await;
        }
    }
}
