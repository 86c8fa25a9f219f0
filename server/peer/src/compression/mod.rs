//! Compression of entries on the streams between members: `--peer-compress-prefixes`.
//!
//! The receiver offers a window in its request, and a sender that compresses names the window in its response. Each
//! frame of that connection then has a preamble:
//!
//! ```text
//!   00                      the frame is complete
//!   01 | length | Packed    the frame's message lacks the data of some entries, which is here
//! ```
//!
//! A connection has one zstd stream, which is flushed in each preamble. Only the data of entries enters it.

mod decoder;
mod encoder;
#[cfg(test)]
mod tests;

pub(super) use decoder::{Decompressor, Progress};
pub(super) use encoder::Compressor;

use super::frame::FrameError;
use bytes::Bytes;
use http::{HeaderMap, HeaderName};
use rusd_messages::MemoryBudget;
use rusd_process::metrics::hide_traffic;
use std::sync::Arc;

/// The binary logarithm of a window's bytes.
const WINDOW: HeaderName = HeaderName::from_static("x-rusd-zstd-window");

const COMPLETE: u8 = 0;
const PACKED: u8 = 1;

/// A larger entry is sent as it is. The reader yields after this much output.
const ENTRY_BYTES_MAX: usize = 256 << 10;
/// Further entries of a message are sent as they are.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// What a stream may have waiting for Raft, however much its contexts take.
const WAITING_BYTES_MIN: usize = 64 << 10;

/// The data of some entries of a message.
#[derive(prost::Message)]
struct Packed {
    /// The places of those entries in the message.
    #[prost(uint32, repeated, tag = "1")]
    positions: Vec<u32>,
    /// The length of each one's data.
    #[prost(uint32, repeated, tag = "2")]
    lengths: Vec<u32>,
    /// The CRC-32C of all that data. Later entries refer to earlier ones, so damage would spread.
    #[prost(fixed32, tag = "3")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "4")]
    zstd: Bytes,
}

/// How far back an entry may refer, as a binary logarithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Window(u32);

impl Window {
    const MIN: Self = Self(16);
    /// It reaches a pod's previous version, if at most 250 pods were written since.
    pub(super) const MAX: Self = Self(22);

    /// The largest window for which both contexts fit in half of the bytes of a stream.
    fn within(stream_bytes: usize) -> Self {
        let fits = |it: &Self| it.encoder_bytes() + it.decoder_bytes() <= stream_bytes / 2;
        let largest = (Self::MIN.0..=Self::MAX.0).map(Self).rfind(fits);
        largest.unwrap_or(Self::MIN)
    }

    /// The binary logarithm of the slots in the encoder's hash table. With the 14 of zstd's level 1, the table
    /// forgets most of a large window.
    fn hash_log(self) -> u32 {
        self.0.saturating_sub(5).max(14)
    }

    fn own(budget: &MemoryBudget) -> Self {
        Self::within(budget.raft.peer_stream)
    }

    fn of(headers: &HeaderMap) -> Option<Self> {
        let window = Self(headers.get(WINDOW)?.to_str().ok()?.parse().ok()?);
        (window >= Self::MIN).then_some(window)
    }

    /// The memory of a context that has its own state, the window, and so many buffers of a block.
    fn context_bytes(self, state_bytes: usize, blocks: usize) -> usize {
        let window: usize = 1 << self.0;
        state_bytes + window + blocks * window.min(128 << 10)
    }

    fn encoder_bytes(self) -> usize {
        self.context_bytes((64 << 10) + (size_of::<u32>() << self.hash_log()), 6)
    }

    fn decoder_bytes(self) -> usize {
        self.context_bytes(128 << 10, 3)
    }
}

/// Adds this member's offer to a request for a stream.
pub(super) fn offer(request: &mut HeaderMap, budget: &MemoryBudget) {
    request.insert(WINDOW, Window::own(budget).0.into());
}

/// The window of a stream that this member has dialled. None if the sender does not compress.
pub(super) fn agreed(
    response: &HeaderMap,
    budget: &MemoryBudget,
) -> Result<Option<Window>, FrameError> {
    let Some(value) = response.get(WINDOW) else {
        return Ok(None);
    };
    hide_traffic();
    match Window::of(response).filter(|window| *window <= Window::own(budget)) {
        Some(window) => Ok(Some(window)),
        None => Err(damaged(format!("the window {value:?} was not offered"))),
    }
}

fn damaged(reason: impl Into<String>) -> FrameError {
    FrameError::Unreadable {
        what: "compressed entries",
        reason: reason.into(),
    }
}

/// The key prefixes that this member compresses. By default there are none.
#[derive(Clone, Debug, Default)]
pub(super) struct Prefixes(pub(super) Arc<[String]>);

impl Prefixes {
    /// Accepts the offer in a request for a stream, and says so in the response.
    pub(super) fn accept(
        &self,
        request: &HeaderMap,
        response: &mut HeaderMap,
        budget: &MemoryBudget,
    ) -> Option<Compressor> {
        let offered = Window::of(request).filter(|_| !self.0.is_empty())?;
        let window = offered.min(Window::own(budget));
        response.insert(WINDOW, window.0.into());
        hide_traffic();
        Some(Compressor::new(self.clone(), window))
    }

    /// What a stream may have waiting for Raft. Its part of the memory budget also pays for its decoder, and for the
    /// encoder of the stream in the other direction.
    pub(super) fn waiting_bytes_max(
        &self,
        incoming: Option<Window>,
        budget: &MemoryBudget,
    ) -> usize {
        let outgoing = (!self.0.is_empty()).then(|| Window::own(budget));
        let contexts =
            incoming.map_or(0, Window::decoder_bytes) + outgoing.map_or(0, Window::encoder_bytes);
        let stream = budget.raft.peer_stream;
        stream.saturating_sub(contexts).max(WAITING_BYTES_MIN)
    }
}
