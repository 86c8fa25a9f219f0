//! A connection that another thread can poll, in place of waking the connection's thread.
//!
//! Waking a thread costs more than writing a small message to a socket. So Raft's thread polls the connection of a
//! peer stream itself after it has queued a message. A poll never waits: if the socket is full or the connection's own
//! task is running, that task continues the work. The task also handles timers and socket events.

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;

/// Polls in a row by another thread. A flush takes two, because it first yields to gather more.
const POLLS_MAX: usize = 3;

tokio::task_local! {
    static POLLER: Arc<Poller>;
}

/// The poller of the current connection. None outside of `run`.
pub fn poller() -> Option<Arc<Poller>> {
    POLLER.try_with(Arc::clone).ok()
}

/// Runs a connection to its end.
pub(super) async fn run(connection: BoxFuture<'static, ()>) {
    let task = Arc::new_cyclic(|task| {
        let poller = Arc::new(Poller {
            task: task.clone(),
            body: AtomicWaker::new(),
        });
        Task {
            connection: Mutex::new(Some(Box::pin(POLLER.scope(poller, connection)))),
            relay: Arc::default(),
            runtime: Handle::current(),
        }
    });
    poll_fn(|context| {
        task.relay.lock().owner = Some(context.waker().clone());
        let connection = task.connection.lock();
        task.poll(&mut connection.unwrap_or_else(PoisonError::into_inner))
    })
    .await;
}

struct Task {
    /// None once it has ended.
    connection: Mutex<Option<BoxFuture<'static, ()>>>,
    relay: Arc<Relay>,
    runtime: Handle,
}

impl Task {
    fn poll(&self, connection: &mut Option<BoxFuture<'static, ()>>) -> Poll<()> {
        if let Some(running) = connection {
            let waker = Waker::from(self.relay.clone());
            std::task::ready!(running.as_mut().poll(&mut Context::from_waker(&waker)));
            *connection = None;
        }
        Poll::Ready(())
    }

    fn poll_from_outside(&self, body: &AtomicWaker) {
        let Ok(mut connection) = self.connection.try_lock() else {
            return body.wake();
        };
        // New timers belong to the connection's runtime, and its I/O does not spend the budget of the caller's task.
        let _entered = self.runtime.enter();
        let mut polling = unconstrained(poll_fn(|_| self.poll(&mut connection)));
        self.relay.lock().was_woken = Some(false);
        body.wake();
        let mut has_ended = false;
        for _ in 0..POLLS_MAX {
            self.relay.lock().was_woken = Some(false);
            let mut unused = Context::from_waker(Waker::noop());
            has_ended = std::pin::Pin::new(&mut polling)
                .poll(&mut unused)
                .is_ready();
            if has_ended || self.relay.lock().was_woken == Some(false) {
                break;
            }
        }
        let was_woken = self.relay.lock().was_woken.take();
        if has_ended || was_woken == Some(true) {
            self.relay.wake_by_ref();
        }
    }
}

/// As a waker, it polls a connection on the thread that calls it. That thread must hold no lock that the connection
/// takes, and must have queued only a little work.
#[derive(Debug)]
pub struct Poller {
    task: Weak<Task>,
    body: AtomicWaker,
}

impl Poller {
    /// Call it in each poll of the response body. A layer in between may poll the body only after this waker was woken.
    pub fn register(&self, body: &Waker) {
        self.body.register(body);
    }
}

impl Wake for Poller {
    fn wake(self: Arc<Self>) {
        if let Some(task) = self.task.upgrade() {
            task.poll_from_outside(&self.body);
        }
    }
}

/// The waker that the connection sees. It wakes the owning task, unless another thread is polling.
#[derive(Default)]
struct Relay(Mutex<RelayState>);

#[derive(Default)]
struct RelayState {
    owner: Option<Waker>,
    /// Some while another thread polls.
    was_woken: Option<bool>,
}

impl Relay {
    fn lock(&self) -> MutexGuard<'_, RelayState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        let mut state = self.lock();
        if let Some(was_woken) = &mut state.was_woken {
            *was_woken = true;
        } else if let Some(owner) = state.owner.take() {
            drop(state);
            owner.wake();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    /// Polls a connection once as its task and once from outside. `step` gets the number of the poll from outside.
    /// Returns how many of those there were, how often the task was woken, and whether it then ended.
    fn outside(step: fn(usize, &Waker) -> Poll<()>) -> (usize, usize, bool) {
        let (pollers, polls) = std::sync::mpsc::channel();
        let mut count = 0;
        let connection = poll_fn(move |context| {
            pollers.send(Waker::from(poller().unwrap())).unwrap();
            count += 1;
            match count {
                1 => Poll::Pending,
                _ => step(count - 1, context.waker()),
            }
        });
        let wakes = Arc::new(Wakes::default());
        let waker = Waker::from(wakes.clone());
        let mut context = Context::from_waker(&waker);
        let mut task = Box::pin(run(Box::pin(connection)));
        assert!(task.as_mut().poll(&mut context).is_pending());
        let poller = polls.recv().unwrap();
        std::thread::scope(|scope| drop(scope.spawn(|| poller.wake_by_ref())));
        let counts = (polls.try_iter().count(), wakes.0.load(SeqCst));
        let has_ended = task.as_mut().poll(&mut context).is_ready();
        drop(task);
        let _earlier = polls.try_iter().count();
        poller.wake();
        assert_eq!(polls.try_iter().count(), 0, "polled after its task's end");
        (counts.0, counts.1, has_ended)
    }

    #[tokio::test]
    async fn a_flush_that_yields_once_does_not_wake_the_task() {
        let flush = |poll, waker: &Waker| {
            if poll == 1 {
                waker.wake_by_ref();
            }
            Poll::Pending
        };
        assert_eq!(outside(flush), (2, 0, false));
        assert!(poller().is_none());
    }

    #[tokio::test]
    async fn the_waker_of_the_body_is_woken_before_the_poll() {
        let (body, (polls, polled)) = (Arc::new(Wakes::default()), std::sync::mpsc::channel());
        let mut task = Box::pin(run(Box::pin(poll_fn(move |_| {
            let poller = poller().unwrap();
            poller.register(&Waker::from(body.clone()));
            polls.send((poller, body.0.load(SeqCst))).unwrap();
            Poll::Pending
        }))));
        let mut context = Context::from_waker(Waker::noop());
        assert!(task.as_mut().poll(&mut context).is_pending());
        Waker::from(polled.try_recv().unwrap().0).wake();
        assert_eq!(polled.try_recv().unwrap().1, 1);
    }

    #[tokio::test]
    async fn longer_work_is_left_to_the_task() {
        let busy = |_, waker: &Waker| {
            waker.wake_by_ref();
            Poll::Pending
        };
        assert_eq!(outside(busy), (POLLS_MAX, 1, false));
    }

    #[tokio::test]
    async fn a_connection_that_ends_outside_ends_its_task() {
        assert_eq!(outside(|_, _| Poll::Ready(())), (1, 1, true));
    }
}
