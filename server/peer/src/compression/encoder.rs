//! The sending side of a compressed stream.

use super::{COMPLETE, ENTRY_BYTES_MAX, MESSAGE_BYTES_MAX, PACKED, Packed, Prefixes, Window};
use crate::frame;
use bytes::{BufMut, BytesMut};
use rusd_proto::raftpb::{Entry, EntryType, Message};
use std::io::{self, Write};
use zstd::stream::raw::CParameter;
use zstd::stream::write::Encoder;

/// The fastest of the ordinary levels.
const LEVEL: i32 = 1;

/// Writes the preambles of one connection.
pub(crate) struct Compressor {
    prefixes: Prefixes,
    window: Window,
    /// Made for the first entry. Half of the streams never carry one.
    context: Option<Encoder<'static, Vec<u8>>>,
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Compressor").field(&self.window).finish()
    }
}

impl Compressor {
    pub(super) fn new(prefixes: Prefixes, window: Window) -> Self {
        Self {
            prefixes,
            window,
            context: None,
        }
    }

    /// Writes the preamble of a frame that has no entries to compress.
    pub(crate) fn skip(&self, out: &mut BytesMut) {
        out.put_u8(COMPLETE);
    }

    /// Moves the data of the chosen entries from a message into its preamble, and returns their bytes. After an error,
    /// the connection must end.
    pub(crate) fn pack(&mut self, message: &mut Message, out: &mut BytesMut) -> io::Result<usize> {
        let (mut packed, mut bytes) = (Packed::default(), 0);
        for (position, entry) in (0..).zip(&mut message.entries) {
            if bytes + entry.data.len() > MESSAGE_BYTES_MAX || !self.is_chosen(entry) {
                continue;
            }
            let data = std::mem::take(&mut entry.data);
            self.context()?.write_all(&data)?;
            bytes += data.len();
            packed.positions.push(position);
            packed.lengths.push(data.len() as u32);
            packed.crc = crc32c::crc32c_append(packed.crc, &data);
        }
        if packed.positions.is_empty() {
            self.skip(out);
            return Ok(0);
        }
        let context = self.context()?;
        context.flush()?;
        packed.zstd = std::mem::take(context.get_mut()).into();
        out.put_u8(PACKED);
        frame::put(&packed, out);
        Ok(bytes)
    }

    fn is_chosen(&self, entry: &Entry) -> bool {
        entry.r#type == EntryType::EntryNormal as i32
            && entry.data.len() <= ENTRY_BYTES_MAX
            && rusd_proto::prefixes::cover(&self.prefixes.0, &entry.data)
    }

    fn context(&mut self) -> io::Result<&mut Encoder<'static, Vec<u8>>> {
        match &mut self.context {
            Some(context) => Ok(context),
            empty => {
                let mut context = Encoder::new(Vec::new(), LEVEL)?;
                context.window_log(self.window.0)?;
                context.set_parameter(CParameter::HashLog(self.window.hash_log()))?;
                Ok(empty.insert(context))
            }
        }
    }
}
