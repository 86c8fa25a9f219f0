//! Grows the HTTP/2 window of a stream for a large gRPC message that has been admitted.
//!
//! Every stream starts with a window of 64 KiB, which bounds what a call holds while it waits for
//! [`memory`](super::memory). With that window a message takes one round trip per 64 KiB, and `h2` cannot grow the
//! window of a single stream. So this wrapper edits the WINDOW_UPDATE frames that `h2` writes:
//!
//! ```text
//!   h2 releases more than one frame   the handler reads, so the message is admitted: grant all of the message
//!   h2 releases more                  drop the update: the client has it already
//!   a DATA frame exceeds h2's window  stop reading the socket until the handler has made room for the frame
//! ```
//!
//! The message then takes two round trips. `h2` still enforces its own window and buffers no more than before; the
//! rest of the message waits in the socket. Only the first message of a stream is treated in this way, because a
//! streaming handler may stop reading later ones.
//!
//! It also pauses a connection that has too many `resets`.

mod ledger;
mod resets;

use bytes::{Buf, Bytes};
use ledger::{Ledger, UPDATE_BYTES};
use resets::Resets;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long one frame may hold up its connection. Then it is passed on, and `h2` resets its stream.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// See the module. It must be the wrapper next to `h2`, so that it sees an update as soon as that is written.
#[derive(Debug)]
pub struct WindowIo<I> {
    io: I,
    ledger: Ledger,
    /// The rest of the read in which a frame had to wait.
    unread: Bytes,
    /// The rest of an edited update.
    unwritten: Bytes,
    pause: Option<Pause>,
    resets: Resets,
}

#[derive(Debug)]
struct Pause {
    timeout: Pin<Box<Sleep>>,
    reader: Waker,
}

impl<I> WindowIo<I> {
    /// Wraps a fresh connection.
    pub fn new(io: I) -> Self {
        Self {
            io,
            ledger: Ledger::default(),
            unread: Bytes::new(),
            unwritten: Bytes::new(),
            pause: None,
            resets: Resets::default(),
        }
    }

    /// Ready when the connection may be read.
    fn poll_pause(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.ledger.is_paused() {
            let pause = self.pause.get_or_insert_with(|| Pause {
                timeout: Box::pin(tokio::time::sleep(PAUSE_MAX)),
                reader: context.waker().clone(),
            });
            pause.reader.clone_from(context.waker());
            ready!(pause.timeout.as_mut().poll(context));
            self.ledger.give_up();
            self.pause = None;
        }
        if self.ledger.resets > 0 {
            self.resets.count(std::mem::take(&mut self.ledger.resets));
        }
        self.resets.poll_pause(context)
    }

    fn resume(&mut self) {
        if let Some(pause) = self.pause.take_if(|_| !self.ledger.is_paused()) {
            pause.reader.wake();
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for WindowIo<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_pause(context));
        if this.unread.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.io).poll_read(context, buffer))?;
            let end = before + this.ledger.received(&buffer.filled()[before..]);
            this.unread = Bytes::copy_from_slice(&buffer.filled()[end..]);
            buffer.set_filled(end);
        } else {
            let fits = this.unread.len().min(buffer.remaining());
            let passed = this.ledger.received(&this.unread[..fits]);
            buffer.put_slice(&this.unread.split_to(passed));
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> WindowIo<I> {
    fn poll_unwritten(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unwritten.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(context, &self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unwritten.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for WindowIo<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_unwritten(context))?;
        let written = match this.ledger.edit_update(bytes) {
            Some(edited) => {
                this.unwritten = edited;
                UPDATE_BYTES
            }
            None => {
                let unedited = &bytes[..this.ledger.before_update(bytes)];
                let written = ready!(Pin::new(&mut this.io).poll_write(context, unedited))?;
                this.ledger.sent(&bytes[..written]);
                written
            }
        };
        this.resume();
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_unwritten(context))?;
        Pin::new(&mut this.io).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_unwritten(context))?;
        Pin::new(&mut this.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
