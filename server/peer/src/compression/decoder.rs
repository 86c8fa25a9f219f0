//! The receiving side of a compressed stream.

use super::{COMPLETE, ENTRY_BYTES_MAX, MESSAGE_BYTES_MAX, PACKED, Packed, Window, damaged};
use crate::frame::{self, Frame, FrameError, NUMBER_BYTES};
use bytes::{Buf, Bytes, BytesMut};
use zstd::stream::raw::{DParameter, Decoder, Operation};

/// An entry has at least two bytes. Its position, its length and zstd's framing add at most twice as many.
const PACKED_BYTES_MAX: usize = 3 * MESSAGE_BYTES_MAX;

/// How far a preamble has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// More bytes must arrive.
    Incomplete,
    /// The reader yields, and then continues.
    Pause,
    /// The frame comes next.
    Done,
}

/// Reads the preambles of one connection.
pub(crate) struct Decompressor {
    window: Window,
    /// Made for the first entry.
    context: Option<Decoder<'static>>,
    /// The current preamble, without the input that is decompressed. None between two frames.
    packed: Option<Packed>,
    /// Its output so far, and the CRC of that.
    data: Vec<Bytes>,
    crc: u32,
    /// The output since the last pause.
    unpaused_bytes: usize,
}

impl std::fmt::Debug for Decompressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Decompressor").field(&self.window).finish()
    }
}

impl Decompressor {
    pub(crate) fn new(window: Window) -> Self {
        Self {
            window,
            context: None,
            packed: None,
            data: Vec::new(),
            crc: 0,
            unpaused_bytes: 0,
        }
    }

    /// Reads and decompresses the next preamble. It stays done until [`restore`](Self::restore).
    pub(crate) fn advance(&mut self, buffer: &mut BytesMut) -> Result<Progress, FrameError> {
        if self.packed.is_none() {
            self.packed = take_preamble(buffer)?;
        }
        let Some(packed) = &mut self.packed else {
            return Ok(Progress::Incomplete);
        };
        while let Some(length) = packed.lengths.get(self.data.len()) {
            let length = *length as usize;
            if self.unpaused_bytes + length > ENTRY_BYTES_MAX {
                self.unpaused_bytes = 0;
                return Ok(Progress::Pause);
            }
            self.unpaused_bytes += length;
            let context = match &mut self.context {
                Some(context) => context,
                empty => empty.insert(context(self.window)?),
            };
            let data = decompress(context, &mut packed.zstd, length)?;
            self.crc = crc32c::crc32c_append(self.crc, &data);
            self.data.push(data);
        }
        match packed.zstd.is_empty() && packed.crc == self.crc {
            true => Ok(Progress::Done),
            false => Err(damaged("their checksum or length is wrong")),
        }
    }

    /// Returns the data to the entries of the frame after the preamble. The result is the bytes of that data.
    pub(crate) fn restore(&mut self, frame: &mut Frame) -> Result<usize, FrameError> {
        let entries = match frame {
            Frame::Message(message) => &mut message.entries[..],
            Frame::Heartbeat => &mut [],
        };
        let positions = self.packed.take().unwrap_or_default().positions;
        let mut bytes = 0;
        self.crc = 0;
        for (position, data) in positions.into_iter().zip(std::mem::take(&mut self.data)) {
            let entry = entries.get_mut(position as usize);
            let entry = entry.filter(|entry| entry.data.is_empty());
            let entry = entry.ok_or_else(|| damaged(format!("entry {position} lacks no data")))?;
            bytes += data.len();
            entry.data = data;
        }
        Ok(bytes)
    }
}

/// None if the preamble has not arrived whole. All lengths are checked before anything is decompressed.
fn take_preamble(buffer: &mut BytesMut) -> Result<Option<Packed>, FrameError> {
    let length = match (buffer.first(), frame::peek_number(buffer, 1)) {
        (None, _) | (Some(&PACKED), None) => return Ok(None),
        (Some(&PACKED), Some(length)) => length,
        (Some(&COMPLETE), _) => {
            buffer.advance(1);
            return Ok(Some(Packed::default()));
        }
        (Some(&kind), _) => return Err(FrameError::UnknownKind(kind)),
    };
    let length = frame::bounded(length, PACKED_BYTES_MAX, "compressed bytes")?;
    let taken: Option<Packed> = frame::take(buffer, 1 + NUMBER_BYTES, length, "preamble")?;
    let Some(packed) = taken else {
        return Ok(None);
    };
    if packed.positions.len() != packed.lengths.len() || packed.lengths.contains(&0) {
        return Err(damaged("an entry has no length"));
    }
    let lengths = packed.lengths.iter().map(|length| u64::from(*length));
    let longest = lengths.clone().max().unwrap_or(0);
    frame::bounded(longest, ENTRY_BYTES_MAX, "bytes of a compressed entry")?;
    frame::bounded(lengths.sum(), MESSAGE_BYTES_MAX, "decompressed bytes")?;
    Ok(Some(packed))
}

fn context(window: Window) -> Result<Decoder<'static>, FrameError> {
    let bounded = Decoder::new().and_then(|mut context| {
        context.set_parameter(DParameter::WindowLogMax(window.0))?;
        Ok(context)
    });
    bounded.map_err(|error| damaged(error.to_string()))
}

/// The next `length` bytes of the stream, in memory of their own.
fn decompress(
    context: &mut Decoder<'_>,
    input: &mut Bytes,
    length: usize,
) -> Result<Bytes, FrameError> {
    let (mut data, mut filled) = (vec![0; length], 0);
    while filled < length {
        let status = context.run_on_buffers(input, &mut data[filled..]);
        let status = status.map_err(|error| damaged(error.to_string()))?;
        if status.bytes_read + status.bytes_written == 0 {
            return Err(damaged("they are shorter than announced"));
        }
        input.advance(status.bytes_read);
        filled += status.bytes_written;
    }
    Ok(data.into())
}
