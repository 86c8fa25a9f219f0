//! The log's format. Numbers are little-endian.
//!
//! ```text
//! frame   header crc32c:4 | payload crc32c:4 | salt:8 | position:8 | payload bytes:4 | flags:4 | payload | zeros
//! group   the payloads from a frame flagged FIRST to one flagged LAST: records
//! record  bytes:4 | bytes
//! ```
//!
//! A frame of an earlier lap, or one written to the wrong place, has the wrong position.

use super::{Position, Region};
use crate::block::{Buffer, PAGE_BYTES};
use crc32c::crc32c;
use std::io;
use std::ops::Range;

pub(super) const HEADER_BYTES: usize = 32;
pub(super) const LENGTH_BYTES: usize = 4;
/// Bounds how far behind a bad frame its successor must be looked for.
pub(super) const FRAME_PAGES_MAX: u64 = 256;
const PAYLOAD_BYTES_MAX: usize = FRAME_PAGES_MAX as usize * PAGE_BYTES - HEADER_BYTES;

const FIRST: u32 = 1;
const LAST: u32 = 2;

impl Region {
    pub(super) fn check(self, device_pages: u64, start: Position) -> io::Result<()> {
        let fits = self
            .first_page
            .checked_add(self.pages)
            .is_some_and(|end| end <= device_pages);
        if fits && self.pages > 0 && start.0 < u64::MAX / 2 {
            return Ok(());
        }
        let Self {
            first_page, pages, ..
        } = self;
        let text = format!(
            "no log of {pages} pages at page {first_page}, {start:?}, on a device of {device_pages}"
        );
        Err(io::Error::new(io::ErrorKind::InvalidData, text))
    }

    pub(super) fn page_of(self, position: Position) -> u64 {
        self.first_page + position.0 % self.pages
    }

    /// The most pages that a frame can have there: it does not wrap.
    pub(super) fn room_at(self, position: Position) -> usize {
        FRAME_PAGES_MAX.min(self.pages - position.0 % self.pages) as usize
    }

    /// The frames of a group: where each lies, and which bytes it carries.
    pub(super) fn frames(
        self,
        mut at: Position,
        bytes: usize,
    ) -> impl Iterator<Item = (Position, Range<usize>)> {
        let mut done = 0;
        std::iter::from_fn(move || {
            let part = (bytes - done).min(self.room_at(at) * PAGE_BYTES - HEADER_BYTES);
            let frame = (at, done..done + part);
            at.0 += pages_for(part) as u64;
            done += part;
            (part > 0).then_some(frame)
        })
    }

    /// The position behind a group.
    pub(super) fn end_of(self, start: Position, bytes: usize) -> Position {
        self.frames(start, bytes)
            .last()
            .map_or(start, |(at, part)| {
                Position(at.0 + pages_for(part.len()) as u64)
            })
    }
}

fn pages_for(payload_bytes: usize) -> usize {
    (HEADER_BYTES + payload_bytes).div_ceil(PAGE_BYTES)
}

/// The most pages that a group takes, wherever it begins: wrapping costs one more header.
pub(super) fn group_pages_max(bytes: usize) -> u64 {
    pages_for(bytes + bytes.div_ceil(PAYLOAD_BYTES_MAX) * HEADER_BYTES) as u64
}

/// The frame that carries `part` of `group`.
pub(super) fn encode(salt: u64, position: Position, group: &[u8], part: Range<usize>) -> Buffer {
    let flags =
        if part.start == 0 { FIRST } else { 0 } | if part.end == group.len() { LAST } else { 0 };
    let payload = &group[part];
    let mut frame = Buffer::zeroed(pages_for(payload.len()));
    frame[4..8].copy_from_slice(&crc32c(payload).to_le_bytes());
    frame[8..16].copy_from_slice(&salt.to_le_bytes());
    frame[16..24].copy_from_slice(&position.0.to_le_bytes());
    frame[24..28].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    frame[28..32].copy_from_slice(&flags.to_le_bytes());
    let checksum = crc32c(&frame[4..HEADER_BYTES]);
    frame[..4].copy_from_slice(&checksum.to_le_bytes());
    frame[HEADER_BYTES..][..payload.len()].copy_from_slice(payload);
    frame
}

pub(super) struct Header {
    pub(super) position: Position,
    pub(super) is_first: bool,
    pub(super) is_last: bool,
    payload_bytes: usize,
    payload_checksum: u32,
}

impl Header {
    /// `None` unless `page` begins with an intact header of the log with that salt.
    pub(super) fn decode(page: &[u8], salt: u64) -> Option<Self> {
        let header = page.get(..HEADER_BYTES)?;
        let short = |at: usize| header[at..].first_chunk().copied().map(u32::from_le_bytes);
        let long = |at: usize| header[at..].first_chunk().copied().map(u64::from_le_bytes);
        if long(8)? != salt
            || short(0)? != crc32c(&header[4..])
            || short(24)? as usize > PAYLOAD_BYTES_MAX
        {
            return None;
        }
        Some(Self {
            position: Position(long(16)?),
            is_first: short(28)? & FIRST != 0,
            is_last: short(28)? & LAST != 0,
            payload_bytes: short(24)? as usize,
            payload_checksum: short(4)?,
        })
    }

    pub(super) fn pages(&self) -> usize {
        pages_for(self.payload_bytes)
    }

    /// The payload of the frame at the beginning of `pages`, if it is intact.
    pub(super) fn payload<'a>(&self, pages: &'a [u8]) -> Option<&'a [u8]> {
        let payload = pages.get(HEADER_BYTES..HEADER_BYTES + self.payload_bytes)?;
        (crc32c(payload) == self.payload_checksum).then_some(payload)
    }
}

/// The first of `records`.
pub(super) fn first_record(records: &[u8]) -> Option<&[u8]> {
    let (length, rest) = records.split_first_chunk::<LENGTH_BYTES>()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}
