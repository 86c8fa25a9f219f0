//! Runs futures on one thread, and sleeps in io_uring when none can go on.
//!
//! Wakers may be used from any thread, so any runtime-neutral channel reaches a task. The ring is made at the first
//! operation that wants it; without one the executor sleeps on a condition variable.
//!
//! ```
//! use store::executor::{block_on, spawn};
//!
//! assert_eq!(block_on(async { spawn(async { 6 * 7 }).await }), 42);
//! ```

mod notify;
mod queue;
#[cfg(target_os = "linux")]
mod ring;
#[cfg(target_os = "linux")]
mod slots;
mod time;

pub use notify::{Notified, Notify};
#[cfg(target_os = "linux")]
pub(crate) use ring::{Lent, Ring};
pub use time::{Sleep, now, sleep};

use queue::{RunQueue, TaskWaker};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use time::Timers;

/// The key of the future given to `block_on`.
const MAIN: usize = usize::MAX;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Core>>> = const { RefCell::new(None) };
}

/// Tasks, timers and a ring. Dropping it drops the tasks, and waits for the operations in flight.
#[derive(Default)]
pub struct Executor(Rc<Core>);

#[derive(Default)]
struct Core {
    /// A task is out of its place while it is polled.
    tasks: RefCell<Slab<Option<Task>>>,
    queue: Arc<RunQueue>,
    timers: Rc<Timers>,
    is_running: Cell<bool>,
    #[cfg(target_os = "linux")]
    ring: std::cell::OnceCell<Option<Rc<Ring>>>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Arc<TaskWaker>,
}

impl Executor {
    /// An executor on the system's clock.
    pub fn new() -> Self {
        Self::default()
    }

    /// An executor whose clock stands still while a task can run, and then jumps to the next timer.
    pub fn simulated() -> Self {
        Self(Rc::new(Core {
            timers: Rc::new(Timers::simulated()),
            ..Core::default()
        }))
    }

    /// Runs `future` to its end, and the tasks meanwhile. Those that are left go on in the next call.
    ///
    /// # Panics
    /// If a task does, or if it is called by a future that this executor runs.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let _entered = Entered::new(&self.0);
        let mut future = pin!(future);
        let main = TaskWaker::new(MAIN, &self.0.queue);
        let mut round = vec![MAIN];
        loop {
            let mut output = None;
            for key in round.drain(..) {
                if key != MAIN {
                    self.0.run(key);
                } else if output.is_none()
                    && let Poll::Ready(value) = main.poll(future.as_mut())
                {
                    output = Some(value);
                }
            }
            if let Some(output) = output {
                return output;
            }
            self.0.turn();
            self.0.queue.take(&mut round);
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        let _entered = Entered::new(&self.0);
        // What a task holds may spawn another as it is dropped.
        while !self.0.tasks.take().is_empty() {}
        #[cfg(target_os = "linux")]
        if let Some(Some(ring)) = self.0.ring.get() {
            ring.drain();
        }
    }
}

impl Core {
    fn run(&self, key: usize) {
        // A waker may outlive its task. At worst it then polls the next holder of the key in vain.
        let Some(mut task) = self.tasks.borrow_mut().get_mut(key).and_then(Option::take) else {
            return;
        };
        match task.waker.poll(task.future.as_mut()) {
            Poll::Ready(()) => drop(self.tasks.borrow_mut().remove(key)),
            Poll::Pending => self.tasks.borrow_mut()[key] = Some(task),
        }
    }

    /// Submits what a round has started and collects what has happened; sleeps if no task can run.
    fn turn(&self) {
        let timeout = self.timers.fire(|| self.queue.is_empty());
        #[cfg(target_os = "linux")]
        if let Some(Some(ring)) = self.ring.get() {
            ring.release_dead_slabs();
            if ring.is_busy() {
                if !self
                    .queue
                    .sleep_behind(ring.doorbell(), || ring.wait(timeout))
                {
                    ring.submit();
                }
                return ring.reap();
            }
        }
        self.queue.sleep(timeout);
    }
}

/// Makes an executor the thread's current one, and puts the former back.
struct Entered(Option<Rc<Core>>, Rc<Core>);

impl Entered {
    fn new(core: &Rc<Core>) -> Self {
        assert!(
            !core.is_running.replace(true),
            "block_on within block_on of the same executor"
        );
        // An executor in a thread-local may be dropped after `CURRENT`.
        let former = CURRENT.try_with(|current| current.replace(Some(core.clone())));
        Self(former.ok().flatten(), core.clone())
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.1.is_running.set(false);
        drop(CURRENT.try_with(|current| current.replace(self.0.take())));
    }
}

fn try_current() -> Option<Rc<Core>> {
    CURRENT
        .try_with(|current| current.borrow().clone())
        .ok()
        .flatten()
}

#[expect(
    clippy::expect_used,
    reason = "a bug of the caller, which would otherwise hang"
)]
fn current() -> Rc<Core> {
    try_current()
        .expect("no executor runs on this thread: call this within store::executor::block_on")
}

/// The ring of the current executor, if there is one and the kernel grants it a ring.
#[cfg(target_os = "linux")]
pub(crate) fn ring() -> Option<Rc<Ring>> {
    try_current()?
        .ring
        .get_or_init(|| Ring::new().ok().map(Rc::new))
        .clone()
}

/// Runs `future` on a new [`Executor`], whose tasks end with it.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    Executor::new().block_on(future)
}

/// Starts a task on the current executor.
///
/// # Panics
/// Outside [`block_on`].
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let outcome = Rc::new(Outcome {
        value: Cell::new(None),
        waiter: Cell::new(None),
    });
    let handle = JoinHandle(outcome.clone());
    let future = Box::pin(async move {
        outcome.value.set(Some(future.await));
        if let Some(waiter) = outcome.waiter.take() {
            waiter.wake();
        }
    });
    let core = current();
    let mut tasks = core.tasks.borrow_mut();
    let waker = TaskWaker::new(tasks.vacant_key(), &core.queue);
    std::task::Wake::wake_by_ref(&waker);
    tasks.insert(Some(Task { future, waker }));
    handle
}

/// The output of a task. The task goes on when this is dropped.
pub struct JoinHandle<T>(Rc<Outcome<T>>);

struct Outcome<T> {
    value: Cell<Option<T>>,
    waiter: Cell<Option<Waker>>,
}

impl<T> Future for JoinHandle<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.0.waiter.set(Some(context.waker().clone()));
        self.0.value.take().map_or(Poll::Pending, Poll::Ready)
    }
}

/// Lets the other tasks run, and the ring turn, once.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
