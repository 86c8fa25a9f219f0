//! Decides which job gets the next free bcrypt worker.

use crate::fair_queue::FairQueue;
use rusd_messages::auth::{Host, Source};

/// Jobs that may wait: a large fleet logs in all at once after a restart.
const WAITING_MAX: usize = 1024;

/// Jobs wait here and not at the workers, so a job that arrives later can still go first.
pub(crate) struct Scheduler<T> {
    waiting: FairQueue<Host, T>,
    idle_workers: usize,
}

impl<T> Scheduler<T> {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            waiting: FairQueue::new(WAITING_MAX),
            idle_workers: workers,
        }
    }

    /// Queues a job. If the queue is full, returns the job that loses its place.
    pub(crate) fn push(&mut self, source: Source, job: T) -> Option<T> {
        self.waiting.push(source.host(), source.connection, job)
    }

    /// The next job that is still wanted, if a worker is idle. That worker is busy until [`Self::finished`].
    pub(crate) fn start(&mut self, is_wanted: impl FnMut(&T) -> bool) -> Option<T> {
        let still_idle = self.idle_workers.checked_sub(1)?;
        let job = std::iter::from_fn(|| self.waiting.pop()).find(is_wanted)?;
        self.idle_workers = still_idle;
        Some(job)
    }

    pub(crate) fn finished(&mut self) {
        self.idle_workers += 1;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_03_a_flood_is_bounded_and_another_host_is_next() {
        let mut scheduler = Scheduler::new(2);
        let mut push = |address: &str, job| {
            let source = Source {
                address: Some(address.parse().unwrap()),
                connection: 1,
            };
            scheduler.push(source, job)
        };
        push("192.0.2.9", "abandoned");
        let flood = (0..2 * WAITING_MAX).filter_map(|n| push(&format!("2001:db8::{n:x}"), "guess"));
        assert_eq!(flood.count(), WAITING_MAX + 1);
        assert_eq!(push("192.0.2.1", "honest"), Some("guess"));
        let started = [(); 3].map(|()| scheduler.start(|job| *job != "abandoned"));
        assert_eq!(started, [Some("guess"), Some("honest"), None]);
    }
}
