//! The answer to a message: sent once, or known to be lost.

use rusd_proto::EtcdError;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use thiserror::Error;
use tokio::sync::oneshot;

/// The actor dropped the message without answering it: it is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the request was dropped before it was answered")]
pub struct Dropped;

/// The right to ask for something that only so many may ask for at a time.
pub type Turn = tokio::sync::OwnedSemaphorePermit;

/// Where an answer goes. Dropping it unanswered gives the caller [`Dropped`].
pub struct Reply<T> {
    caller: Option<oneshot::Sender<T>>,
    observer: Option<Observer<T>>,
    turn: Option<Turn>,
}

type Observer<T> = Box<dyn FnOnce(&T) + Send>;

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wanted = self.is_wanted();
        f.debug_struct("Reply").field("is_wanted", &wanted).finish()
    }
}

impl<T> Reply<T> {
    /// A reply and the future that resolves to it.
    pub fn channel() -> (Self, Pending<T>) {
        let (sender, receiver) = oneshot::channel();
        let reply = Self {
            caller: Some(sender),
            observer: None,
            turn: None,
        };
        (reply, Pending(receiver))
    }

    /// For a message whose answer nobody waits for.
    pub fn ignored() -> Self {
        Self {
            caller: None,
            observer: None,
            turn: None,
        }
    }

    /// Shows the answer to `observe`, on the thread that answers, before the caller gets it.
    pub fn observed(self, observe: impl FnOnce(&T) + Send + 'static) -> Self {
        Self {
            observer: Some(Box::new(observe)),
            ..self
        }
    }

    /// Takes a turn along, which ends with the message, whether or not somebody still waits for the answer then.
    pub(crate) fn in_turn(self, turn: Option<Turn>) -> Self {
        Self { turn, ..self }
    }

    /// Ends the turn before the answer is given.
    pub fn end_turn(&mut self) {
        self.turn = None;
    }

    /// Answers. A caller that has gone away (cancelled its call) is not an error.
    pub fn send(self, answer: T) {
        if let Some(observe) = self.observer {
            observe(&answer);
        }
        if let Some(caller) = self.caller {
            let _caller_gone = caller.send(answer);
        }
    }

    /// Whether somebody waited, and has gone, and nobody looks on.
    pub fn is_abandoned(&self) -> bool {
        let caller = self.caller.as_ref();
        self.observer.is_none() && caller.is_some_and(oneshot::Sender::is_closed)
    }

    /// Whether somebody still waits, or looks on.
    pub fn is_wanted(&self) -> bool {
        let caller = self.caller.as_ref();
        self.observer.is_some() || caller.is_some_and(|caller| !caller.is_closed())
    }
}

/// Callers who may wait for the same thing, such as the end of a compaction: as many as may wait for entries of the
/// log.
pub const WAITING_MAX: usize = 16_384;

impl<T> Reply<Result<T, EtcdError>> {
    /// Lets a caller wait together with others. Those who have left make room; if there is none still, the answer is
    /// `too many requests`.
    pub fn wait_with(self, others: &mut Vec<Self>) {
        if others.len() >= WAITING_MAX {
            others.retain(Self::is_wanted);
        }
        if others.len() < WAITING_MAX {
            others.push(self);
        } else {
            self.send(Err(crate::Overload::Mailbox.refuse()));
        }
    }
}

/// The future side of a [`Reply`].
#[derive(Debug)]
pub struct Pending<T>(oneshot::Receiver<T>);

impl<T> Pending<T> {
    /// The answer, if it is there already.
    pub fn now(&mut self) -> Option<Result<T, Dropped>> {
        match self.0.try_recv() {
            Ok(answer) => Some(Ok(answer)),
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(Dropped)),
            Err(oneshot::error::TryRecvError::Empty) => None,
        }
    }

    /// Blocks the thread for the answer. Not for use inside a runtime.
    pub fn wait(self) -> Result<T, Dropped> {
        self.0.blocking_recv().map_err(|_| Dropped)
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Dropped>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0)
            .poll(cx)
            .map(|answer| answer.map_err(|_| Dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_reply_is_an_error_not_a_hang() {
        let (reply, mut pending) = Reply::<u32>::channel();
        assert_eq!(pending.now(), None);
        drop(reply);
        assert_eq!(pending.now(), Some(Err(Dropped)));
    }

    #[test]
    fn a_reply_knows_when_its_caller_left() {
        let (reply, pending) = Reply::<u32>::channel();
        assert!(reply.is_wanted());
        drop(pending);
        assert!(!reply.is_wanted() && reply.is_abandoned());
        let ignored = Reply::<u32>::ignored();
        assert!(!ignored.is_wanted() && !ignored.is_abandoned());
    }

    #[test]
    fn those_who_wait_together_are_bounded_and_who_has_left_makes_room() {
        let mut waiting = Vec::new();
        let mut wait = || -> Pending<Result<(), EtcdError>> {
            let (reply, pending) = Reply::channel();
            reply.wait_with(&mut waiting);
            pending
        };
        let mut callers: Vec<_> = (0..WAITING_MAX).map(|_| wait()).collect();
        let refused = Some(Ok(Err(EtcdError::TooManyRequests)));
        assert_eq!(wait().now(), refused);
        callers.pop();
        assert_eq!(wait().now(), None);
    }

    #[test]
    fn an_answer_is_observed_whether_the_caller_waits_or_not() {
        for reply in [Reply::ignored(), Reply::channel().0] {
            let (seen, mut pending) = Reply::channel();
            let reply = reply.observed(|answer: &u32| seen.send(*answer));
            assert!(reply.is_wanted());
            reply.send(7);
            assert_eq!(pending.now(), Some(Ok(7)));
        }
    }
}
