//! Lets a follower's Raft thread wait briefly for the log writer.
//!
//! The wait saves a trip through the mailbox. But forwarded writes, commit notices and reads wait too, so it pays only
//! if the write takes no longer than a few thread wake-ups. No wait follows a slower write. So an ordinary disk never
//! holds the thread, and a fast disk that stalls holds it once, for [`WAIT`].

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const WAIT: Duration = Duration::from_micros(250);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct BriefWait {
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The thread that clears it decides how the write is reported.
    is_awaited: bool,
    was_slow: bool,
}

impl BriefWait {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a write with `begin`. True if it has finished; otherwise the writer reports it by a message.
    pub(super) fn wait(&self, begin: impl FnOnce()) -> bool {
        let waits = {
            let mut state = self.state();
            state.is_awaited = !state.was_slow;
            state.is_awaited
        };
        begin();
        let waited = self
            .finished
            .wait_timeout_while(self.state(), WAIT, |it| it.is_awaited);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        waits && !std::mem::take(&mut state.is_awaited)
    }

    /// A write has finished. True if the waiter has got the news.
    pub(super) fn finish(&self, took: Duration) -> bool {
        let finished = State {
            is_awaited: false,
            was_slow: took > WAIT,
        };
        let is_awaited = std::mem::replace(&mut *self.state(), finished).is_awaited;
        if is_awaited {
            self.finished.notify_one();
        }
        is_awaited
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_reported_once_and_no_wait_follows_a_slow_one() {
        let brief = BriefWait::default();
        assert!(brief.wait(|| assert!(brief.finish(Duration::ZERO))));
        assert!(!brief.wait(|| {}));
        assert!(!brief.finish(2 * WAIT));
        assert!(!brief.wait(|| assert!(!brief.finish(Duration::ZERO))));
        assert!(brief.wait(|| assert!(brief.finish(Duration::ZERO))));
    }
}
