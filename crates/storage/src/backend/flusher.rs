//! The thread that makes the writes of a [`Backend`](super::Backend) durable in time.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
struct State {
    has_writes: bool,
    is_stopping: bool,
}

/// Flushes after a write, and sleeps while there is none. Dropping it flushes what is left and joins the thread.
pub(super) struct Flusher {
    shared: Arc<(Mutex<State>, Condvar)>,
    thread: Option<JoinHandle<()>>,
}

impl Flusher {
    /// A flush starts half of `interval` after a write. The other half is for the disk.
    pub(super) fn start(
        interval: Duration,
        flush: impl Fn() + Send + 'static,
    ) -> std::io::Result<Self> {
        let shared = Arc::new((Mutex::new(State::default()), Condvar::new()));
        let own = Arc::clone(&shared);
        let run = move || {
            let (state, changed) = &*own;
            loop {
                let mut state = state.lock();
                changed.wait_while(&mut state, |it| !it.has_writes && !it.is_stopping);
                changed.wait_while_for(&mut state, |it| !it.is_stopping, interval / 2);
                if !std::mem::take(&mut state.has_writes) {
                    return;
                }
                drop(state);
                flush();
            }
        };
        let thread = std::thread::Builder::new().name("backend-flush".to_owned());
        let thread = Some(thread.spawn(run)?);
        Ok(Self { shared, thread })
    }

    /// Call it after the engine has the write.
    pub(super) fn wrote(&self) {
        if !std::mem::replace(&mut self.shared.0.lock().has_writes, true) {
            self.shared.1.notify_one();
        }
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.shared.0.lock().is_stopping = true;
        self.shared.1.notify_one();
        let _reported_by_the_thread = self.thread.take().map(JoinHandle::join);
    }
}
