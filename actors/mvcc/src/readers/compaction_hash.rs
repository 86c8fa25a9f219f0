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

/// The sending side of the thread.
#[derive(Clone, Debug)]
pub(crate) struct CompactionHasher {
    work: flume::Sender<CompactionHash>,
}

impl CompactionHasher {
    /// Starts the thread.
    pub(crate) fn spawn(budget: &MemoryBudget) -> io::Result<Self> {
        let bytes = CACHE_BYTES_MAX.min(budget.index / INDEX_SHARE);
        let (work, queue) = flume::bounded(QUEUED_COMPACTIONS);
        std::thread::Builder::new()
            .name("compaction-hash".to_owned())
            .spawn(move || {
                priority::lower_priority();
                let (mut cache, epoch) = (CrcCache::new(bytes), Instant::now());
                for compaction in queue {
                    hash(compaction, &mut cache, epoch.elapsed());
                }
            })?;
        Ok(Self { work })
    }

    /// Hands a compaction over. What finds no room goes without a hash.
    pub(crate) fn send(&self, compaction: CompactionHash) {
        let _unhashed = self.work.try_send(compaction);
    }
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
