//! What the frames of both kinds of stream have in common: lengths in big endian, messages of Raft, and bounds that are
//! looked at before anything is allocated.

use bytes::{Buf, Bytes, BytesMut};
use rusd_proto::raftpb::Message;
use thiserror::Error;

/// What a stream carries.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// The link lives. Sent whatever else is, and not for Raft (PP-13).
    Heartbeat,
    /// A message for Raft.
    Message(Box<Message>),
}

/// The width of a length, a count or an index.
pub(super) const NUMBER_BYTES: usize = 8;

/// Why a stream cannot be read any further. It is dropped: where the next frame begins is not known.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum FrameError {
    /// A length or a count that nothing sensible has.
    #[error("a frame announces {announced} {what}, more than {limit}")]
    TooLarge {
        /// Of what.
        what: &'static str,
        /// How much.
        announced: u64,
        /// How much may be.
        limit: u64,
    },
    /// A first byte that no kind of frame has.
    #[error("unknown frame type {0:#04x}")]
    UnknownKind(u8),
    /// Bytes that are not what the frame says they are.
    #[error("cannot decode the {what} in a frame: {reason}")]
    Unreadable {
        /// What was expected.
        what: &'static str,
        /// What is wrong.
        reason: String,
    },
}

/// The number at `offset`, if it has arrived.
pub(super) fn peek_number(buffer: &BytesMut, offset: usize) -> Option<u64> {
    let bytes = buffer.get(offset..offset.checked_add(NUMBER_BYTES)?)?;
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// A length that the frame announces, within its bound.
pub(super) fn bounded(
    announced: u64,
    limit: usize,
    what: &'static str,
) -> Result<usize, FrameError> {
    usize::try_from(announced)
        .ok()
        .filter(|bytes| *bytes <= limit)
        .ok_or(FrameError::TooLarge {
            what,
            announced,
            limit: limit as u64,
        })
}

/// Decodes the next `length` bytes of the buffer, behind `header` bytes that are passed over; None if they have not
/// all arrived.
///
/// They are copied once, into memory of their own: what is decoded shares it, and an entry stays for long, which would
/// keep the whole read buffer with it.
pub(super) fn take<M: prost::Message + Default>(
    buffer: &mut BytesMut,
    header: usize,
    length: usize,
    what: &'static str,
) -> Result<Option<M>, FrameError> {
    let Some(encoded) = buffer.get(header..header + length) else {
        return Ok(None);
    };
    let decoded = M::decode(Bytes::copy_from_slice(encoded));
    buffer.advance(header + length);
    decoded.map(Some).map_err(|error| FrameError::Unreadable {
        what,
        reason: error.to_string(),
    })
}

/// Appends the length of anything encoded, and the bytes.
pub(super) fn put<M: prost::Message>(message: &M, out: &mut BytesMut) {
    let length = message.encoded_len();
    out.reserve(NUMBER_BYTES + length);
    out.extend_from_slice(&(length as u64).to_be_bytes());
    // A BytesMut grows, so that there is always room.
    let _infallible = message.encode(out);
}
