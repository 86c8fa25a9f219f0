//! A stream that another thread can end.

use super::Stream;
use futures_util::task::AtomicWaker;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Ends one [`Revocable`].
#[derive(Default)]
pub(super) struct Revoker {
    is_revoked: AtomicBool,
    /// Different tasks may read and write.
    reader: AtomicWaker,
    writer: AtomicWaker,
}

impl Revoker {
    pub(super) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
        self.reader.wake();
        self.writer.wake();
    }

    fn check(&self) -> io::Result<()> {
        match self.is_revoked.load(Ordering::SeqCst) {
            false => Ok(()),
            true => Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the certificate of the other end is no longer trusted",
            )),
        }
    }

    fn poll<T>(
        &self,
        waker: &AtomicWaker,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.check()?;
        let outcome = poll(context);
        if outcome.is_pending() {
            waker.register(context.waker());
            // A revocation before the registration has woken nobody.
            self.check()?;
        }
        outcome
    }
}

/// Once it is revoked, every read and write fails, also one that is waiting. Its owner then drops the socket.
pub(super) struct Revocable<S> {
    pub(super) stream: S,
    pub(super) revoker: Arc<Revoker>,
}

impl<S: Stream> Revocable<S> {
    fn poll_writer<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let (revoker, stream) = (&self.revoker, Pin::new(&mut self.stream));
        revoker.poll(&revoker.writer, context, |context| poll(stream, context))
    }
}

impl<S: Stream> AsyncRead for Revocable<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let (revoker, stream) = (&this.revoker, Pin::new(&mut this.stream));
        revoker.poll(&revoker.reader, context, |context| {
            stream.poll_read(context, buffer)
        })
    }
}

impl<S: Stream> AsyncWrite for Revocable<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .poll_writer(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_writer(context, |stream, context| {
            stream.poll_write_vectored(context, slices)
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_writer(context, S::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_writer(context, S::poll_shutdown)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_revocation_wakes_a_waiting_reader_and_a_waiting_writer() {
        let ((stream, _other_end), revoker) = (tokio::io::duplex(1), Arc::<Revoker>::default());
        let (mut reader, mut writer) = tokio::io::split(Revocable {
            stream,
            revoker: revoker.clone(),
        });
        let reading = tokio::spawn(async move { reader.read_u8().await.unwrap_err() });
        let writing = tokio::spawn(async move { writer.write_all(b"ab").await.unwrap_err() });
        tokio::task::yield_now().await;
        assert!(!reading.is_finished() && !writing.is_finished());
        revoker.revoke();
        for task in [reading, writing] {
            assert_eq!(task.await.unwrap().kind(), io::ErrorKind::ConnectionAborted);
        }
    }
}
