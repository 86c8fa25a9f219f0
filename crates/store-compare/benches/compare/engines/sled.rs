//! sled. Its own flush does not reach past the disk's cache, so its file is synced after it.

use std::fs::File;

use super::{Engine, Load, Settings};
use crate::records::{Change, Key, number_of};

pub struct Sled {
    db: sled::Db,
    file: File,
    load: Load,
}

impl Engine for Sled {
    const NAME: &str = "sled";

    async fn open(settings: Settings<'_>) -> Self {
        let config = sled::Config::new()
            .path(settings.dir)
            .cache_capacity(settings.shared_cache_bytes() as u64);
        Self {
            db: config.open().unwrap(),
            file: File::open(settings.dir.join("db")).unwrap(),
            load: settings.load,
        }
    }

    async fn write(&self, changes: &[Change]) {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&key[..], &value[..]),
                None => batch.remove(&key[..]),
            }
        }
        self.db.apply_batch(batch).unwrap();
        if self.load == Load::Durable {
            self.flush().await;
        }
    }

    async fn flush(&self) {
        self.db.flush().unwrap();
        self.file.sync_data().unwrap();
    }

    async fn get(&self, key: &Key) -> u64 {
        number_of(&self.db.get(key).unwrap().unwrap())
    }

    async fn scan(&self, start: &Key, records: usize) -> u64 {
        let found = self.db.range(&start[..]..).take(records);
        found.map(|record| number_of(&record.unwrap().1)).sum()
    }

    async fn close(self) {
        drop(self.db);
        // Its threads let go of the file a moment later.
        self.file.lock().unwrap();
    }
}
