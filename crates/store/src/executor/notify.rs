//! A condition variable for futures.

use parking_lot::Mutex;
use slab::Slab;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

/// Tells futures, of any thread and any executor, that something has changed.
#[derive(Debug, Default)]
pub struct Notify(Mutex<Waiters>);

#[derive(Debug, Default)]
struct Waiters {
    /// Counts notifications. A key of `wakers` holds within one epoch.
    epoch: u64,
    wakers: Slab<Waker>,
}

impl Notify {
    /// One for which nobody waits.
    pub fn new() -> Self {
        Self::default()
    }

    /// Completes every [`Notified`] made so far.
    pub fn notify_all(&self) {
        let mut waiters = self.0.lock();
        waiters.epoch += 1;
        let wakers = std::mem::take(&mut waiters.wakers);
        drop(waiters);
        wakers.into_iter().for_each(|(_, waker)| waker.wake());
    }

    /// Completes at the first notification after this call, even one before it is polled.
    pub fn notified(&self) -> Notified<'_> {
        Notified {
            notify: self,
            epoch: self.0.lock().epoch,
            key: None,
        }
    }

    /// Waits until `condition` holds, looking now and after each notification.
    pub async fn until(&self, mut condition: impl FnMut() -> bool) {
        loop {
            let notified = self.notified();
            if condition() {
                return;
            }
            notified.await;
        }
    }
}

/// The future of [`Notify::notified`].
#[must_use = "it waits only when awaited"]
pub struct Notified<'a> {
    notify: &'a Notify,
    epoch: u64,
    key: Option<usize>,
}

impl Future for Notified<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut waiters = self.notify.0.lock();
        if waiters.epoch != self.epoch {
            self.key = None;
            return Poll::Ready(());
        }
        match self.key {
            Some(key) => waiters.wakers[key].clone_from(context.waker()),
            None => self.key = Some(waiters.wakers.insert(context.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for Notified<'_> {
    fn drop(&mut self) {
        let Some(key) = self.key else { return };
        let mut waiters = self.notify.0.lock();
        if waiters.epoch == self.epoch {
            waiters.wakers.remove(key);
        }
    }
}
