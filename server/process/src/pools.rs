//! The size of every thread pool that follows the CPUs. Each is a maximum: threads start when work arrives.

use rusd_messages::MemoryBudget;
use std::ops::RangeInclusive;

/// What a thread is assumed to hold: its stack, its part of the allocator's pages, and the values that it works on.
const THREAD_BYTES: usize = 4 << 20;
/// What the allocator keeps for a network thread that has served large values. On a large host, that may add up to a
/// sixteenth of the index's part.
const IDLE_THREAD_BYTES: usize = 1 << 20;
/// tokio starts all workers of a runtime at once. So a large host gets several shared runtimes of this size.
const SHARED_WORKERS: usize = 16;
/// With two, one read that waits for the disk does not stop all others.
const READERS_MIN: usize = 2;
/// The most threads for history, and for passwords. Each gets half of the CPUs up to this.
const SIDE_THREADS_MAX: usize = 8;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Pools {
    /// Runtimes for client connections, with one worker each.
    pub grpc: usize,
    /// Runtimes for handshakes, streams and long calls.
    pub shared: usize,
    /// The workers of each of those.
    pub shared_workers: usize,
    readers: usize,
    /// Threads that read one page of history.
    pub history: usize,
    /// Threads for bcrypt.
    pub passwords: usize,
}

impl Pools {
    /// The files of one tokio runtime: epoll twice, an eventfd, and the signal pipe.
    const RUNTIME_FILES: usize = 4;
    /// So many gRPC runtimes start with the process, and so does one shared runtime.
    pub const INITIAL_GRPC: usize = 2;

    /// For the CPUs and the open files of this process, within a memory budget.
    pub fn for_machine(budget: &MemoryBudget) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let files = super::limits::open_files_limit().and_then(|it| it.try_into().ok());
        Self::of(cpus, budget, files.unwrap_or(usize::MAX))
    }

    fn of(cpus: usize, budget: &MemoryBudget, files: usize) -> Self {
        // Like all that serves clients, these threads borrow from the index's part.
        let idle_max = (budget.index / 16 / IDLE_THREAD_BYTES).max(SHARED_WORKERS);
        let network = cpus.min(budget.index / THREAD_BYTES).clamp(1, idle_max);
        let grpc = network.min((files / 64 / Self::RUNTIME_FILES).max(Self::INITIAL_GRPC));
        let shared = network
            .div_ceil(SHARED_WORKERS)
            .min(grpc / Self::INITIAL_GRPC)
            .max(1);
        let side = (cpus / 2).clamp(1, SIDE_THREADS_MAX);
        Self {
            grpc,
            shared,
            shared_workers: network.div_ceil(shared),
            readers: cpus
                .min(budget.clients.reads / THREAD_BYTES)
                .max(READERS_MIN),
            history: side.min(budget.store.events / THREAD_BYTES).max(1),
            passwords: side,
        }
    }

    /// The fewest and the most threads for large reads, if `--reader-threads` is `given` or not.
    pub fn readers(&self, given: Option<usize>) -> RangeInclusive<usize> {
        given.map_or(READERS_MIN..=self.readers, |exact| exact..=exact)
    }

    /// The files of the runtimes that start on demand.
    pub fn later_files(&self) -> usize {
        (self.grpc.saturating_sub(Self::INITIAL_GRPC) + self.shared - 1) * Self::RUNTIME_FILES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_messages::MemoryLimit;

    #[test]
    fn pools_follow_the_cpus_within_the_memory_and_the_files() {
        for (cpus, mebibytes, files, expected) in [
            (1, 128, 200, [1, 1, 1, 2, 1, 1]),
            (2, 8192, 65536, [2, 1, 2, 2, 1, 1]),
            (16, 8192, 65536, [16, 1, 16, 16, 8, 8]),
            (192, 8192, 65536, [192, 12, 16, 64, 8, 8]),
            (96, 1024, 65536, [38, 3, 13, 16, 8, 8]),
            (96, 128, 65536, [10, 1, 10, 2, 1, 8]),
            (96, 8192, 200, [2, 1, 96, 64, 8, 8]),
        ] {
            let budget = MemoryBudget::of(MemoryLimit::of_bytes(mebibytes << 20));
            let it = Pools::of(cpus, &budget, files);
            let sizes = [
                it.grpc,
                it.shared,
                it.shared_workers,
                it.readers,
                it.history,
                it.passwords,
            ];
            assert_eq!(sizes, expected, "{cpus} CPUs, {mebibytes} MiB");
            assert_eq!(it.readers(Some(7)), 7..=7);
        }
    }
}
