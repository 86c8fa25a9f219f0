//! The stream `msgapp`: appended entries, most of them in a form that leaves out what the other side knows (PP-15,
//! PP-16).
//!
//! ```text
//!   00                                                     the link lives
//!   01 | count | count x (length | Entry) | commit         an append that goes on where the last one ended
//!   02 | length | Message                                  an append with all that belongs to it
//! ```
//!
//! Numbers have eight bytes, in big endian. Both sides remember the term and the last index of the stream. The short
//! form is for entries of that term behind that index, so the first frame of a connection is never short.

use super::frame::{self, Frame, FrameError, NUMBER_BYTES};
use bytes::{Buf, BufMut, BytesMut};
use rusd_messages::MemberId;
use rusd_proto::raftpb::{Entry, Message, MessageType};

const HEARTBEAT: u8 = 0;
const SHORT: u8 = 1;
const WHOLE: u8 = 2;

/// Entries of one append: more than fit the largest message that a member sends, each with a single byte.
const ENTRIES_MAX: usize = 1 << 18;
/// What an entry takes beside its data: its length, and four fields with a key and a varint each.
const ENTRY_HEAD_BYTES_MAX: usize = NUMBER_BYTES + 4 * 11;

/// Where the stream stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    term: u64,
    index: u64,
}

impl Position {
    fn after(message: &Message) -> Self {
        Self {
            term: message.term,
            index: message
                .entries
                .last()
                .map_or(message.index, |entry| entry.index),
        }
    }

    /// Whether the message says nothing that the other side does not know.
    fn is_before(self, message: &Message) -> bool {
        self.index == message.index && self.term == message.log_term && self.term == message.term
    }
}

/// The sending side.
#[derive(Clone, Copy, Debug, Default)]
pub struct Encoder {
    position: Position,
}

impl Encoder {
    /// Appends the sign that the link lives.
    pub fn heartbeat(&mut self, out: &mut BytesMut) {
        out.put_u8(HEARTBEAT);
    }

    /// Appends a message of entries.
    pub fn message(&mut self, message: &Message, out: &mut BytesMut) {
        if self.position.is_before(message) {
            // A buffer that grew with each entry would move the earlier ones.
            let sizes = message
                .entries
                .iter()
                .map(|it| ENTRY_HEAD_BYTES_MAX + it.data.len());
            out.reserve(1 + 2 * NUMBER_BYTES + sizes.sum::<usize>());
            out.put_u8(SHORT);
            out.put_u64(message.entries.len() as u64);
            for entry in &message.entries {
                frame::put(entry, out);
            }
            out.put_u64(message.commit);
        } else {
            out.put_u8(WHOLE);
            frame::put(message, out);
        }
        self.position = Position::after(message);
    }
}

/// The receiving side.
#[derive(Debug)]
pub struct Decoder {
    position: Position,
    from: MemberId,
    to: MemberId,
    bytes_max: usize,
    /// A short append of which a part has arrived.
    partial: Option<Partial>,
}

#[derive(Debug)]
struct Partial {
    missing: usize,
    entries: Vec<Entry>,
    bytes: usize,
}

impl Decoder {
    /// A stream from one member to another, that takes appends up to `bytes_max`.
    pub fn new(from: MemberId, to: MemberId, bytes_max: usize) -> Self {
        Self {
            position: Position::default(),
            from,
            to,
            bytes_max,
            partial: None,
        }
    }

    /// The next frame; None if it has not arrived whole.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
        if let Some(partial) = self.partial.take() {
            return self.short(partial, buffer);
        }
        match buffer.first() {
            None => Ok(None),
            Some(&HEARTBEAT) => {
                buffer.advance(1);
                Ok(Some(Frame::Heartbeat))
            }
            Some(&WHOLE) => self.whole(buffer),
            Some(&SHORT) => {
                let Some(count) = frame::peek_number(buffer, 1) else {
                    return Ok(None);
                };
                let missing = frame::bounded(count, ENTRIES_MAX, "entries")?;
                buffer.advance(1 + NUMBER_BYTES);
                let partial = Partial {
                    missing,
                    entries: Vec::new(),
                    bytes: 0,
                };
                self.short(partial, buffer)
            }
            Some(&kind) => Err(FrameError::UnknownKind(kind)),
        }
    }

    fn whole(&mut self, buffer: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
        let Some(length) = frame::peek_number(buffer, 1) else {
            return Ok(None);
        };
        let length = frame::bounded(length, self.bytes_max, "bytes of an append")?;
        let message: Option<Message> = frame::take(buffer, 1 + NUMBER_BYTES, length, "append")?;
        Ok(message.map(|message| {
            self.position = Position::after(&message);
            Frame::Message(Box::new(message))
        }))
    }

    fn short(
        &mut self,
        mut partial: Partial,
        buffer: &mut BytesMut,
    ) -> Result<Option<Frame>, FrameError> {
        while partial.missing > 0 {
            let Some(length) = frame::peek_number(buffer, 0) else {
                break;
            };
            let room = self.bytes_max - partial.bytes;
            let length = frame::bounded(length, room, "bytes of entries")?;
            let Some(entry) = frame::take(buffer, NUMBER_BYTES, length, "entry")? else {
                break;
            };
            partial.entries.push(entry);
            partial.bytes += length;
            partial.missing -= 1;
        }
        match frame::peek_number(buffer, 0) {
            Some(commit) if partial.missing == 0 => {
                buffer.advance(NUMBER_BYTES);
                let message = self.completed(partial.entries, commit);
                Ok(Some(Frame::Message(Box::new(message))))
            }
            _ => {
                self.partial = Some(partial);
                Ok(None)
            }
        }
    }

    /// The message that a short append stands for.
    fn completed(&mut self, entries: Vec<Entry>, commit: u64) -> Message {
        let Position { term, index } = self.position;
        self.position.index = index.saturating_add(entries.len() as u64);
        Message {
            r#type: MessageType::MsgApp as i32,
            from: self.from.0,
            to: self.to.0,
            term,
            log_term: term,
            index,
            entries,
            commit,
            ..Message::default()
        }
    }
}
