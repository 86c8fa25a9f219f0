//! The messages of a stream as transports take them. One that is too large for memory comes in several parts.

use bytes::Bytes;
use rusd_net::listen::memory::Reserved;

/// Measures the text that a transport makes of marshalled watch events.
pub type TextBytes = fn(&[Bytes]) -> u64;

/// A message, or a part of one. The encodings of its parts, one after the other, are the encoding of the message.
#[derive(Debug)]
pub struct Part<M> {
    /// The response, or its next piece.
    pub message: M,
    /// The encoded size of the parts that follow.
    pub rest_bytes: u64,
    /// The [`TextBytes`] of the events of all parts. 0 unless the transport has asked for it.
    pub events_text_bytes: u64,
    /// Where its memory is counted.
    pub memory: PartMemory,
}

/// Who counts the memory of a part.
#[derive(Debug)]
pub enum PartMemory {
    /// The transport has to.
    Own,
    /// The watch hub does, until the stream is polled again. The transport counts only its copies.
    Shared,
    /// This was reserved for the part and its copies.
    Reserved(Reserved),
}

impl<M> Part<M> {
    /// A response that has no further part.
    pub fn whole(message: M, memory: PartMemory) -> Self {
        Self {
            message,
            rest_bytes: 0,
            events_text_bytes: 0,
            memory,
        }
    }

    /// The same, with [`PartMemory::Own`].
    pub fn own(message: M) -> Self {
        Self::whole(message, PartMemory::Own)
    }
}
