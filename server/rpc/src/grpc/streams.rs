//! The responses of streaming calls, encoded here and not by tonic.
//!
//! tonic needs each message whole, and its buffer keeps the size of the largest one for as long as the stream is open.
//! This body keeps no buffer. It encodes a large message piece by piece, once it has memory of the connection.

use super::large_reply::{LARGE_BYTES, OWN_PIECE_BYTES, PIECE_BYTES, Pieces, Records};
use super::status::status;
use bytes::{BufMut, Bytes, BytesMut};
use flate2::{Compression, write::GzEncoder};
use futures_core::Stream;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use http_body::Frame;
use rusd_api::{Part, PartMemory};
use rusd_net::listen::Bursts;
use rusd_net::listen::memory::{Reserved, SMALL_BYTES, Share};
use rusd_process::{MemoryUse, Work};
use rusd_proto::EtcdError;
use rusd_proto::error::REPLY_BYTES_MAX;
use std::io::Write;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::{Response, Status};

/// gRPC's prefix of a message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// While writes are rejected, only messages up to this size are sent without memory of the connection.
const TINY_BYTES: usize = 1 << 10;

/// What tonic gets in place of the messages.
pub(super) type Messages = tokio_stream::Empty<Result<(), Status>>;

/// Makes the body, given whether the response is compressed.
type MakeBody = Box<dyn FnOnce(bool) -> Body + Send>;

/// A stream on its way past tonic, among the extensions of the response.
#[derive(Clone)]
struct Bypass(Arc<Mutex<Option<MakeBody>>>);

/// Makes the response to a call. [`attach`] has to see it before it is sent.
pub(super) fn response<M: Records + Unpin + 'static>(
    share: Arc<Share>,
    parts: impl Stream<Item = Result<Part<M>, EtcdError>> + Send + Unpin + 'static,
) -> Response<Messages> {
    placed_response(share, parts, None)
}

/// As [`response`], for a stream that only passes on what others have made. It may run on its connection's task.
pub(super) fn light_response<M: Records + Unpin + 'static>(
    share: Arc<Share>,
    parts: impl Stream<Item = Result<Part<M>, EtcdError>> + Send + Unpin + 'static,
) -> Response<Messages> {
    placed_response(share, parts, Some(Bursts::default()))
}

fn placed_response<M: Records + Unpin + 'static>(
    share: Arc<Share>,
    parts: impl Stream<Item = Result<Part<M>, EtcdError>> + Send + Unpin + 'static,
    bursts: Option<Bursts>,
) -> Response<Messages> {
    let make = move |is_compressed: bool| {
        Body::new(Encoding {
            parts,
            share,
            bursts: bursts.filter(|_| !is_compressed),
            is_compressed,
            is_inside_message: false,
            state: State::Small,
        })
    };
    let mut response = Response::new(tokio_stream::empty());
    response
        .extensions_mut()
        .insert(Bypass(Arc::new(Mutex::new(Some(Box::new(make))))));
    response
}

/// Gives a response its stream for a body, if it has one.
pub(super) fn attach(mut response: http::Response<Body>) -> http::Response<Body> {
    let bypass = response.extensions_mut().remove::<Bypass>();
    if let Some(make) = bypass.and_then(|it| it.0.lock().ok()?.take()) {
        *response.body_mut() = make(response.headers().contains_key("grpc-encoding"));
    }
    response
}

struct Encoding<S, M> {
    parts: S,
    share: Arc<Share>,
    /// None if the stream stays on its own task.
    bursts: Option<Bursts>,
    is_compressed: bool,
    /// Whether the next part continues a message, and so has no prefix.
    is_inside_message: bool,
    state: State<M>,
}

enum State<M> {
    /// Small messages are joined into frames as they come.
    Small,
    /// A large part waits for memory.
    Waiting(Part<M>, BoxFuture<'static, Option<Reserved>>),
    Large(Large),
    /// The trailers are next.
    Ending(Status),
    Ended,
}

/// A large part that is being sent.
struct Large {
    piece: Bytes,
    later: Option<Pieces>,
    piece_bytes: usize,
    /// Frames are copies, so that a stalled connection keeps no shared event alive.
    is_shared: bool,
    reserved: Option<Reserved>,
}

impl Large {
    fn next_frame(&mut self) -> Option<Bytes> {
        if self.piece.is_empty() {
            self.piece = self.later.as_mut()?.next_piece()?;
        }
        let mut frame = self.piece.split_to(self.piece.len().min(self.piece_bytes));
        if self.is_shared && self.later.is_some() {
            frame = Bytes::copy_from_slice(&frame);
        }
        Some(match &self.reserved {
            Some(reserved) => reserved.attach(frame),
            None => frame,
        })
    }
}

impl<S: Stream<Item = Result<Part<M>, EtcdError>> + Unpin, M: Records> Encoding<S, M> {
    /// Encodes the small messages that are ready, and leaves the state that follows them.
    fn join_small(&mut self, context: &mut Context<'_>) -> Result<BytesMut, Status> {
        let mut frame = BytesMut::new();
        while frame.len() < SMALL_BYTES
            && let Poll::Ready(next) = Pin::new(&mut self.parts).poll_next(context)
        {
            let part = match next {
                Some(Ok(part)) => part,
                end => {
                    self.state = State::Ending(
                        end.and_then(Result::err)
                            .map_or_else(|| Status::ok(""), status),
                    );
                    break;
                }
            };
            let bytes = part.message.encoded_len();
            rusd_proto::codec::count_sent(bytes);
            self.bursts.iter_mut().for_each(Bursts::message);
            if !skips_pool(bytes, MemoryUse::now) || !self.is_whole(&part) {
                self.state = self.wait_for_memory(part, bytes);
                break;
            }
            self.encode(&part.message, bytes, &mut frame)?;
        }
        Ok(frame)
    }

    fn is_whole(&self, part: &Part<M>) -> bool {
        part.rest_bytes == 0 && !self.is_inside_message
    }

    fn wait_for_memory(&self, part: Part<M>, bytes: usize) -> State<M> {
        let share = self.share.clone();
        let memory: BoxFuture<'static, _> = match &part.memory {
            PartMemory::Own => Box::pin(share.hold(bytes)),
            // A client that reads its streams one after the other must not wait for those that it has not begun.
            PartMemory::Shared if MemoryUse::now().allows(Work::UnpooledSharedEvents) => {
                Box::pin(std::future::ready(None))
            }
            PartMemory::Shared => Box::pin(share.hold(bytes.min(3 * PIECE_BYTES))),
            PartMemory::Reserved(reserved) => Box::pin(std::future::ready(Some(reserved.clone()))),
        };
        State::Waiting(part, memory)
    }

    /// Appends a whole message of `bytes`, with its prefix.
    fn encode(&self, message: &M, bytes: usize, frame: &mut BytesMut) -> Result<(), Status> {
        if self.is_compressed {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
            gzip.write_all(&message.encode_to_vec())?;
            let packed = gzip.finish()?;
            put_prefix(frame, true, packed.len() as u64)?;
            frame.put_slice(&packed);
        } else {
            frame.reserve(PREFIX_BYTES + bytes);
            put_prefix(frame, false, bytes as u64)?;
            message.encode_raw(frame);
        }
        Ok(())
    }

    /// A message in pieces is never compressed, because its length comes first.
    fn begin_large(&mut self, part: Part<M>, reserved: Option<Reserved>) -> Result<Large, Status> {
        let (bytes, mut start) = (part.message.encoded_len(), BytesMut::new());
        let is_shared = matches!(part.memory, PartMemory::Shared);
        let piece_bytes = if is_shared {
            PIECE_BYTES
        } else {
            OWN_PIECE_BYTES
        };
        let (piece, later) = if self.is_whole(&part) && bytes <= LARGE_BYTES {
            self.encode(&part.message, bytes, &mut start)?;
            (start.freeze(), None)
        } else {
            if !std::mem::replace(&mut self.is_inside_message, part.rest_bytes > 0) {
                put_prefix(&mut start, false, bytes as u64 + part.rest_bytes)?;
            }
            (
                Bytes::new(),
                Some(Pieces::after(start, part.message, piece_bytes)),
            )
        };
        Ok(Large {
            piece,
            later,
            piece_bytes,
            is_shared,
            reserved,
        })
    }

    /// As [`poll_data`](Self::poll_data), on the task that suits the stream.
    fn poll_placed(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        ready!(
            self.bursts
                .as_ref()
                .map_or(Poll::Ready(()), Bursts::poll_place)
        );
        let polled = self.poll_data(context);
        match (&mut self.bursts, &polled, &self.state) {
            (Some(bursts), Poll::Ready(Ok(Some(data))), _) => bursts.sent(data.len()),
            (Some(bursts), Poll::Pending, State::Small) => bursts.ended(),
            _ => {}
        }
        polled
    }

    /// The next data, or the status that ends the stream. None after that.
    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            match std::mem::replace(&mut self.state, State::Small) {
                State::Small => match self.join_small(context)? {
                    frame if !frame.is_empty() => return Poll::Ready(Ok(Some(frame.freeze()))),
                    _ if matches!(self.state, State::Small) => return Poll::Pending,
                    _ => {}
                },
                State::Waiting(part, mut memory) => {
                    let Poll::Ready(reserved) = memory.as_mut().poll(context) else {
                        self.state = State::Waiting(part, memory);
                        return Poll::Pending;
                    };
                    self.state = State::Large(self.begin_large(part, reserved)?);
                }
                State::Large(mut large) => {
                    if let Some(frame) = large.next_frame() {
                        self.share.moved();
                        self.state = State::Large(large);
                        return Poll::Ready(Ok(Some(frame)));
                    }
                }
                State::Ending(status) => return Poll::Ready(Err(status)),
                State::Ended => {
                    self.state = State::Ended;
                    return Poll::Ready(Ok(None));
                }
            }
        }
    }
}

/// Whether a message is sent at once. In the pool, it could wait behind stalled streams.
fn skips_pool(bytes: usize, memory: impl FnOnce() -> MemoryUse) -> bool {
    bytes <= TINY_BYTES || bytes <= SMALL_BYTES && memory().allows(Work::UnpooledSmallMessage)
}

fn put_prefix(frame: &mut BytesMut, is_compressed: bool, bytes: u64) -> Result<(), Status> {
    let length = u32::try_from(bytes)
        .ok()
        .filter(|_| bytes <= REPLY_BYTES_MAX);
    frame.put_u8(is_compressed.into());
    frame.put_u32(length.ok_or_else(|| status(EtcdError::ReplyTooLarge(bytes)))?);
    Ok(())
}

impl<S: Stream<Item = Result<Part<M>, EtcdError>> + Unpin, M: Records + Unpin> http_body::Body
    for Encoding<S, M>
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        Poll::Ready(match ready!(this.poll_placed(context)) {
            Ok(data) => data.map(|data| Ok(Frame::data(data))),
            Err(status) => {
                this.state = State::Ended;
                let mut trailers = HeaderMap::new();
                Some(
                    status
                        .add_header(&mut trailers)
                        .map(|()| Frame::trailers(trailers)),
                )
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.state, State::Ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_event_waits_for_no_stalled_stream_while_writes_are_accepted() {
        let skips = |(bytes, used_mib): (usize, u64)| {
            skips_pool(bytes, || MemoryUse {
                used_bytes: used_mib << 20,
                limit_bytes: 128 << 20,
            })
        };
        let cases = [
            (SMALL_BYTES, 80),
            (SMALL_BYTES + 1, 0),
            (SMALL_BYTES, 100),
            (TINY_BYTES, 120),
        ];
        assert_eq!(cases.map(skips), [true, false, false, true]);
    }
}
