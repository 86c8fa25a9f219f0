//! Messages that wake their receiver once per burst, and only if it can act on them.
//!
//! A message is first *staged*. It is *released* when the sender's thread has no more ready tasks, or when a batch is
//! full. A release wakes the receiver, unless that *defers*. The receiver takes released messages before it handles
//! any other message. So a message may pass earlier ones. All of them count against the port's bound.

use super::port::Delivery;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

/// The receiver's end of a [deferring](crate::Port::deferring) port.
#[derive(Debug)]
pub struct Deferred<M>(Arc<Mutex<State<M>>>);

#[derive(Debug)]
struct State<M> {
    queue: Vec<Delivery<M>>,
    /// How many at the front of the queue are released.
    released: usize,
    defers: bool,
    /// A message is in the mailbox, so the receiver will take the others.
    is_woken: bool,
    is_closed: bool,
}

impl<M> Default for Deferred<M> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State {
            queue: Vec::new(),
            released: 0,
            defers: false,
            is_woken: false,
            is_closed: false,
        })))
    }
}

impl<M> Clone for Deferred<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M> Deferred<M> {
    fn lock(&self) -> MutexGuard<'_, State<M>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the released messages. Call it before handling each message of the mailbox.
    pub fn take(&self) -> impl Iterator<Item = M> + use<M> {
        let mut state = self.lock();
        state.is_woken = false;
        let released = std::mem::take(&mut state.released);
        let taken: Vec<_> = state.queue.drain(..released).collect();
        taken.into_iter().map(Delivery::open)
    }

    /// Releases the staged messages too. Call it now and then, in case a sender's thread is blocked.
    pub fn release(&self) {
        let mut state = self.lock();
        state.released = state.queue.len();
    }

    /// Drops the queued messages and all later ones, so that their senders do not wait for a reply.
    pub fn close(&self) {
        let mut state = self.lock();
        (state.is_closed, state.released) = (true, 0);
        let queue = std::mem::take(&mut state.queue);
        drop(state);
        drop(queue);
    }

    /// Sets whether the receiver defers. True if it stops deferring and has messages to take.
    #[must_use]
    pub fn defer(&self, defers: bool) -> bool {
        let mut state = self.lock();
        std::mem::replace(&mut state.defers, defers) && !defers && state.released > 0
    }
}

/// The sender's end.
pub(super) struct Staging<M> {
    deferred: Deferred<M>,
    batch_max: usize,
    release: Waker,
}

impl<M: Send + 'static> Staging<M> {
    /// `post` puts a message into the receiver's mailbox.
    pub(super) fn new(
        deferred: Deferred<M>,
        batch_max: usize,
        post: impl Fn(Delivery<M>) + Send + Sync + 'static,
    ) -> Self {
        Self {
            release: Arc::new(Release(deferred.clone(), post)).into(),
            deferred,
            batch_max,
        }
    }

    pub(super) fn stage(&self, delivery: Delivery<M>) {
        let mut state = self.deferred.lock();
        if state.is_closed {
            return drop(state);
        }
        state.queue.push(delivery);
        let is_full = state.queue.len() - state.released >= self.batch_max;
        drop(state);
        if is_full {
            return self.release.wake_by_ref();
        }
        // tokio wakes the waker of a yield after the thread's ready tasks have run, or at once outside of a runtime.
        let yielding = std::pin::pin!(tokio::task::yield_now());
        let _pending = yielding.poll(&mut Context::from_waker(&self.release));
    }
}

struct Release<M, P>(Deferred<M>, P);

impl<M, P: Fn(Delivery<M>)> Wake for Release<M, P> {
    fn wake(self: Arc<Self>) {
        let mut state = self.0.lock();
        // The newest message goes through the mailbox, and the receiver takes the others before it.
        let wakes = !state.defers && !state.is_woken;
        let newest = state.queue.pop_if(|_| wakes);
        state.is_woken |= newest.is_some();
        state.released = state.queue.len();
        drop(state);
        if let Some(newest) = newest {
            self.1(newest);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::Port;

    /// A port, and a receiver that handles its mailbox and returns one list for each wake-up.
    fn port(bound: usize, batch_max: usize) -> (Port<u8>, Deferred<u8>, impl Fn() -> Vec<Vec<u8>>) {
        let deferred = Deferred::default();
        let (port, mailbox) = Port::<u8>::to_thread("deferred_test", bound);
        let port = port.deferring(deferred.clone(), batch_max);
        (port, deferred.clone(), move || {
            let handle = |newest: Delivery<u8>| deferred.take().chain([newest.open()]).collect();
            mailbox.try_iter().map(handle).collect()
        })
    }

    #[test]
    fn a_receiver_that_defers_is_not_woken_and_forgets_nothing() {
        let (port, deferred, receive) = port(2, 8);
        assert!(!deferred.defer(true));
        port.tell(1).unwrap();
        port.tell(2).unwrap();
        assert!(port.tell(3).is_err(), "beyond the bound");
        assert!(receive().is_empty());
        assert!(!deferred.defer(true));
        assert!(deferred.defer(false));
        assert_eq!(deferred.take().collect::<Vec<_>>(), [1, 2]);
        port.tell(4).unwrap();
        assert_eq!((receive(), port.depth()), (vec![vec![4]], 0));
    }

    #[test]
    fn a_receiver_that_has_stopped_keeps_no_message() {
        let (port, deferred, receive) = port(2, 8);
        assert!(!deferred.defer(true));
        port.tell(1).unwrap();
        deferred.close();
        port.tell(2).unwrap();
        assert_eq!((receive().len(), port.depth()), (0, 0));
    }

    #[test]
    fn a_burst_wakes_once_when_its_thread_is_idle_or_the_batch_is_full() {
        let (port, deferred, receive) = port(16, 3);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(async {
            (1..=5).for_each(|number| port.tell(number).unwrap());
            assert_eq!(receive(), [[1, 2, 3]]);
            assert_eq!(deferred.take().count(), 0);
            tokio::task::yield_now().await;
            assert_eq!(receive(), [[4, 5]]);
            port.tell(6).unwrap();
            deferred.release();
            assert_eq!(deferred.take().collect::<Vec<_>>(), [6]);
        });
    }
}
