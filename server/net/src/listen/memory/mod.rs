//! Memory that messages hold on their way from and to clients.
//!
//! HTTP/2 bounds what a client may send on a stream before somebody reads it, and not how much of a message a server
//! collects, how many streams there are, or how long a reply waits for a client that does not read. So:
//!
//! ```text
//!   a large message of a request --Receiving--> is collected when there is memory; held until the call is over
//!   a large reply                <--Sending---- is read when there is memory; held until the connection has written it
//!   a large message of a stream  <--Sending---- is encoded when there is memory; held likewise
//! ```
//!
//! Messages of up to [`SMALL_BYTES`] never wait and are not counted; the number of open calls bounds them. Each
//! connection has its part, so that one client alone does not shut out others. Several can: one that moves nothing
//! while others wait for what it holds is disconnected ([`Share::stalled`]).
//!
//! A message that fits does not wait behind larger ones (`lanes`). The sizes of the pools come from the [`ClientBudget`].

mod lanes;
mod pool;
mod receiving;
mod sending;

pub use pool::{Full, Held};
pub use pool::{count_evicted_stream, count_refused_reply, had_large_message};
pub use receiving::Receiving;
pub use sending::{Reserved, Sending};

use pool::{Limits, Part, Pool};
use rusd_messages::{ClientBudget, Overload};
use rusd_process::{MemoryUse, Work};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// What is not counted: a frame of HTTP/2.
pub const SMALL_BYTES: usize = 16 * 1024;
/// A connection may hold this fraction of a pool.
const PART_DIVISOR: usize = 4;

/// Messages of requests. Those that wait are in the windows of their streams: their number times that has to stay well
/// below the window of the connection, or those that have memory could not go on.
const fn requests(budget: &ClientBudget) -> Limits {
    Limits {
        bytes: budget.requests,
        part_bytes: budget.requests / PART_DIVISOR,
        part_waiting: 1536,
        waiting: budget.requests_waiting,
        always_bytes: 4 << 20,
        reason: Overload::RequestMemory,
    }
}

const fn replies(budget: &ClientBudget) -> Limits {
    Limits {
        bytes: budget.responses,
        part_bytes: budget.responses / PART_DIVISOR,
        part_waiting: 100_000,
        // They hold nothing yet, and open calls are bounded.
        waiting: usize::MAX,
        always_bytes: 4 << 20,
        reason: Overload::ResponseMemory,
    }
}

/// Messages of streams. They have a pool of their own, so that watchers that do not read delay no reply.
const fn streams(budget: &ClientBudget) -> Limits {
    Limits {
        bytes: budget.streams,
        part_bytes: budget.streams / PART_DIVISOR,
        always_bytes: 10 << 20,
        ..replies(budget)
    }
}

/// Read buffers of WebSockets. A buffer never shrinks, so in another pool it would block its connection's messages.
const fn sockets(budget: &ClientBudget) -> Limits {
    Limits {
        bytes: budget.websockets,
        ..requests(budget)
    }
}

/// A connection with fewer open calls may exceed that bound by an eighth, so that a flood cannot shut it out.
const FEW_CALLS: usize = 8;
/// How long a call waits for memory. Longer than it takes to find out who stalls.
const PATIENCE: Duration = Duration::from_secs(15);
/// A stream goes on when it can.
const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How long a client may move nothing while others wait for the memory that it holds.
const STALL: Duration = Duration::from_secs(5);

/// What all connections share.
#[derive(Debug)]
pub struct Memory {
    requests: Arc<Pool>,
    replies: Arc<Pool>,
    streams: Arc<Pool>,
    sockets: Arc<Pool>,
    calls: AtomicUsize,
    calls_max: usize,
}

impl Memory {
    /// Empty pools of these sizes.
    pub fn new(budget: &ClientBudget) -> Self {
        Self {
            requests: Pool::new("requests", requests(budget)),
            replies: Pool::new("replies", replies(budget)),
            streams: Pool::new("streams", streams(budget)),
            sockets: Pool::new("websockets", sockets(budget)),
            calls: AtomicUsize::new(0),
            calls_max: budget.calls,
        }
    }

    /// The part of a new connection.
    pub fn share(self: &Arc<Self>) -> Arc<Share> {
        Arc::new(Share {
            requests: self.requests.part(),
            replies: self.replies.part(),
            streams: self.streams.part(),
            sockets: self.sockets.part(),
            all: self.clone(),
            calls: AtomicUsize::new(0),
            moves: AtomicU64::new(0),
            holds: Notify::new(),
            is_closed: AtomicBool::new(false),
            closes: Notify::new(),
        })
    }
}

/// What one connection holds.
#[derive(Debug)]
pub struct Share {
    all: Arc<Memory>,
    requests: Part,
    replies: Part,
    streams: Part,
    sockets: Part,
    /// Its open calls.
    calls: AtomicUsize,
    /// Counts pieces of what is held that came or went.
    moves: AtomicU64,
    /// Something is held.
    holds: Notify,
    /// Set by [`close`](Self::close).
    is_closed: AtomicBool,
    closes: Notify,
}

impl Share {
    /// Begins a call, unless there are too many.
    pub fn call(self: &Arc<Self>) -> Result<Arc<Call>, Full> {
        let open = self.all.calls.fetch_add(1, Ordering::Relaxed);
        let own = self.calls.fetch_add(1, Ordering::Relaxed);
        // Takes itself off when it is dropped, also here.
        let call = Arc::new(Call {
            share: self.clone(),
            request: Mutex::default(),
        });
        let calls_max = self.all.calls_max;
        let has_room = match own < FEW_CALLS {
            true => open < calls_max + calls_max / 8,
            false => open < calls_max && MemoryUse::now().allows(Work::CallOfBusyConnection),
        };
        if has_room { Ok(call) } else { Err(Full) }
    }

    /// Memory for a large request, before it is collected.
    pub async fn admit(&self, request_bytes: usize) -> Result<Held, Full> {
        self.admit_to(&self.requests, request_bytes).await
    }

    /// Memory for the read buffers of a WebSocket, before they grow.
    pub async fn admit_socket(self: Arc<Self>, bytes: usize) -> Result<Held, Full> {
        self.admit_to(&self.sockets, bytes).await
    }

    async fn admit_to(&self, part: &Part, bytes: usize) -> Result<Held, Full> {
        let patience = match MemoryUse::now().pressure() {
            level if level.allows(Work::WaitingRequest) => PATIENCE,
            level if level.allows(Work::LargeRequest) => Duration::ZERO,
            _ => return part.refuse(),
        };
        self.take(part, bytes, patience).await
    }

    /// Memory for a reply, before it is read; a small one needs none.
    pub async fn reserve(&self, reply_bytes: usize) -> Result<Option<Held>, Full> {
        match self.replies.bytes_to_reserve(reply_bytes) {
            ..=SMALL_BYTES => Ok(None),
            bytes => self.take(&self.replies, bytes, PATIENCE).await.map(Some),
        }
    }

    /// Memory for a message of a stream, however long that takes. None if too many of this connection wait.
    pub async fn hold(self: Arc<Self>, bytes: usize) -> Option<Reserved> {
        let held = self.take(&self.streams, bytes, FOR_EVER).await;
        held.ok().map(Reserved::new)
    }

    /// Waits for an answer that memory was reserved for. The client is not to blame for how long that takes.
    pub async fn working<T>(&self, answer: impl Future<Output = T>) -> T {
        let mut answer = std::pin::pin!(answer);
        loop {
            match tokio::time::timeout(STALL / 2, answer.as_mut()).await {
                Ok(answer) => return answer,
                Err(_elapsed) => self.moved(),
            }
        }
    }

    async fn take(&self, of: &Part, bytes: usize, patience: Duration) -> Result<Held, Full> {
        let held = of.take(bytes, patience, || self.moved()).await?;
        self.holds.notify_one();
        Ok(held)
    }

    /// Resolves [`stalled`](Self::stalled) now. A future of its own would be polled with every request.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.holds.notify_one();
        self.closes.notify_one();
    }

    /// Whether [`close`](Self::close) was called.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Resolves when the connection is to be closed: it holds what others wait for, and nothing of that moves.
    pub async fn stalled(&self) {
        let parts = [&self.requests, &self.replies, &self.streams, &self.sockets];
        while !self.is_closed() {
            self.holds.notified().await;
            while parts.iter().any(|part| part.holds_any()) {
                let before = self.moves.load(Ordering::Relaxed);
                tokio::select! {
                    () = tokio::time::sleep(STALL) => {}
                    () = self.closes.notified() => return,
                }
                let moved = self.moves.load(Ordering::Relaxed) != before;
                if !moved && let Some(part) = parts.iter().find(|part| part.withholds()) {
                    return part.count_eviction();
                }
            }
        }
    }

    /// Notes that a piece of what is held came or went.
    pub fn moved(&self) {
        self.moves.fetch_add(1, Ordering::Relaxed);
    }
}

/// An open call, shared by both its directions.
#[derive(Debug)]
pub struct Call {
    share: Arc<Share>,
    /// What the last large message of its request holds, until both directions are over.
    request: Mutex<Option<Held>>,
}

impl Call {
    /// What its connection holds.
    pub fn share(&self) -> &Arc<Share> {
        &self.share
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.share.all.calls.fetch_sub(1, Ordering::Relaxed);
        self.share.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Nothing panics while holding one of these.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures_util::{FutureExt, StreamExt, stream};
    use http::Response;
    use http_body::Frame;
    use http_body_util::{BodyExt, StreamBody};
    use rusd_messages::MemoryBudget;
    use std::convert::Infallible;
    use tokio::time::Instant;

    const MIB: usize = 1 << 20;
    const CALLS_MAX: usize = MemoryBudget::AMPLE.clients.calls;
    const REPLIES: Limits = replies(&MemoryBudget::AMPLE.clients);

    fn frames(
        frames: Vec<Bytes>,
    ) -> impl http_body::Body<Data = Bytes, Error = Infallible> + Unpin {
        StreamBody::new(stream::iter(frames).map(|frame| Ok(Frame::data(frame))))
    }

    /// Takes memory until a message of 1 MiB has to wait.
    fn fill(part: &Part) -> Vec<Held> {
        std::iter::from_fn(|| part.try_take(MIB).ok()).collect()
    }

    /// A message of so many bytes in frames of HTTP/2.
    fn message(bytes: usize) -> Vec<Bytes> {
        let length = u32::try_from(bytes).unwrap().to_be_bytes();
        let whole: Bytes = [&[0], &length[..], &vec![7; bytes]].concat().into();
        whole
            .chunks(SMALL_BYTES)
            .map(|frame| whole.slice_ref(frame))
            .collect()
    }

    #[tokio::test]
    async fn p6_open_calls_are_bounded() {
        let share = Arc::new(Memory::new(&MemoryBudget::AMPLE.clients)).share();
        let calls: Vec<_> = (0..CALLS_MAX).map(|_| share.call().unwrap()).collect();
        assert_eq!(share.call().unwrap_err(), Full);
        drop(calls);
        assert!(share.call().is_ok());
    }

    #[tokio::test]
    async fn p6_a_flood_of_calls_leaves_some_for_other_connections() {
        let budget = MemoryBudget::of(rusd_messages::MemoryLimit::of_bytes(256 << 20));
        let memory = Arc::new(Memory::new(&budget.clients));
        let open_all = || {
            let share = memory.share();
            std::iter::from_fn(|| share.call().ok()).collect::<Vec<_>>()
        };
        let (flood, quiet) = (open_all(), open_all());
        assert_eq!((flood.len(), quiet.len()), (CALLS_MAX / 16, FEW_CALLS));
    }

    #[tokio::test(start_paused = true)]
    async fn p6_a_large_message_waits_for_room_and_holds_it_until_the_call_is_over() {
        let share = Arc::new(Memory::new(&MemoryBudget::AMPLE.clients)).share();
        let receive = |bytes| {
            let call = share.call().unwrap();
            (
                Receiving::new(frames(message(bytes)), call.clone(), 2 * MIB),
                call,
            )
        };
        let (small, _call) = receive(SMALL_BYTES);
        assert!(small.collect().await.is_ok());
        assert!(!share.requests.holds_any());
        let (large, call) = receive(MIB);
        let read = large.collect().await.unwrap().to_bytes();
        assert_eq!(read, message(MIB).concat());
        assert!(share.requests.holds_any(), "the call works on it");
        drop(call);
        assert!(!share.requests.holds_any());

        let all = fill(&share.requests);
        let (waits, _call) = receive(MIB);
        let refused = waits.collect().await.unwrap_err();
        assert_eq!(refused.to_string(), "etcdserver: too many requests");
        let (mut waits, _call) = receive(MIB);
        assert!(waits.frame().now_or_never().is_none());
        drop(all);
        assert_eq!(waits.collect().await.unwrap().to_bytes().len(), MIB + 5);
    }

    #[tokio::test(start_paused = true)]
    async fn p6_a_reply_is_counted_until_it_is_written_and_refused_without_room() {
        let share = Arc::new(Memory::new(&MemoryBudget::AMPLE.clients)).share();
        let reply = |is_stream| {
            let reply = Response::new(frames(vec![vec![1; MIB].into()]));
            Sending::response(reply, share.call().unwrap(), is_stream).into_body()
        };
        let mut body = reply(false);
        let mut pieces = Vec::new();
        while let Some(frame) = body.frame().await {
            pieces.push(frame.unwrap().into_data().unwrap());
        }
        drop(body);
        assert_eq!(pieces.iter().map(Bytes::len).sum::<usize>(), MIB);
        assert!(
            pieces.len() > 1 && share.replies.holds_any(),
            "not written yet"
        );
        drop(pieces);
        assert!(!share.replies.holds_any());

        let all = fill(&share.replies);
        let refused = reply(false).frame().await.unwrap().unwrap();
        assert_eq!(refused.into_trailers().unwrap()["grpc-status"], "2");
        drop(all);
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_share_ends_its_connection_at_once_whatever_it_holds() {
        for bytes in [0, MIB] {
            let share = Arc::new(Memory::new(&MemoryBudget::AMPLE.clients)).share();
            let _held = share.reserve(bytes).await.unwrap();
            let mut stalled = Box::pin(share.stalled());
            assert!(stalled.as_mut().now_or_never().is_none());
            share.close();
            assert!(stalled.now_or_never().is_some(), "{bytes}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn p6_who_holds_up_others_and_moves_nothing_is_to_be_disconnected() {
        let memory = Arc::new(Memory::new(&MemoryBudget::AMPLE.clients));
        let holder = |_| {
            let memory = memory.clone();
            async move {
                let share = memory.share();
                let held = (share.reserve(MIB).await.unwrap(), fill(&share.replies));
                (share, held)
            }
        };
        let holders: Vec<_> = stream::iter(0..4).then(holder).collect().await;
        let [(alone, _), (stalls, _), (moves, _), ..] = &holders[..] else {
            panic!("four");
        };
        let alone = tokio::time::timeout(10 * STALL, alone.stalled()).await;
        assert!(alone.is_err(), "nobody waits");
        let started = Instant::now();
        let other = memory.share();
        let waits = other.reserve(REPLIES.part_bytes);
        let goes_on = async {
            loop {
                moves.moved();
                tokio::time::sleep(STALL / 2).await;
            }
        };
        tokio::select! {
            _ = waits => panic!("there is no room"),
            () = moves.stalled() => panic!("it does not stall"),
            () = goes_on => {}
            () = stalls.stalled() => {}
        }
        assert!(started.elapsed() <= 2 * STALL && 2 * STALL < PATIENCE);
    }
}
