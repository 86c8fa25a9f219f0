//! How far this member's log is both committed and synced. Writer: Raft. Readers: the engine writer and the backup.
//!
//! Raft may apply later entries in memory. Their effects must not reach the disk first, and the log's files may still
//! hold other entries at their indexes.

use crate::Index;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// See the module. Until Raft publishes an index, it applies only synced entries, and every index is covered.
#[derive(Debug)]
pub struct SyncedLog {
    through: AtomicU64,
    waiters: AtomicUsize,
    lock: Mutex<()>,
    advanced: Condvar,
}

impl Default for SyncedLog {
    fn default() -> Self {
        Self {
            through: AtomicU64::new(u64::MAX),
            waiters: AtomicUsize::new(0),
            lock: Mutex::new(()),
            advanced: Condvar::new(),
        }
    }
}

impl SyncedLog {
    pub(super) fn store(&self, through: Index) {
        self.through.store(through.0, SeqCst);
        if self.waiters.load(SeqCst) > 0 {
            // A waiter holds the lock from its check until it sleeps.
            drop(self.lock.lock());
            self.advanced.notify_all();
        }
    }

    /// The index through which applied entries are synced.
    pub fn through(&self) -> Index {
        Index(self.through.load(SeqCst))
    }

    /// Whether this applied entry is synced.
    pub fn covers(&self, index: Index) -> bool {
        self.through.load(SeqCst) >= index.0
    }

    /// Blocks until this applied entry is synced. False after the timeout.
    pub fn wait(&self, index: Index, timeout: Duration) -> bool {
        if !self.covers(index) {
            self.waiters.fetch_add(1, SeqCst);
            let lock = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
            let is_behind = |(): &mut ()| !self.covers(index);
            drop(self.advanced.wait_timeout_while(lock, timeout, is_behind));
            self.waiters.fetch_sub(1, SeqCst);
        }
        self.covers(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_continues_only_when_its_entry_is_synced() {
        let log = SyncedLog::default();
        log.store(Index(4));
        assert!(!log.wait(Index(5), Duration::from_millis(1)));
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(log.wait(Index(6), Duration::from_secs(3_600))));
            (5..=6).for_each(|index| log.store(Index(index)));
        });
    }
}
