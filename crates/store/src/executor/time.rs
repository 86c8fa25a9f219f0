//! The clock, real or simulated, and timers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// As good as for ever, and no overflow when added to an instant.
const SLEEP_MAX: Duration = Duration::from_secs(1 << 30);

#[derive(Default)]
pub(super) struct Timers {
    /// By deadline, then by order of creation.
    waiting: RefCell<BTreeMap<(Instant, u64), Waker>>,
    created: Cell<u64>,
    simulated_now: Option<Cell<Instant>>,
}

impl Timers {
    pub(super) fn simulated() -> Self {
        Self {
            simulated_now: Some(Cell::new(Instant::now())),
            ..Self::default()
        }
    }

    fn now(&self) -> Instant {
        self.simulated_now
            .as_ref()
            .map_or_else(Instant::now, Cell::get)
    }

    /// Wakes the timers that are due, and says how long it is until the next.
    pub(super) fn fire(&self, is_idle: impl Fn() -> bool) -> Option<Duration> {
        loop {
            let mut waiting = self.waiting.borrow_mut();
            let first = waiting.first_entry()?;
            let (deadline, now) = (first.key().0, self.now());
            match &self.simulated_now {
                _ if deadline <= now => {}
                Some(clock) if is_idle() => clock.set(deadline),
                _ => return Some(deadline - now),
            }
            let waker = first.remove();
            drop(waiting);
            waker.wake();
        }
    }
}

/// The time of the current executor, or the system's where there is none.
pub fn now() -> Instant {
    super::try_current().map_or_else(Instant::now, |core| core.timers.now())
}

/// Completes when `duration` has passed since the call.
///
/// # Panics
/// Outside [`block_on`](super::block_on).
pub fn sleep(duration: Duration) -> Sleep {
    let timers = super::current().timers.clone();
    timers.created.update(|count| count + 1);
    Sleep {
        key: (timers.now() + duration.min(SLEEP_MAX), timers.created.get()),
        timers,
    }
}

/// The future of [`sleep`].
#[must_use = "it waits only when awaited"]
pub struct Sleep {
    key: (Instant, u64),
    timers: Rc<Timers>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.timers.now() >= self.key.0 {
            return Poll::Ready(());
        }
        self.timers
            .waiting
            .borrow_mut()
            .insert(self.key, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.timers.waiting.borrow_mut().remove(&self.key);
    }
}
