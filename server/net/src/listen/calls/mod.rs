//! Runs short HTTP/2 calls on the task of their connection.
//!
//! hyper spawns a task for each call. That task and the connection wake each other, often on different threads, and
//! contend for the lock of `h2`. This costs more than a get or a put does. Here one poll of the connection's task does
//! everything:
//!
//! ```text
//!   poll the calls that were woken    they queue their responses
//!   poll the connection               it writes those, reads, and accepts new calls
//!   poll the new calls                a get finishes, a put is proposed
//!   poll the connection               it writes all responses with one system call
//! ```
//!
//! A call that streams or may take long moves to a task of its own with [`own_task`], so that it does not delay the
//! other calls of its connection. A watch stream comes back while it has little to send; see [`Bursts`].

mod bursts;

pub use bursts::Bursts;

use super::placement;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

/// Calls that are started, and calls that are finished, before the connection is polled again.
const BATCH_CALLS_MAX: usize = 32;
/// Batches after which the task yields to other connections.
const BATCHES_MAX: usize = 2;
/// Calls that wait for their first poll. Further ones get tasks of their own, so that a burst can use other CPUs.
const ACCEPTED_MAX: usize = 128;
/// Calls that have returned from their own tasks. An event for each of them holds the thread for about a millisecond. A
/// fan-out to more streams of one connection uses other CPUs.
const RETURNED_MAX: usize = 256;
/// After a longer poll, the task pauses until its thread has checked the sockets. Otherwise tokio checks them only
/// after 61 polls, and a few flooded connections would leave a request on another one unread for up to 100 ms.
const LONG_POLL: Duration = Duration::from_micros(250);

/// The task is being polled or pauses after a long poll, so a wake-up only sets its bit.
const POLLING: u8 = 1;
/// The connection has been woken.
const CONNECTION: u8 = 2;
/// A running call has been woken.
const RUNNING: u8 = 4;
/// Accepted calls wait for their first poll.
const ACCEPTED: u8 = 8;
/// The connection has ended.
const ENDED: u8 = 16;

/// Where the call runs that this thread is polling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// No call of [`Calls`] is being polled.
    Elsewhere,
    OwnTask,
    Connection,
    /// On the connection's task until this poll returns.
    Leaving,
    /// On its own task until this poll returns.
    Returning,
}

thread_local! {
    static PLACE: Cell<Place> = const { Cell::new(Place::Elsewhere) };
}

/// Moves the current call to a task of its own, unless it has one.
pub fn own_task() -> impl Future<Output = ()> {
    // No wake-up is needed: the new task polls the call.
    poll_fn(|_| match leave_connection() {
        true => Poll::Pending,
        false => Poll::Ready(()),
    })
}

/// Moves the current call to a task of its own when it next waits. False if it has one.
pub(super) fn leave_connection() -> bool {
    let is_on_connection = matches!(PLACE.get(), Place::Connection | Place::Leaving);
    if is_on_connection {
        PLACE.set(Place::Leaving);
    }
    is_on_connection
}

/// Moves the current call back to its connection's task when it next waits, if there is room.
fn return_to_connection() {
    if PLACE.get() == Place::OwnTask {
        PLACE.set(Place::Returning);
    }
}

/// Polls a call in `place`. Also returns where it wants to be.
fn poll_in(
    place: Place,
    call: &mut BoxFuture<'static, ()>,
    context: &mut Context<'_>,
) -> (Poll<()>, Place) {
    PLACE.set(place);
    let polled = call.as_mut().poll(context);
    (polled, PLACE.replace(Place::Elsewhere))
}

#[derive(Default)]
struct Shared {
    bits: AtomicU8,
    task: AtomicWaker,
    accepted: Mutex<VecDeque<Running>>,
    /// See [`Executor::has_all_output`].
    has_all_output: AtomicBool,
    /// Each call with a task of its own holds a clone.
    spawned: Arc<()>,
    /// Each call that has returned from such a task holds a clone.
    returned: Arc<()>,
}

// `GatheringIo` has always been unwind safe, and `AtomicWaker` stays usable after a panic.
impl std::panic::RefUnwindSafe for Shared {}

impl Shared {
    fn set(&self, bit: u8) {
        // With any bit set, the task is running or has been woken.
        if self.bits.fetch_or(bit, Ordering::AcqRel) == 0 {
            self.task.wake();
        }
    }

    fn is_set(&self, bit: u8) -> bool {
        self.bits.load(Ordering::Acquire) & bit != 0
    }

    fn take(&self, bit: u8) -> bool {
        self.is_set(bit) && self.bits.fetch_and(!bit, Ordering::AcqRel) & bit != 0
    }

    fn accepted(&self) -> MutexGuard<'_, VecDeque<Running>> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn accept(self: &Arc<Self>, call: BoxFuture<'static, ()>, returned: Option<Arc<()>>) {
        let mut accepted = self.accepted();
        if accepted.len() >= ACCEPTED_MAX || self.is_set(ENDED) {
            drop(accepted);
            return self.spawn(call);
        }
        accepted.push_back(Running {
            call: Some(call),
            _returned: returned,
        });
        self.set(ACCEPTED);
    }

    /// Gives a call a task of its own, until it ends or returns.
    fn spawn(self: &Arc<Self>, mut call: BoxFuture<'static, ()>) {
        let (shared, spawned) = (self.clone(), self.spawned.clone());
        placement::overflow().spawn(async move {
            let returned = poll_fn(
                |context| match poll_in(Place::OwnTask, &mut call, context) {
                    (Poll::Pending, Place::Returning) => shared
                        .room_to_return()
                        .map_or(Poll::Pending, |room| Poll::Ready(Some(room))),
                    (polled, _) => polled.map(|()| None),
                },
            );
            let returned = returned.await;
            drop(spawned);
            if returned.is_some() {
                shared.accept(call, returned);
            }
        });
    }

    fn room_to_return(&self) -> Option<Arc<()>> {
        let room = self.returned.clone();
        (Arc::strong_count(&room) <= RETURNED_MAX + 1 && !self.is_set(ENDED)).then_some(room)
    }
}

/// A waker that sets one bit.
struct Bit(Arc<Shared>, u8);

impl Wake for Bit {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.set(self.1);
    }
}

/// Takes the calls that hyper accepts on one connection. The default spawns each of them.
#[derive(Clone, Default)]
pub(super) struct Executor(Option<Arc<Shared>>);

impl Executor {
    /// Whether a flush gains nothing by waiting for other tasks: a batch of calls has just run, or no call has a task.
    pub(super) fn has_all_output(&self) -> bool {
        let shared = self.0.as_ref();
        shared.is_some_and(|shared| shared.has_all_output.load(Ordering::Relaxed))
    }
}

impl std::fmt::Debug for Executor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Executor").finish_non_exhaustive()
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, call: F) {
        match &self.0 {
            Some(shared) => shared.accept(Box::pin(call), None),
            None => drop(tokio::spawn(call)),
        }
    }
}

/// A call on the connection's task. It yields itself if it leaves, and None if it has finished.
struct Running {
    call: Option<BoxFuture<'static, ()>>,
    _returned: Option<Arc<()>>,
}

impl Future for Running {
    type Output = Option<BoxFuture<'static, ()>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(call) = &mut self.call else {
            return Poll::Ready(None);
        };
        match poll_in(Place::Connection, call, context) {
            (Poll::Ready(()), _) => Poll::Ready(None),
            (Poll::Pending, Place::Leaving) => Poll::Ready(self.call.take()),
            (Poll::Pending, _) => Poll::Pending,
        }
    }
}

/// The calls on the task of one connection. Dropping it cancels them.
pub(super) struct Calls {
    shared: Arc<Shared>,
    running: FuturesUnordered<Running>,
    running_waker: Waker,
    connection_waker: Waker,
}

impl Calls {
    pub(super) fn new() -> Self {
        let shared = Arc::<Shared>::default();
        Self {
            running: FuturesUnordered::new(),
            running_waker: Arc::new(Bit(shared.clone(), RUNNING)).into(),
            connection_waker: Arc::new(Bit(shared.clone(), CONNECTION)).into(),
            shared,
        }
    }

    /// The executor whose calls start here.
    pub(super) fn executor(&self) -> Executor {
        Executor(Some(self.shared.clone()))
    }

    /// Polls the connection and its calls until the connection ends.
    pub(super) async fn drive<T>(
        &mut self,
        mut connection: Pin<&mut (dyn Future<Output = T> + Send + '_)>,
    ) -> T {
        self.shared.bits.fetch_or(CONNECTION, Ordering::AcqRel);
        poll_fn(|context| self.poll(connection.as_mut(), context)).await
    }

    fn poll<T>(
        &mut self,
        mut connection: Pin<&mut (dyn Future<Output = T> + Send + '_)>,
        context: &mut Context<'_>,
    ) -> Poll<T> {
        let started = Instant::now();
        self.shared.task.register(context.waker());
        self.shared.bits.fetch_or(POLLING, Ordering::AcqRel);
        for _ in 0..BATCHES_MAX {
            let has_run = self.poll_batch();
            if self.shared.take(CONNECTION) {
                let has_all = has_run || Arc::strong_count(&self.shared.spawned) == 1;
                self.shared.has_all_output.store(has_all, Ordering::Relaxed);
                let mut context = Context::from_waker(&self.connection_waker);
                if let Poll::Ready(ended) = connection.as_mut().poll(&mut context) {
                    return Poll::Ready(ended);
                }
            }
            // A connection that wakes itself yields to other tasks, so it is not polled again for that.
            if !self.shared.is_set(ACCEPTED) {
                break;
            }
        }
        if started.elapsed() > LONG_POLL && placement::is_pinned() {
            // tokio wakes a task that yields once the ready tasks have run and it has checked the sockets.
            let _pending = std::pin::pin!(tokio::task::yield_now()).poll(context);
        } else if self.shared.bits.fetch_and(!POLLING, Ordering::AcqRel) != POLLING {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Polls new and woken calls. False if there were none.
    fn poll_batch(&mut self) -> bool {
        let has_new = self.shared.take(ACCEPTED);
        if has_new {
            self.start_accepted();
        }
        if !(self.shared.take(RUNNING) || has_new) {
            return false;
        }
        for _ in 0..BATCH_CALLS_MAX {
            let mut context = Context::from_waker(&self.running_waker);
            match self.running.poll_next_unpin(&mut context) {
                Poll::Ready(Some(Some(leaving))) => self.shared.spawn(leaving),
                Poll::Ready(Some(None)) => {}
                // The set wakes itself whenever it has polled all of its calls.
                Poll::Pending if self.shared.take(RUNNING) => {}
                Poll::Pending | Poll::Ready(None) => return true,
            }
        }
        self.shared.set(RUNNING);
        true
    }

    fn start_accepted(&mut self) {
        let mut accepted = self.shared.accepted();
        let batch = accepted.len().min(BATCH_CALLS_MAX);
        self.running.extend(accepted.drain(..batch));
        match accepted.is_empty() {
            true => accepted.shrink_to(BATCH_CALLS_MAX),
            false => self.shared.set(ACCEPTED),
        }
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        // A call holds its executor, so one that stayed in the queue would never be freed.
        self.shared.bits.fetch_or(ENDED, Ordering::AcqRel);
        let accepted = std::mem::take(&mut *self.shared.accepted());
        drop(accepted);
    }
}

#[cfg(test)]
mod tests;
