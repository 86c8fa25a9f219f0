//! The only way to reach an actor: named, bounded and counted.
//!
//! actix bounds nothing that we could rely on (`send().await` does not wait, `do_send` does not refuse, and a
//! dropped `send` future takes its message back), so a port always uses `do_send` and keeps its own count:
//! up at [`Port::tell`], down when the receiver opens the [`Delivery`].
//!
//! An actor cannot wait, so a full port refuses its `tell`. A client's call can: it uses [`Port::send`] or
//! [`Port::send_for`].

use super::deferred::{Deferred, Staging};
use super::places::{Place, Places};
use super::reply::Dropped;
use crate::metrics;
use actix::Recipient;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use thiserror::Error;
use tokio::task::JoinSet;

static DEPTH: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    metrics::gauges(
        "rusd_port_depth",
        "Messages queued at an actor's port.",
        &["port"],
    )
});

static REFUSALS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "rusd_port_refusals_total",
        "Messages refused at an actor's port because it was full.",
        &["port"],
    )
});

/// Why a message was not taken; it comes back to its sender.
#[derive(Error)]
pub enum Refused<M> {
    /// The port is at its bound.
    #[error("the queue is full")]
    Full(M),
    /// The actor has stopped.
    #[error("the actor has stopped")]
    Closed(M),
}

impl<M> fmt::Debug for Refused<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "Full",
            Self::Closed(_) => "Closed",
        })
    }
}

#[derive(Debug)]
struct Limit {
    bound: usize,
    bytes_max: usize,
    depth: AtomicUsize,
    bytes: AtomicUsize,
    depth_gauge: IntGauge,
    refusals: IntCounter,
    places: Arc<Places>,
}

/// A message on its way. It counts against the port's bound until it is opened or dropped.
#[derive(Debug)]
pub struct Delivery<M> {
    message: M,
    permit: Permit,
}

#[derive(Debug)]
struct Permit {
    limit: Arc<Limit>,
    bytes: usize,
    /// A message that has a place does not count in the depth.
    place: Option<Box<Place>>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.place.is_none() {
            self.limit.leave(self.bytes);
        }
        self.limit.depth_gauge.dec();
    }
}

impl Limit {
    fn new(name: &'static str, bound: usize, bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bound,
            bytes_max,
            depth: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            depth_gauge: DEPTH.with_label_values(&[name]),
            refusals: REFUSALS.with_label_values(&[name]),
            places: Places::new(bound),
        })
    }

    /// Counts a message in; false if there is no room for it.
    fn enter(&self, bytes: usize) -> bool {
        let depth = self.depth.fetch_add(1, Ordering::Relaxed);
        let has_room =
            bytes == 0 || self.bytes.fetch_add(bytes, Ordering::Relaxed) < self.bytes_max;
        depth < self.bound && has_room
    }

    fn leave(&self, bytes: usize) {
        self.depth.fetch_sub(1, Ordering::Relaxed);
        if bytes > 0 {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl<M> Delivery<M> {
    /// The message, which keeps its place in the queue.
    pub fn message(&self) -> &M {
        &self.message
    }

    /// As [`message`](Self::message), to be worked on.
    pub fn message_mut(&mut self) -> &mut M {
        &mut self.message
    }

    /// Takes the message, freeing its place in the queue.
    pub fn open(self) -> M {
        drop(self.permit);
        self.message
    }
}

impl<M: Send + 'static> actix::Message for Delivery<M> {
    type Result = ();
}

/// The receiving end of a port. A port holds it as a trait object, so that only the crate that creates the port
/// compiles the code of its channel.
trait Sink<M>: Send + Sync {
    fn is_open(&self) -> bool;
    fn post(&self, delivery: Delivery<M>) -> Result<(), Refused<M>>;
}

impl<M: Send + 'static> Sink<M> for Recipient<Delivery<M>> {
    fn is_open(&self) -> bool {
        self.connected()
    }

    fn post(&self, delivery: Delivery<M>) -> Result<(), Refused<M>> {
        if !self.connected() {
            return Err(Refused::Closed(delivery.open()));
        }
        self.do_send(delivery);
        Ok(())
    }
}

impl<M: Send> Sink<M> for flume::Sender<Delivery<M>> {
    fn is_open(&self) -> bool {
        !self.is_disconnected()
    }

    fn post(&self, delivery: Delivery<M>) -> Result<(), Refused<M>> {
        self.send(delivery)
            .map_err(|flume::SendError(delivery)| Refused::Closed(delivery.open()))
    }
}

/// A message that waits for a place, and is then sent.
type Sending = Pin<Box<dyn Future<Output = Result<(), Dropped>> + Send>>;

/// A stream is not polled while its client does not read, and would block the place that it is given. So a task waits
/// instead, unless a place is free at once. Dropping this future cancels the task.
async fn wait_on_a_task(mut sending: Sending) -> Result<(), Dropped> {
    if let Poll::Ready(sent) = poll_fn(|task| Poll::Ready(sending.as_mut().poll(task))).await {
        return sent;
    }
    let mut task = JoinSet::from_iter([sending]);
    // A runtime that shuts down drops the message, which its `Reply` reports.
    task.join_next()
        .await
        .and_then(Result::ok)
        .unwrap_or(Ok(()))
}

/// The way to one actor for one kind of message.
pub struct Port<M: Send + 'static> {
    sink: Arc<dyn Sink<M>>,
    limit: Arc<Limit>,
    staging: Option<Arc<Staging<M>>>,
}

impl<M: Send + 'static> Clone for Port<M> {
    fn clone(&self) -> Self {
        Self {
            sink: self.sink.clone(),
            limit: self.limit.clone(),
            staging: self.staging.clone(),
        }
    }
}

impl<M: Send + 'static> fmt::Debug for Port<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port")
            .field("limit", &self.limit)
            .finish_non_exhaustive()
    }
}

impl<M: Send + 'static> Port<M> {
    pub(super) fn to_actor(
        name: &'static str,
        bound: usize,
        bytes_max: usize,
        actor: Recipient<Delivery<M>>,
    ) -> Self {
        Self::over(name, bound, bytes_max, actor)
    }

    /// A port of a plain thread that reads a queue.
    pub fn to_thread(name: &'static str, bound: usize) -> (Self, flume::Receiver<Delivery<M>>) {
        // The limit below is the bound; the queue itself must never block its sender.
        let (sender, receiver) = flume::unbounded();
        let port = Self::over(name, bound, usize::MAX, sender);
        (port, receiver)
    }

    fn over(
        name: &'static str,
        bound: usize,
        bytes_max: usize,
        sink: impl Sink<M> + 'static,
    ) -> Self {
        Self {
            sink: Arc::new(sink),
            limit: Limit::new(name, bound, bytes_max),
            staging: None,
        }
    }

    /// The same port, but it wakes its receiver once for up to `batch_max` messages, or not at all: see [`Deferred`].
    pub fn deferring(mut self, deferred: Deferred<M>, batch_max: usize) -> Self {
        let sink = self.sink.clone();
        let post = move |delivery| drop(sink.post(delivery));
        self.staging = Some(Arc::new(Staging::new(deferred, batch_max, post)));
        self
    }

    /// Messages told and not yet opened.
    pub fn depth(&self) -> usize {
        self.limit.depth.load(Ordering::Relaxed)
    }

    /// Tells, unless the port is full.
    pub fn tell(&self, message: M) -> Result<(), Refused<M>> {
        self.tell_with(message, 0)
    }

    /// Tells a message that brings so many bytes, unless the port is full.
    pub fn tell_with(&self, message: M, bytes: usize) -> Result<(), Refused<M>> {
        if !self.limit.enter(bytes) {
            self.limit.leave(bytes);
            self.limit.refusals.inc();
            return Err(Refused::Full(message));
        }
        self.pass(message, bytes, None)
    }

    /// Tells even past the bound: for messages that something else bounds (the credits of Apply, one
    /// outstanding request at a time). Only a stopped actor refuses.
    pub fn deliver(&self, message: M) -> Result<(), Refused<M>> {
        self.limit.depth.fetch_add(1, Ordering::Relaxed);
        self.pass(message, 0, None)
    }

    /// Tells. If the port is full, waits as [`send_for`](Self::send_for) does, and all such callers count as one
    /// connection. Only a stopped actor refuses.
    pub async fn send(&self, message: M) -> Result<(), Dropped> {
        if self.limit.enter(0) {
            return self.pass(message, 0, None).map_err(|_| Dropped);
        }
        self.limit.leave(0);
        // Boxed, so that the future of every call stays small.
        Box::pin(self.send_for(0, 0, message)).await
    }

    /// Waits for a place, round-robin by client and then by connection, and tells. Only a stopped actor refuses.
    ///
    /// A port has as many places as its bound, and a connection may hold a quarter of them. They are apart from the
    /// room for [`tell`](Self::tell), so that a queue of clients cannot shut out an actor. The message keeps its place
    /// until it is opened or dropped, even if its caller has gone.
    pub async fn send_for(&self, client: u64, connection: u64, message: M) -> Result<(), Dropped> {
        let port = self.clone();
        let sending = async move { port.send_while_polled(client, connection, message).await };
        wait_on_a_task(Box::pin(sending)).await
    }

    /// As [`send_for`](Self::send_for), for a caller that is polled whenever it is woken. If this future is dropped,
    /// the message was not sent.
    pub async fn send_while_polled(
        &self,
        client: u64,
        connection: u64,
        message: M,
    ) -> Result<(), Dropped> {
        let place = self.limit.places.clone().take(client, connection).await;
        self.pass(message, 0, Some(Box::new(place)))
            .map_err(|_| Dropped)
    }

    fn pass(&self, message: M, bytes: usize, place: Option<Box<Place>>) -> Result<(), Refused<M>> {
        self.limit.depth_gauge.inc();
        let limit = self.limit.clone();
        let delivery = Delivery {
            message,
            permit: Permit {
                limit,
                bytes,
                place,
            },
        };
        match &self.staging {
            Some(staging) if self.sink.is_open() => {
                staging.stage(delivery);
                Ok(())
            }
            _ => self.sink.post(delivery),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_port_refuses_and_gives_the_message_back() {
        let (port, probe) = Port::probe(2);
        assert!(port.tell(1).is_ok());
        assert!(port.tell(2).is_ok());
        assert!(matches!(port.tell(3), Err(Refused::Full(3))));
        assert_eq!(probe.next(), Some(1));
        assert!(port.tell(4).is_ok());
        assert_eq!(probe.all(), [2, 4]);
        assert_eq!(port.depth(), 0);
    }

    #[tokio::test]
    async fn callers_wait_at_a_full_port_and_one_that_is_not_polled_blocks_nobody() {
        let (port, probe) = Port::probe(1);
        let task = &mut std::task::Context::from_waker(std::task::Waker::noop());
        assert!(port.send_for(1, 1, 1).await.is_ok());
        assert!(port.tell(2).is_ok(), "clients leave room for actors");
        let mut callers = Vec::from([3, 4, 5].map(|it| Box::pin(port.send(it))));
        assert!(
            callers
                .iter_mut()
                .all(|it| it.as_mut().poll(task).is_pending())
        );
        drop(callers.remove(1));
        for expected in [&[1, 2][..], &[3], &[5], &[]] {
            tokio::task::yield_now().await;
            assert_eq!(probe.all(), expected);
        }
    }

    #[test]
    fn a_port_that_holds_enough_bytes_refuses() {
        let (sender, receiver) = flume::unbounded();
        let port = Port::over("bytes", 100, 10, sender);
        assert!(port.tell_with(1, 9).is_ok());
        assert!(port.tell_with(2, 50).is_ok(), "a large one passes alone");
        assert!(matches!(port.tell_with(3, 1), Err(Refused::Full(3))));
        assert!(port.tell(4).is_ok(), "it brings nothing");
        drop(receiver.drain());
        assert!(port.tell_with(5, 1).is_ok());
    }

    #[test]
    fn delivered_messages_pass_the_bound_but_are_counted() {
        let (port, probe) = Port::probe(1);
        for i in 0..3 {
            assert!(port.deliver(i).is_ok());
        }
        assert_eq!(port.depth(), 3);
        assert!(matches!(port.tell(9), Err(Refused::Full(9))));
        drop(probe);
        assert!(matches!(port.deliver(9), Err(Refused::Closed(9))));
    }
}
