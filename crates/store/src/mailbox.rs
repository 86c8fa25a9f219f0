//! A bounded queue of requests, from any thread to one task. Unlike a channel it leaves nobody waiting when it closes:
//! what is queued is answered with [`Error::Closed`].

use std::collections::VecDeque;

use futures_channel::oneshot;
use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::executor::Notify;

const CAPACITY: usize = 1024;

pub(crate) struct Mailbox<T> {
    /// `None` once closed.
    queue: Mutex<Option<VecDeque<T>>>,
    filled: Notify,
    drained: Notify,
}

/// The way back to whoever asked.
pub(crate) struct Reply<T>(oneshot::Sender<Result<T>>);

impl<T> Reply<T> {
    pub fn new() -> (Self, impl Future<Output = Result<T>>) {
        let (sender, receiver) = oneshot::channel();
        (Self(sender), async {
            receiver.await.unwrap_or(Err(Error::Closed))
        })
    }

    pub fn send(self, answer: Result<T>) {
        // The asker may have lost interest.
        drop(self.0.send(answer));
    }
}

impl<T> Mailbox<T> {
    pub fn new() -> Self {
        Self {
            queue: Mutex::new(Some(VecDeque::new())),
            filled: Notify::new(),
            drained: Notify::new(),
        }
    }

    /// Gives the request back if there is no room.
    pub fn offer(&self, request: T) -> Option<T> {
        match self.queue.lock().as_mut()? {
            queue if queue.len() == CAPACITY => return Some(request),
            queue => queue.push_back(request),
        }
        self.filled.notify_all();
        None
    }

    pub async fn send(&self, mut request: T) {
        while let Some(refused) = self.offer(request) {
            request = refused;
            self.drained.until(|| self.len() != Some(CAPACITY)).await;
        }
    }

    pub async fn ask<A>(&self, request: impl FnOnce(Reply<A>) -> T) -> Result<A> {
        let (reply, answer) = Reply::new();
        self.send(request(reply)).await;
        answer.await
    }

    /// The next request, if there is one and it is wanted.
    pub fn take_if(&self, is_wanted: impl FnOnce(&mut T) -> bool) -> Option<T> {
        let request = self.queue.lock().as_mut()?.pop_front_if(is_wanted)?;
        self.drained.notify_all();
        Some(request)
    }

    /// `None` once closed.
    pub async fn receive(&self) -> Option<T> {
        self.filled.until(|| self.len() != Some(0)).await;
        self.take_if(|_| true)
    }

    pub fn close(&self) {
        let unanswered = self.queue.lock().take();
        drop(unanswered);
        self.filled.notify_all();
        self.drained.notify_all();
    }

    fn len(&self) -> Option<usize> {
        self.queue.lock().as_ref().map(VecDeque::len)
    }
}
