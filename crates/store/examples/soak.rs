//! Overwrites, reads and scans ten times as much data as the cache holds. Fails if an answer is wrong, if the file
//! keeps growing, or if the process ever grows by 15 % more than cache and write buffers are allowed.
//!
//! `soak DIRECTORY SECONDS`, on Linux.

use fastrand::Rng;
use std::time::{Duration, Instant};
use store::block::PAGE_BYTES;
use store::block::file::FileBlockDevice;
use store::{Batch, Handle, Partition, PartitionConfig, WalMode, wait};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const CACHE_BYTES: usize = 64 << 20;
const BUFFER_BYTES: usize = 8 << 20;
const BOUND_BYTES: usize = CACHE_BYTES + 2 * BUFFER_BYTES;
const DATA_BYTES: usize = 10 * CACHE_BYTES;
const REPORTS: u32 = 10;

/// Most are inline, some share overflow pages, a few pass the cache.
fn value(key: usize, version: u8) -> Vec<u8> {
    let mut rng = Rng::with_seed((key as u64) << 8 | u64::from(version));
    let bytes = match rng.u32(..1000) {
        0 => 33_000..100_000,
        1..50 => 1025..8000,
        _ => 8..500,
    };
    let mut value = vec![0; rng.usize(bytes)];
    rng.fill(&mut value);
    value
}

/// By the kernel's own high-water mark, which misses no spike.
fn peak_resident_bytes() -> Result<usize> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kibibytes = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1);
    Ok(kibibytes
        .ok_or("/proc/self/status has no VmHWM")?
        .parse::<usize>()?
        << 10)
}

struct Soak {
    db: Handle,
    /// By key.
    versions: Vec<u8>,
    /// What the process took before it had a partition.
    idle_bytes: usize,
    overwrites: u64,
    rng: Rng,
}

impl Soak {
    async fn fill(&mut self) -> Result<()> {
        let mut bytes = 0;
        while bytes < DATA_BYTES {
            let key = self.versions.len();
            let value = value(key, 0);
            self.db.put(&key.to_be_bytes(), &value).await?;
            self.versions.push(0);
            bytes += value.len();
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<()> {
        let (mut batch, keys) = (Batch::new(), self.versions.len());
        for _ in 0..self.rng.u32(1..64) {
            let key = self.rng.usize(..keys);
            self.versions[key] = self.versions[key].wrapping_add(1);
            batch.put(&key.to_be_bytes(), &value(key, self.versions[key]));
            self.overwrites += 1;
        }
        self.db.batch(&batch).await?;
        let key = self.rng.usize(..keys);
        let found = self.db.get(&key.to_be_bytes()).await?;
        assert!(
            found.is_some_and(|found| found == value(key, self.versions[key])),
            "key {key} is wrong"
        );
        self.verify(key, keys.min(key + 20)).await
    }

    async fn verify(&self, start: usize, end: usize) -> Result<()> {
        let mut scan = self
            .db
            .scan(&start.to_be_bytes(), Some(&end.to_be_bytes()))
            .await?;
        for (key, &version) in (start..end).zip(&self.versions[start..end]) {
            assert!(
                scan.advance().await? && scan.key() == key.to_be_bytes(),
                "key {key} is missing"
            );
            assert!(scan.value() == value(key, version), "key {key} is wrong");
        }
        Ok(())
    }

    fn report(&self, when: &str) -> Result<()> {
        let (stats, overwrites) = (self.db.stats(), self.overwrites);
        let memory = (peak_resident_bytes()? - self.idle_bytes - self.versions.len()) as f64
            / BOUND_BYTES as f64;
        let space = stats.device_pages as f64 * PAGE_BYTES as f64 / DATA_BYTES as f64;
        println!(
            "| {when} | {overwrites} | {} | {memory:.3} | {space:.2} |",
            stats.generation
        );
        assert!(memory <= 1.15, "memory exceeds its bound");
        // A guard against leaks. Pages that values share empty slowly, so the file grows for a while without one.
        assert!(space <= 2.5, "the file keeps growing");
        Ok(())
    }

    async fn run(mut self, duration: Duration) -> Result<()> {
        println!(
            "{}, {} MiB of data, bound {} MiB\n",
            self.db.stats().backend,
            DATA_BYTES >> 20,
            BOUND_BYTES >> 20
        );
        println!(
            "| after | overwrites | commits | peak RSS of the engine / bound | file / data |\n|---|---|---|---|---|"
        );
        self.fill().await?;
        self.report("filling")?;
        let start = Instant::now();
        for report in 1..=REPORTS {
            while start.elapsed() < duration * report / REPORTS {
                self.step().await?;
            }
            self.report(&format!("{} s", start.elapsed().as_secs()))?;
        }
        self.db.compact().await?;
        self.db.check().await?;
        self.verify(0, self.versions.len()).await?;
        self.report("compacting")?;
        Ok(self.db.close().await?)
    }
}

fn main() -> Result<()> {
    let [_, directory, seconds] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: soak DIRECTORY SECONDS".into());
    };
    let idle_bytes = peak_resident_bytes()?;
    // Its name is removed at once, so nothing is left however this ends.
    let device = FileBlockDevice::open(tempfile::NamedTempFile::new_in(directory)?, 0)?;
    let config = PartitionConfig::default()
        .cache_size(CACHE_BYTES / PAGE_BYTES)
        .write_buffer_bytes(BUFFER_BYTES)
        .wal_mode(WalMode::Batched {
            interval: Duration::from_millis(10),
            bytes: 256 << 10,
        });
    let db = Handle::spawn("store", async move || {
        Partition::create_with(device, config).await
    })?;
    let soak = Soak {
        db,
        versions: Vec::with_capacity(DATA_BYTES / 256),
        idle_bytes,
        overwrites: 0,
        rng: Rng::with_seed(1),
    };
    wait(soak.run(Duration::from_secs(seconds.parse()?)))
}
