//! Everything that a partition can be asked, with settings so small that a few batches reach every limit.

use super::oracle::{Journal, Records, Violation, contents};
use fastrand::Rng;
use std::time::Duration;
use store::block::simulated::SimulatedBlockDevice;
use store::executor::sleep;
use store::{Batch, Handle, PartitionConfig, Snapshot, WalMode};

pub const MODES: [WalMode; 3] = [
    WalMode::None,
    WalMode::Batched {
        interval: Duration::from_micros(500),
        bytes: 6000,
    },
    WalMode::PerOp,
];

const STEPS: usize = 14;

pub fn config(mode: WalMode, rng: &mut Rng) -> PartitionConfig {
    PartitionConfig::default()
        .wal_mode(mode)
        .wal_pages(rng.u64(4..32))
        .cache_size(1 << rng.u32(..8))
        .write_buffer_bytes(4096 << rng.u32(..5))
}

pub struct Writer<'a> {
    pub number: usize,
    pub db: &'a Handle,
    pub mode: WalMode,
    pub device: &'a SimulatedBlockDevice,
    pub journal: &'a mut Journal,
    pub rng: Rng,
}

impl Writer<'_> {
    pub async fn run(mut self) -> Result<(), Violation> {
        let mut held: Option<(Snapshot, Records)> = None;
        for _ in 0..STEPS {
            let is_durable = match self.rng.u32(..24) {
                0 => self.db.compact().await.map(|()| true)?,
                1 | 2 => self.db.flush().await.map(|()| true)?,
                3 | 4 => self.db.sync().await.map(|()| true)?,
                5 => self.load().await.map(|()| true)?,
                6..=8 => {
                    let new = (self.db.snapshot()?, self.journal.latest().clone());
                    if let Some((snapshot, expected)) = held.replace(new)
                        && contents(&snapshot).await?[self.number] != expected
                    {
                        return Err(Violation::Invented);
                    }
                    false
                }
                _ => self.write().await.map(|()| self.mode == WalMode::PerOp)?,
            };
            if is_durable {
                self.journal.acknowledge(self.device.now());
            }
            if self.rng.bool() {
                sleep(Duration::from_micros(self.rng.u64(..600))).await;
            }
        }
        Ok(())
    }

    async fn write(&mut self) -> store::Result<()> {
        let mut batch = Batch::new();
        if self.rng.u32(..16) == 0 {
            self.journal
                .latest()
                .keys()
                .skip(self.rng.usize(..3))
                .for_each(|key| batch.delete(key));
        }
        for _ in 0..self.rng.u32(1..8) {
            match self.rng.u32(..5) {
                0 => batch.delete(&self.key()),
                _ => batch.put(&self.key(), &self.value()),
            }
        }
        self.journal.issue(&batch, self.device.now());
        self.db.batch(&batch).await
    }

    /// A bulk load may end after any of its records.
    async fn load(&mut self) -> store::Result<()> {
        let records: Records = (0..5)
            .map(|_| (self.key().into(), self.value().into()))
            .collect();
        for (key, value) in &records {
            let mut batch = Batch::new();
            batch.put(key, value);
            self.journal.issue(&batch, self.device.now());
        }
        self.db.bulk_load(records).await
    }

    /// Neighbours that differ only at the end of a long key make long separators, and so three levels of few keys.
    fn key(&mut self) -> Vec<u8> {
        let family = self.rng.u8(..6);
        let mut key = vec![family; if family < 2 { 1 } else { 1000 }];
        key.extend([self.rng.u8(..10), self.number as u8]);
        key
    }

    /// Mostly inline, some in shared overflow pages, and a few past the cache and larger than the log.
    fn value(&mut self) -> Vec<u8> {
        let bytes = match self.rng.u32(..100) {
            0 => 32_000..40_000,
            1..12 => 1000..6000,
            _ => 0..1025,
        };
        let mut value = vec![0; self.rng.usize(bytes)];
        self.rng.fill(&mut value);
        value
    }
}
