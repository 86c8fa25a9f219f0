//! The body of a response, which hands on large messages piece by piece and counts them until the connection has
//! written them.

use super::{Call, Held, Memory, SMALL_BYTES};
use crate::listen::calls::leave_connection;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// What the connection gets at a time: it takes the next piece when the client has room for it.
const PIECE_BYTES: usize = 64 * 1024;

/// Memory that a reply holds, on its way among the extensions of the response.
#[derive(Clone, Debug)]
pub struct Reserved {
    _held: Arc<Vec<Held>>,
}

impl Reserved {
    /// Memory for the whole reply.
    pub fn new(held: Held) -> Self {
        Self::all(vec![held])
    }

    /// Makes `bytes` keep this memory until the connection has written them.
    pub fn attach(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Piece {
            bytes,
            _held: self.clone(),
        })
    }

    fn all(held: Vec<Held>) -> Self {
        let _held = Arc::new(held);
        Self { _held }
    }
}

/// See the module.
#[derive(Debug)]
pub struct Sending<B> {
    body: B,
    call: Arc<Call>,
    /// Whether the body makes one message after the other.
    is_stream: bool,
    reserved: Option<Reserved>,
    /// What is left of a large frame, and what it holds.
    rest: Option<(Bytes, Reserved)>,
    piece_bytes: usize,
    refused: bool,
    fallback: Option<Arc<Memory>>,
}

/// A piece in the hands of the connection.
struct Piece {
    bytes: Bytes,
    _held: Reserved,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B> Sending<B> {
    /// Gives the response to a call a body that is counted.
    pub fn response(mut response: Response<B>, call: Arc<Call>, is_stream: bool) -> Response<Self> {
        let reserved = response.extensions_mut().remove::<Reserved>();
        response.map(|body| Self {
            body,
            call,
            is_stream,
            reserved,
            rest: None,
            piece_bytes: PIECE_BYTES,
            refused: false,
            fallback: None,
        })
    }

    /// Hands on each frame in one piece, for where its end means something.
    pub fn unbroken(mut self) -> Self {
        self.piece_bytes = usize::MAX;
        self
    }

    /// Names other pools, for when those of its connection have no room.
    pub fn fall_back_on(&mut self, memory: Option<Arc<Memory>>) {
        self.fallback = memory;
    }

    /// The next piece of a large frame.
    fn piece(&mut self) -> Option<Bytes> {
        let (mut bytes, held) = self.rest.take()?;
        self.call.share.moved();
        let piece = held.attach(bytes.split_to(bytes.len().min(self.piece_bytes)));
        self.rest = (!bytes.is_empty()).then_some((bytes, held));
        Some(piece)
    }

    /// What a large frame holds from now on; None if there is no memory for it. Replies that may be large have some
    /// reserved, and messages of streams bring theirs: this is for what is large as an exception.
    fn hold(&self, frame_bytes: usize) -> Option<Reserved> {
        if let Some(reserved) = &self.reserved {
            return Some(reserved.clone());
        }
        let replies = &self.call.share.replies;
        let held = match self.is_stream {
            true => Vec::new(),
            false => vec![
                replies
                    .try_take(frame_bytes)
                    .or_else(|full| match &self.fallback {
                        Some(memory) => memory.replies.part().try_take(frame_bytes),
                        None => Err(full),
                    })
                    .or_else(|_| replies.refuse())
                    .ok()?,
            ],
        };
        self.call.share.holds.notify_one();
        Some(Reserved::all(held))
    }
}

/// What ends a reply that there is no room for: the status is etcd's `too many requests`.
fn refusal() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    trailers.insert("grpc-status", HeaderValue::from_static("2"));
    let text = HeaderValue::from_static("etcdserver: too many requests");
    trailers.insert("grpc-message", text);
    trailers
}

impl<B: Body<Data = Bytes> + Unpin> Body for Sending<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        if let Some(piece) = this.piece() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        if this.refused {
            return Poll::Ready(None);
        }
        let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            other => return Poll::Ready(other),
        };
        let data = match frame.into_data() {
            Ok(data) if data.len() > SMALL_BYTES => data,
            Ok(data) => return Poll::Ready(Some(Ok(Frame::data(data)))),
            Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
        };
        if !this.is_stream {
            leave_connection();
        }
        let frame = match this.hold(data.len()) {
            Some(held) => {
                this.rest = Some((data, held));
                Frame::data(this.piece().unwrap_or_default())
            }
            None => {
                this.refused = true;
                Frame::trailers(refusal())
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.refused || (self.rest.is_none() && self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.rest {
            Some(_) => SizeHint::default(),
            None => self.body.size_hint(),
        }
    }
}
