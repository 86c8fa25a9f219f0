//! The thread that hashes compactions.
//!
//! A hash may read the whole history, so it has a thread of its own: nobody waits for it, and everybody waits for the
//! writer and the readers. The removal of what was compacted begins when it is done.

use super::priority;
use rusd_messages::{MemoryBudget, fatal};
use rusd_storage::engine::EngineError;
use rusd_storage::{CompactionHash, CrcCache, StorageError};
use std::io;
use std::time::{Duration, Instant};

/// The store makes one at a time.
const QUEUED_COMPACTIONS: usize = 1;
/// The cached CRCs grow with the data, as the key index does. They may take one part in so many of its budget.
const INDEX_SHARE: usize = 64;
/// Enough for the smallest ranges in 10 GB of data.
const CACHE_BYTES_MAX: usize = 32 << 20;

/// The sending side of the thread, which starts with the first compaction.
#[derive(Debug)]
pub(crate) struct CompactionHasher {
    cache_bytes: usize,
    work: Option<flume::Sender<CompactionHash>>,
}

impl CompactionHasher {
    pub(crate) fn new(budget: &MemoryBudget) -> Self {
        Self {
            cache_bytes: CACHE_BYTES_MAX.min(budget.index / INDEX_SHARE),
            work: None,
        }
    }

    /// Hands a compaction over. What finds no room or no thread goes without a hash.
    pub(crate) fn send(&mut self, compaction: CompactionHash) {
        if self.work.is_none() {
            let report = |error: &io::Error| tracing::warn!(%error, "cannot start a thread to hash the compaction");
            self.work = spawn(self.cache_bytes).inspect_err(report).ok();
        }
        if let Some(work) = &self.work {
            let _unhashed = work.try_send(compaction);
        }
    }
}

fn spawn(cache_bytes: usize) -> io::Result<flume::Sender<CompactionHash>> {
    let (work, queue) = flume::bounded(QUEUED_COMPACTIONS);
    std::thread::Builder::new()
        .name("compaction-hash".to_owned())
        .spawn(move || {
            priority::lower_priority();
            let (mut cache, epoch) = (CrcCache::new(cache_bytes), Instant::now());
            for compaction in queue {
                hash(compaction, &mut cache, epoch.elapsed());
            }
        })?;
    Ok(work)
}

fn hash(compaction: CompactionHash, cache: &mut CrcCache, now: Duration) {
    let started = Instant::now();
    match compaction.run_cached(cache, now) {
        Ok(hash) => tracing::info!(
            hash = hash.hash,
            revision = hash.revision.0,
            "compact-revision" = hash.compact_revision.0,
            "read-bytes" = cache.read_bytes(),
            took = ?started.elapsed(),
            "storing new hash"
        ),
        // The member is stopping.
        Err(StorageError::Engine(EngineError::Closed { .. })) => {}
        Err(error) => fatal("hashing a compaction", &error),
    }
}
