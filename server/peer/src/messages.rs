//! The stream `message`: anything but appended entries, each with its length before it (PP-14).

use super::frame::{self, Frame, FrameError, NUMBER_BYTES};
use bytes::BytesMut;
use rusd_proto::raftpb::{Message, MessageType};

/// Appends a message.
pub fn encode(message: &Message, out: &mut BytesMut) {
    frame::put(message, out);
}

/// Appends the sign that the link lives: a heartbeat between nobody and nobody.
pub(crate) fn encode_heartbeat(out: &mut BytesMut) {
    let heartbeat = Message {
        r#type: MessageType::MsgHeartbeat as i32,
        ..Message::default()
    };
    frame::put(&heartbeat, out);
}

/// The next frame; None if it has not arrived whole. `bytes_max` is the largest message that is taken.
pub fn decode(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Frame>, FrameError> {
    let Some(length) = frame::peek_number(buffer, 0) else {
        return Ok(None);
    };
    let length = frame::bounded(length, bytes_max, "bytes of a message")?;
    let message: Option<Message> = frame::take(buffer, NUMBER_BYTES, length, "message")?;
    Ok(message.map(|message| match is_heartbeat(&message) {
        true => Frame::Heartbeat,
        false => Frame::Message(Box::new(message)),
    }))
}

fn is_heartbeat(message: &Message) -> bool {
    message.r#type == MessageType::MsgHeartbeat as i32 && message.from == 0 && message.to == 0
}
