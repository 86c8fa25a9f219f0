//! Lets a write wait for disk space, instead of ending the process.
//!
//! Another program can take the last block between two measurements. The thread whose write fails then waits here, as
//! it would for a stalled disk. After each measurement, the disk monitor says whether it repeats the write or fails.
//! Never use this for a sync: the kernel may have dropped the pages that a failed sync did not write.

use std::io::{Error, ErrorKind};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

/// See the module.
#[derive(Debug, Default)]
pub struct SpaceWait {
    state: Mutex<State>,
    measured: Condvar,
    monitor: OnceLock<flume::Sender<()>>,
}

#[derive(Debug, Default)]
struct State {
    may_wait: bool,
    /// The writes that are waiting or being repeated.
    blocked: usize,
    measurements: u64,
}

impl SpaceWait {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs an idempotent write. While it lacks space and the monitor allows it, it is repeated.
    pub fn repeat<T>(&self, mut write: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        let lacks_space = |result: &Result<T, Error>| {
            let kind = result.as_ref().err().map(Error::kind);
            matches!(
                kind,
                Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
            )
        };
        let mut result = write();
        if lacks_space(&result) {
            self.state().blocked += 1;
            let _awake = self.monitor.get().map(|it| it.try_send(()));
            while lacks_space(&result) && self.await_measurement() {
                result = write();
            }
            self.state().blocked -= 1;
        }
        result
    }

    fn await_measurement(&self) -> bool {
        let state = self.state();
        let seen = state.measurements;
        let waited = (self.measured).wait_while(state, |it| it.may_wait && it.measurements == seen);
        waited.unwrap_or_else(PoisonError::into_inner).may_wait
    }

    /// Whether a write lacks space now.
    pub fn is_blocked(&self) -> bool {
        self.state().blocked > 0
    }

    pub(super) fn release(&self, may_wait: bool) {
        let mut state = self.state();
        state.may_wait = may_wait;
        state.measurements += 1;
        if state.blocked > 0 {
            self.measured.notify_all();
        }
    }

    /// Wakes `monitor` when a write begins to wait. Only the first call counts.
    pub fn wake_on_block(&self, monitor: flume::Sender<()>) {
        self.monitor.get_or_init(|| monitor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The attempts of a write that fails twice, and whether it succeeds.
    fn attempts(kind: ErrorKind, may_wait: bool) -> (usize, bool) {
        let (wait, mut count) = (SpaceWait::default(), 0);
        wait.release(true);
        let write = || {
            count += 1;
            (count > 2).then_some(()).ok_or(Error::from(kind))
        };
        let succeeds = std::thread::scope(|scope| {
            let writer = scope.spawn(|| wait.repeat(write));
            while !writer.is_finished() {
                wait.release(may_wait);
                std::thread::yield_now();
            }
            writer.join().is_ok_and(|it| it.is_ok())
        });
        assert!(!wait.is_blocked());
        (count, succeeds)
    }

    #[test]
    fn only_a_lack_of_space_is_waited_for_and_only_while_the_monitor_allows_it() {
        assert_eq!(attempts(ErrorKind::StorageFull, true), (3, true));
        assert_eq!(attempts(ErrorKind::StorageFull, false), (1, false));
        assert_eq!(attempts(ErrorKind::ReadOnlyFilesystem, true), (1, false));
    }
}
