//! LMDB, through heed.

use std::ops::Bound;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions};

use super::{Engine, Load, Settings};
use crate::records::{Change, Key, number_of};

pub struct Lmdb(Env, Database<'static, Bytes, Bytes>);

impl Engine for Lmdb {
    const NAME: &str = "lmdb";
    const MAPS: bool = true;

    async fn open(settings: Settings<'_>) -> Self {
        let flags = match settings.load {
            Load::Unsynced => EnvFlags::NO_SYNC,
            Load::Durable => EnvFlags::empty(),
            Load::Uncached => EnvFlags::NO_READ_AHEAD,
        };
        let mut options = EnvOpenOptions::new();
        // SAFETY: nobody else changes the mapped file, and it is not opened again after a loss of power.
        let env = unsafe { options.map_size(1 << 40).flags(flags).open(settings.dir) }.unwrap();
        let created =
            env.create_databases_and_commit(env.write_txn().unwrap(), |opener, transaction| {
                let database = opener.create_database::<Bytes, Bytes>(transaction, None);
                database.map(CommitOrAbort::<_, ()>::Commit)
            });
        let database = created.unwrap().unwrap_commit();
        Self(env, database)
    }

    async fn write(&self, changes: &[Change]) {
        let mut transaction = self.0.write_txn().unwrap();
        for (key, value) in changes {
            match value {
                Some(value) => self.1.put(&mut transaction, key, value).unwrap(),
                None => assert!(self.1.delete(&mut transaction, key).unwrap()),
            }
        }
        transaction.commit().unwrap();
    }

    async fn flush(&self) {
        self.0.force_sync().unwrap();
    }

    async fn get(&self, key: &Key) -> u64 {
        let transaction = self.0.read_txn().unwrap();
        number_of(self.1.get(&transaction, key).unwrap().unwrap())
    }

    async fn scan(&self, start: &Key, records: usize) -> u64 {
        let transaction = self.0.read_txn().unwrap();
        let range = (Bound::Included(&start[..]), Bound::Unbounded);
        let found = self.1.range(&transaction, &range).unwrap().take(records);
        found.map(|record| number_of(record.unwrap().1)).sum()
    }
}
