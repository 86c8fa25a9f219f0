//! The hash of a compaction (KV-C05): of the history as it was just before, up to the compacted revision.
//!
//! Members that compact at the same revision come to the same hash, however far each has got with the removal, and so
//! can be compared. As etcd does, the last ten are kept in memory (`kept_hashes`), and HashKV at such a revision
//! answers what is kept: with the compacted revision before.
//!
//! [`MvccStore::compact`](super::MvccStore::compact) makes the job, with the view from before it and a pin: physical
//! compaction stays below the pin until the job has [run](CompactionHash::run) or is dropped, and the writer goes on
//! meanwhile. There is one at a time: as in etcd, a compaction that comes before the removal of the one before it has
//! ended, or that a restart interrupts, has none.
//!
//! With a [`CrcCache`], it costs a walk of the key index and a read of what has changed. Without one, it reads
//! everything that is retained. The removal begins afterwards.

use std::time::Duration;

use rusd_proto::ids::Revision;

use super::crc_cache::CrcCache;
use super::hash::PartialHash;
use super::kept_hashes::HashKv;
use super::pins::ReadGuard;
use super::view::ReadView;
use crate::error::StorageResult;

/// A compaction to be hashed.
pub struct CompactionHash {
    before: ReadView,
    revision: Revision,
    _pin: ReadGuard,
}

impl CompactionHash {
    /// `before` has everything through `revision`, at which it is about to be compacted.
    pub(super) fn new(before: ReadView, revision: Revision) -> Option<Self> {
        let pin = before.shared.pins.pin(before.compacted.max(Revision(0)))?;
        Some(Self {
            before,
            revision,
            _pin: pin,
        })
    }

    /// Computes the hash and keeps it. Reads the whole history up to the compacted revision.
    pub fn run(self) -> StorageResult<HashKv> {
        let hash = PartialHash::new(self.revision, self.kept_at()?).finish(&self.before)?;
        self.before.shared.hashes.keep(hash);
        Ok(hash)
    }

    /// As [`run`](Self::run), but reads only what `cache` has no valid CRC of. `now` comes from a monotonic clock.
    pub fn run_cached(self, cache: &mut CrcCache, now: Duration) -> StorageResult<HashKv> {
        let hash = HashKv {
            hash: cache.hash(&self.before, self.revision, self.kept_at()?, now)?,
            revision: self.revision,
            compact_revision: self.before.compacted,
        };
        self.before.shared.hashes.keep(hash);
        Ok(hash)
    }

    /// As HashKV, but that a key deleted at the compacted revision itself counts as kept.
    fn kept_at(&self) -> StorageResult<Revision> {
        let (revision, view) = (self.revision, &self.before);
        let kept = view.kept_at(revision);
        if kept == revision || !view.deletes_at(revision)? {
            return Ok(kept);
        }
        Ok(revision)
    }
}
