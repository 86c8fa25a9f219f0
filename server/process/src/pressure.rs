//! How close the process is to its memory limit.
//!
//! Pools and queues have bounds, but the key index has none. So the top of the limit is a *reserve* for the work that
//! cannot be refused: replication, compaction and requests that were admitted. Other [`Work`] stops in steps below it.

use super::allocator;
use super::memory::used_bytes;
use super::work::{Pressure, Work};
use rusd_messages::{MemoryBudget, MemoryLimit};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A response of this size is served whatever the spare memory. It holds two values of the default maximum size.
const REPLY_BYTES_MIN: u64 = 4 << 20;
/// A second engine takes a cache, and up to two more of that size to merge its stored index.
const COPY_CACHES: u64 = 3;
/// Its pages and write buffers.
const COPY_BUFFER_BYTES: u64 = 8 << 20;
/// A reading is reused until the spare memory could be gone at this rate, which is 16 GB a second.
const GROWTH_BYTES_PER_US: u64 = 16 << 10;
/// It is reused for at least and at most this long.
const REUSE_US: (u64, u64) = (500, 100_000);

/// The memory that the kernel cannot reclaim, and its limit.
#[derive(Clone, Copy, Debug)]
pub struct MemoryUse {
    /// What the process uses.
    pub used_bytes: u64,
    /// What it may use.
    pub limit_bytes: u64,
}

impl MemoryUse {
    /// A recent reading. Where the system reports none, nothing counts as used.
    pub fn now() -> Self {
        Self::within(crate::memory::budget().limit)
    }

    /// As [`now`](Self::now), against another limit.
    pub fn within(limit: MemoryLimit) -> Self {
        static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
        static USED_BYTES: LazyLock<AtomicU64> = LazyLock::new(|| used_bytes().unwrap_or(0).into());
        static READ_US: AtomicU64 = AtomicU64::new(0);
        static RELEASED_US: AtomicU64 = AtomicU64::new(0);
        let mut known = Self {
            used_bytes: USED_BYTES.load(Ordering::Relaxed),
            limit_bytes: limit.bytes().unwrap_or(u64::MAX),
        };
        let now_us = u64::try_from(STARTED.elapsed().as_micros()).unwrap_or(u64::MAX);
        let reuse_us = (known.spare_bytes() / GROWTH_BYTES_PER_US).clamp(REUSE_US.0, REUSE_US.1);
        if now_us >= READ_US.load(Ordering::Relaxed) + reuse_us {
            READ_US.store(now_us, Ordering::Relaxed);
            known.used_bytes = used_bytes().unwrap_or(known.used_bytes);
            if !known.allows(Work::KeepFreedMemory)
                && now_us >= RELEASED_US.load(Ordering::Relaxed) + REUSE_US.1
            {
                RELEASED_US.store(now_us, Ordering::Relaxed);
                allocator::release(true);
                known.used_bytes = used_bytes().unwrap_or(known.used_bytes);
            }
            allocator::discard_freed_blocks(!known.allows(Work::KeepFreedMemory));
            USED_BYTES.store(known.used_bytes, Ordering::Relaxed);
        }
        known
    }

    /// The use that leaves so many quarters of the reserve.
    fn leaving(self, quarters: u64) -> u64 {
        self.limit_bytes - MemoryBudget::reserve(self.limit_bytes) / 4 * quarters
    }

    /// The level that follows from both figures.
    pub fn pressure(self) -> Pressure {
        match self.used_bytes {
            used if used < self.leaving(8) => Pressure::Ample,
            used if used < self.leaving(5) => Pressure::None,
            used if used < self.leaving(4) => Pressure::Slowed,
            used if used < self.leaving(3) => Pressure::Rationed,
            used if used < self.leaving(2) => Pressure::Full,
            _ => Pressure::Critical,
        }
    }

    /// Whether this class of work runs at the present level.
    pub fn allows(self, work: Work) -> bool {
        self.pressure().allows(work)
    }

    /// What can be allocated without any pressure.
    pub fn spare_bytes(self) -> u64 {
        self.leaving(5).saturating_sub(self.used_bytes)
    }

    /// What can be allocated before all writes are rejected. A full key index leaves some, unlike spare memory.
    pub fn room_bytes(self) -> u64 {
        self.leaving(3).saturating_sub(self.used_bytes)
    }

    /// Fails if a second engine does not fit. It may take the reserve: only a copy that risks a kill is refused.
    pub fn check_copy(self, budget: &MemoryBudget) -> Result<(), String> {
        let needed_bytes = COPY_CACHES * budget.store.engine_cache as u64 + COPY_BUFFER_BYTES;
        match self.used_bytes.saturating_add(needed_bytes) <= self.limit_bytes {
            true => Ok(()),
            false => Err(format!(
                "the copy needs about {needed_bytes} bytes of memory, and the member uses {} of {}. Delete keys and \
                 compact, or raise the memory limit",
                self.used_bytes, self.limit_bytes
            )),
        }
    }

    /// Fails if a second engine must be dropped. Code pages and replication need the last quarter of the reserve.
    pub fn check_running_copy(self) -> Result<(), String> {
        match self.used_bytes < self.leaving(1) {
            true => Ok(()),
            false => Err(format!(
                "with the copy, the member uses {} of its {} bytes of memory. Lower the load, delete keys and \
                 compact, or raise the memory limit. Then run `etcdctl defrag`",
                self.used_bytes, self.limit_bytes
            )),
        }
    }

    /// The records that one request may handle without spare memory. The reserve has room for them.
    pub fn modest_bytes(self) -> u64 {
        REPLY_BYTES_MIN.max(self.limit_bytes / 128)
    }

    /// Whether a response of `bytes` may be built, if that takes `needed_bytes` more than are in use.
    pub fn fits_reply(self, bytes: u64, needed_bytes: u64) -> bool {
        let fits = bytes <= self.limit_bytes / 2 && needed_bytes < self.spare_bytes();
        fits || bytes <= self.modest_bytes() && self.allows(Work::ModestResponse)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(used_mib: u64, limit_mib: u64) -> MemoryUse {
        MemoryUse {
            used_bytes: used_mib << 20,
            limit_bytes: limit_mib << 20,
        }
    }

    #[test]
    fn the_reserve_is_a_larger_share_of_a_smaller_limit() {
        use Pressure::*;
        let levels = [None, Slowed, Rationed, Full, Critical];
        assert_eq!(
            [77, 78, 88, 98, 108].map(|used| of(used, 128).pressure()),
            levels
        );
        assert_eq!(
            [3735, 3736, 3808, 3880, 3952].map(|used| of(used, 4096).pressure()),
            levels
        );
    }

    #[test]
    fn a_copy_of_the_engine_may_take_the_reserve_and_no_more() {
        let fits = [(108, 128), (109, 128), (920, 1024), (921, 1024)].map(|(used, limit)| {
            let budget = MemoryBudget::of(MemoryLimit::of_bytes(limit << 20));
            of(used, limit).check_copy(&budget).is_ok()
        });
        assert_eq!(fits, [true, false, true, false]);
    }

    #[test]
    fn a_running_copy_leaves_a_quarter_of_the_reserve() {
        let continues = [117, 118].map(|used| of(used, 128).check_running_copy().is_ok());
        assert_eq!(continues, [true, false]);
    }

    #[test]
    fn a_response_may_take_half_of_the_memory_limit_if_that_is_free() {
        let cases = [(64, 10), (65, 10), (40, 40), (4, 107), (5, 78), (1, 108)];
        let fits = cases.map(|(mib, used)| of(used, 128).fits_reply(mib << 20, mib << 20));
        assert_eq!(fits, [true, false, false, true, false, false]);
    }
}
