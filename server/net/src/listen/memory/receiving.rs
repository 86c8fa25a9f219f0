//! The body of a gRPC request, which waits for room before a large message is collected.

use super::{Call, Full, Held, SMALL_BYTES, lock};
use crate::listen::calls::leave_connection;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};
use rusd_proto::EtcdError;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// What stands before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// A call with a larger message gets a task of its own. Up to this size, the handoff costs more than the decoding.
const ON_CONNECTION_BYTES_MAX: usize = 64 << 10;

/// gzip expands a message by this factor at most.
const EXPANSION_MAX: usize = 1032;

/// See the module.
pub struct Receiving<B> {
    body: B,
    call: Arc<Call>,
    /// What a message may have; a larger one is refused by its length.
    message_bytes_max: usize,
    messages: Messages,
    /// Whether the message at hand holds room.
    holds: bool,
    waiting: Option<Waiting>,
    /// Whether the message is counted with the size that it may have after decompression.
    expands: bool,
}

/// A frame that is passed on when there is room for the rest of its message.
struct Waiting {
    frame: Bytes,
    room: BoxFuture<'static, Result<Held, Full>>,
}

/// Finds the messages in the bytes of a body.
#[derive(Debug, Default)]
struct Messages {
    prefix: [u8; PREFIX_BYTES],
    prefix_len: usize,
    /// The length of the message at hand.
    length: usize,
    left: usize,
}

impl Messages {
    /// Passes over bytes. True if a message ended.
    fn pass(&mut self, mut bytes: &[u8]) -> bool {
        let mut ended = false;
        while !bytes.is_empty() {
            if self.left == 0 {
                self.prefix[self.prefix_len] = bytes[0];
                self.prefix_len = (self.prefix_len + 1) % PREFIX_BYTES;
                bytes = &bytes[1..];
                if self.prefix_len == 0 {
                    let [_, a, b, c, d] = self.prefix;
                    self.length = u32::from_be_bytes([a, b, c, d]) as usize;
                    self.left = self.length;
                }
                continue;
            }
            let passed = self.left.min(bytes.len());
            self.left -= passed;
            bytes = &bytes[passed..];
            ended |= self.left == 0;
        }
        ended
    }
}

impl<B> Receiving<B> {
    /// The body of the request of a call.
    pub fn new(body: B, call: Arc<Call>, message_bytes_max: usize) -> Self {
        Self {
            body,
            call,
            message_bytes_max,
            messages: Messages::default(),
            holds: false,
            waiting: None,
            expands: false,
        }
    }

    /// For a unary call whose message may be compressed.
    pub fn expanding(self, expands: bool) -> Self {
        Self { expands, ..self }
    }

    /// The memory that the message at hand will take.
    fn needed_bytes(&self) -> usize {
        match self.expands {
            true => self
                .messages
                .length
                .saturating_mul(EXPANSION_MAX)
                .min(self.message_bytes_max),
            false => self.messages.length,
        }
    }

    /// Looks at a frame; false if it has to wait.
    fn passes(&mut self, frame: &Bytes) -> bool {
        if self.messages.pass(frame) && !self.expands {
            // Its room stays with the call, which only now begins to work on it, until the next large message.
            self.holds = false;
        }
        if self.holds {
            self.call.share.moved();
            return true;
        }
        let is_in_memory = self.messages.left == 0 && !self.expands;
        is_in_memory
            || self.needed_bytes() <= SMALL_BYTES
            || self.messages.length > self.message_bytes_max
    }

    fn hold(&mut self, held: Option<Held>) {
        self.holds = held.is_some();
        *lock(&self.call.request) = held;
    }

    /// Passes the waiting frame on once there is room.
    fn poll_waiting(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BoxError>>> {
        let Some(waiting) = &mut self.waiting else {
            return Poll::Ready(None);
        };
        let held = ready!(waiting.room.as_mut().poll(context));
        let frame = std::mem::take(&mut waiting.frame);
        self.waiting = None;
        Poll::Ready(Some(match held {
            Ok(held) => {
                self.hold(Some(held));
                Ok(frame)
            }
            Err(Full) => Err(EtcdError::TooManyRequests.into()),
        }))
    }
}

impl<B> Body for Receiving<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        loop {
            if let Some(frame) = ready!(this.poll_waiting(context)) {
                return Poll::Ready(Some(frame.map(Frame::data)));
            }
            let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => frame,
                other => return Poll::Ready(other.map(|end| end.map_err(Into::into))),
            };
            let frame = match frame.into_data() {
                Ok(frame) => frame,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            };
            if this.passes(&frame) {
                return Poll::Ready(Some(Ok(Frame::data(frame))));
            }
            // What the call holds for a message before this one would be in the way of others that wait.
            this.hold(None);
            let (share, length) = (this.call.share.clone(), this.needed_bytes());
            if length > ON_CONNECTION_BYTES_MAX {
                leave_connection();
            }
            let room = async move { share.admit(length).await };
            this.waiting = Some(Waiting {
                frame,
                room: Box::pin(room),
            });
        }
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(length: u32) -> Vec<u8> {
        let mut message = vec![0];
        message.extend(length.to_be_bytes());
        message.resize(PREFIX_BYTES + length as usize, 7);
        message
    }

    #[test]
    fn messages_are_found_however_the_bytes_are_cut() {
        let bytes = [message(3), message(0), message(300), message(1)].concat();
        for cut in 1..bytes.len() {
            let mut messages = Messages::default();
            for (n, part) in bytes.chunks(cut).enumerate() {
                messages.pass(part);
                let at = (n * cut + part.len()).min(bytes.len());
                // From the third prefix to the end of its message.
                if (8 + 5 + 5..8 + 5 + 5 + 300).contains(&at) {
                    assert_eq!((messages.length, messages.left), (300, 318 - at));
                }
            }
            assert_eq!((messages.left, messages.prefix_len), (0, 0), "cut {cut}");
        }
    }
}
