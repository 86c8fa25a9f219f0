//! The tasks that can run: the only part of an executor that other threads touch.

use parking_lot::{Condvar, Mutex};
use std::fs::File;
use std::io::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

#[derive(Default)]
pub(super) struct RunQueue {
    state: Mutex<State>,
    filled: Condvar,
}

#[derive(Default)]
struct State {
    keys: Vec<usize>,
    /// The eventfd that wakes the executor, while it sleeps in its ring. It is set under the same lock under which
    /// `keys` was found empty, so no wake-up is lost.
    doorbell: Option<Arc<File>>,
}

impl RunQueue {
    fn push(&self, key: usize) {
        let mut state = self.state.lock();
        state.keys.push(key);
        let doorbell = state.doorbell.take();
        drop(state);
        if let Some(doorbell) = doorbell {
            // It fails only when its counter is full, and then it rings already.
            drop((&*doorbell).write_all(&1_u64.to_ne_bytes()));
        }
        self.filled.notify_one();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().keys.is_empty()
    }

    pub(super) fn take(&self, round: &mut Vec<usize>) {
        round.append(&mut self.state.lock().keys);
    }

    /// Returns when a task can run, or after `timeout`.
    pub(super) fn sleep(&self, timeout: Option<Duration>) {
        let mut state = self.state.lock();
        match timeout {
            _ if !state.keys.is_empty() => {}
            Some(timeout) => _ = self.filled.wait_for(&mut state, timeout),
            None => self.filled.wait(&mut state),
        }
    }

    /// Calls `sleep`, which `doorbell` ends, unless a task can run. Says whether it did.
    #[cfg(target_os = "linux")]
    pub(super) fn sleep_behind(&self, doorbell: &Arc<File>, sleep: impl FnOnce()) -> bool {
        let mut state = self.state.lock();
        if !state.keys.is_empty() {
            return false;
        }
        state.doorbell = Some(doorbell.clone());
        parking_lot::MutexGuard::unlocked(&mut state, sleep);
        state.doorbell = None;
        true
    }
}

/// Queues its task, at most once between two polls.
pub(super) struct TaskWaker {
    key: usize,
    is_queued: AtomicBool,
    queue: Arc<RunQueue>,
}

impl TaskWaker {
    pub(super) fn new(key: usize, queue: &Arc<RunQueue>) -> Arc<Self> {
        Arc::new(Self {
            key,
            is_queued: AtomicBool::new(false),
            queue: queue.clone(),
        })
    }

    pub(super) fn poll<F: Future + ?Sized>(
        self: &Arc<Self>,
        future: Pin<&mut F>,
    ) -> Poll<F::Output> {
        // A swap, so that the poll sees what was done by a waker that found the task queued.
        self.is_queued.swap(false, Ordering::AcqRel);
        future.poll(&mut Context::from_waker(&Waker::from(self.clone())))
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.queue.push(self.key);
        }
    }
}
