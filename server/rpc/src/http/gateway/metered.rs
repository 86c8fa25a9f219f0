//! The receiving half of a WebSocket, which waits for memory before it reads a large message.
//!
//! tungstenite collects a whole message, and keeps the buffer. So the memory is held until the connection closes.

use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use rusd_net::listen::memory::{Full, Held, SMALL_BYTES, Share};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_tungstenite::tungstenite::Message;

/// The header of a client's ping or pong, with its mask.
const CONTROL_HEADER_BYTES: usize = 6;

/// The bytes that were read for the next message. It can be too low by one read.
#[derive(Clone, Default)]
pub(super) struct Collected(Arc<AtomicUsize>);

impl Collected {
    /// A ping may come between the frames of a message, so it does not start a new count.
    pub(super) fn deduct(&self, message: &Message) {
        let bytes = match message.is_ping() || message.is_pong() {
            true => message.len() + CONTROL_HEADER_BYTES,
            false => usize::MAX,
        };
        self.0
            .store(self.bytes().saturating_sub(bytes), Ordering::Relaxed);
    }

    fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// See the module. Without memory, a read fails with [`io::ErrorKind::OutOfMemory`].
pub(super) struct Metered<I> {
    io: I,
    collected: Collected,
    share: Arc<Share>,
    /// Not polled before the first large message.
    memory: MaybeDone<BoxFuture<'static, Result<Held, Full>>>,
}

impl<I> Metered<I> {
    pub(super) fn new(io: I, collected: Collected, share: Arc<Share>, buffer_bytes: usize) -> Self {
        let memory: BoxFuture<'static, _> = Box::pin(share.clone().admit_socket(buffer_bytes));
        Self {
            io,
            collected,
            share,
            memory: maybe_done(memory),
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Metered<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let is_large = self.collected.bytes() > SMALL_BYTES;
        if is_large {
            ready!(Pin::new(&mut self.memory).poll(context));
            if matches!(self.memory, MaybeDone::Done(Err(Full))) {
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            }
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        self.collected
            .0
            .fetch_add(buffer.filled().len() - before, Ordering::Relaxed);
        if is_large {
            self.share.moved();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_net::listen::memory::Memory;
    use tokio::io::AsyncReadExt;

    #[tokio::test(start_paused = true)]
    async fn p6_only_a_large_message_needs_memory_and_holds_it_until_the_socket_closes() {
        let memory = Arc::new(Memory::new(&rusd_messages::MemoryBudget::AMPLE.clients));
        // Each socket takes the whole pool.
        let socket = || {
            Metered::new(
                tokio::io::repeat(0),
                Collected::default(),
                memory.share(),
                1 << 30,
            )
        };
        let reads = async |socket: &mut Metered<tokio::io::Repeat>, between: Message| {
            for _ in 0..4 {
                socket.read_exact(&mut [0; SMALL_BYTES]).await.ok()?;
                socket.collected.deduct(&between);
            }
            Some(())
        };
        let (mut first, ping) = (socket(), || Message::Ping("".into()));
        reads(&mut first, ping()).await.unwrap();
        reads(&mut socket(), Message::text("")).await.unwrap();
        assert!(reads(&mut socket(), ping()).await.is_none());
        drop(first);
        reads(&mut socket(), ping()).await.unwrap();
    }
}
