//! Turns the responses of a watch stream into chunks of its body. Small responses share a chunk.

use crate::wire;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use rusd_messages::watch::pieces::{self, Pieces, event_len};
use rusd_messages::watch::{Content, Response};
use rusd_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use std::collections::VecDeque;

const CHUNK_BYTES: usize = 32 << 10;
/// A larger event is not copied: all streams send the same buffer.
const COPIED_BYTES_MAX: usize = 8 << 10;
const EVENTS_FIELD: u32 = 11;

/// The rest of a large response.
#[derive(Default)]
pub struct Output {
    /// An event whose tag and length have been sent.
    shared: Option<Bytes>,
    /// The remaining events of the current message.
    events: std::vec::IntoIter<Bytes>,
    messages: Option<Pieces>,
}

/// Writes a message up to its events, which are its last field.
fn put_head(chunk: &mut Vec<u8>, head: &WatchResponse, events: &[Bytes]) {
    let length = head.encoded_len() + events.iter().map(|it| event_len(it.len())).sum::<usize>();
    chunk.reserve(wire::PREFIX_BYTES + length.min(COPIED_BYTES_MAX));
    wire::put_prefix(chunk, length);
    head.encode_raw(chunk);
}

fn put_event_tag(chunk: &mut Vec<u8>, event: &[u8]) {
    encode_key(EVENTS_FIELD, WireType::LengthDelimited, chunk);
    encode_varint(event.len() as u64, chunk);
}

impl Output {
    /// The next chunk. None if all responses are sent.
    pub fn chunk(
        &mut self,
        responses: &mut VecDeque<Response>,
        header: ResponseHeader,
        fragment_bytes: usize,
    ) -> Option<Bytes> {
        if self.shared.is_some() {
            return self.shared.take();
        }
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES && self.shared.is_none() {
            if let Some(event) = self.events.next() {
                put_event_tag(&mut chunk, &event);
                match event.len() > COPIED_BYTES_MAX {
                    true => self.shared = Some(event),
                    false => chunk.extend_from_slice(&event),
                }
            } else if let Some(mut message) = self.messages.as_mut().and_then(Iterator::next) {
                self.events = std::mem::take(&mut message.events).into_iter();
                put_head(&mut chunk, &message, self.events.as_slice());
            } else if let Some(response) = responses.pop_front() {
                self.begin(&mut chunk, response, header, fragment_bytes);
            } else {
                *self = Self::default();
                break;
            }
        }
        (!chunk.is_empty()).then(|| chunk.into())
    }

    fn begin(
        &mut self,
        chunk: &mut Vec<u8>,
        response: Response,
        header: ResponseHeader,
        fragment_bytes: usize,
    ) {
        match &response.content {
            // This leaves the reference counts of the events alone, which all threads share.
            Content::Events { events, .. } if events.bytes() <= COPIED_BYTES_MAX => {
                let header = Some(ResponseHeader {
                    revision: response.revision,
                    ..header
                });
                let head = WatchResponse {
                    header,
                    watch_id: response.watch_id,
                    ..Default::default()
                };
                put_head(chunk, &head, events.as_slice());
                for event in events.as_slice() {
                    put_event_tag(chunk, event);
                    chunk.extend_from_slice(event);
                }
            }
            _ => {
                let (message, may_split) = response.into_message(header);
                self.messages = Some(pieces::split(
                    message,
                    if may_split {
                        fragment_bytes
                    } else {
                        usize::MAX
                    },
                ));
            }
        }
    }
}
