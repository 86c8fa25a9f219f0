//! redb. A flush saves the state of its allocator, so that it reopens quickly; a durable write does not pay for that.

use redb::{
    CompactionMode, Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable,
    TableDefinition,
};

use super::{Engine, Load, Settings};
use crate::records::{Change, Key, number_of};

const TABLE: TableDefinition<&[u8], &[u8]> = TableDefinition::new("records");

pub struct Redb(Database, Load);

impl Redb {
    fn table(&self) -> ReadOnlyTable<&'static [u8], &'static [u8]> {
        self.0.begin_read().unwrap().open_table(TABLE).unwrap()
    }
}

impl Engine for Redb {
    const NAME: &str = "redb";

    async fn open(settings: Settings<'_>) -> Self {
        let mut builder = Database::builder();
        builder.set_cache_size(settings.shared_cache_bytes());
        Self(
            builder.create(settings.dir.join("data")).unwrap(),
            settings.load,
        )
    }

    async fn write(&self, changes: &[Change]) {
        let mut transaction = self.0.begin_write().unwrap();
        if self.1 != Load::Durable {
            transaction.set_durability(Durability::None).unwrap();
        }
        let mut table = transaction.open_table(TABLE).unwrap();
        for (key, value) in changes {
            match value {
                Some(value) => table.insert(&key[..], &value[..]).unwrap(),
                None => table.remove(&key[..]).unwrap(),
            };
        }
        drop(table);
        transaction.commit().unwrap();
    }

    async fn flush(&self) {
        let mut transaction = self.0.begin_write().unwrap();
        transaction.set_quick_repair(true);
        transaction.commit().unwrap();
    }

    async fn get(&self, key: &Key) -> u64 {
        number_of(self.table().get(&key[..]).unwrap().unwrap().value())
    }

    async fn scan(&self, start: &Key, records: usize) -> u64 {
        let table = self.table();
        let found = table.range(&start[..]..).unwrap().take(records);
        found
            .map(|record| number_of(record.unwrap().1.value()))
            .sum()
    }

    async fn compact(&mut self) -> bool {
        self.0.compact(CompactionMode::Balanced).unwrap();
        true
    }
}
