//! The JSON of a watch response that comes in parts. Each part has at least one event, and the first has the header.

use super::errors::internal;
use super::json;
use super::replies::LINE_START;
use bytes::Bytes;
use prost::Message;
use prost_reflect::Kind;
use rusd_api::Rpc;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::WatchResponse;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// It replaces the comma after the last event.
const END: &[u8] = b"]}}";

/// The length of a line in parts, without its line end. It is set when the first part is made.
#[derive(Clone, Default)]
pub(super) struct LineLength(Arc<AtomicU64>);

impl LineLength {
    pub(super) fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Appends the first part. Returns by how much the line is longer than the [`text_bytes`] of all its events.
pub(super) fn write_first(part: Bytes, text: &mut Vec<u8>) -> Result<u64, EtcdError> {
    let mut head = WatchResponse::decode(part).map_err(internal)?;
    let (events, start) = (std::mem::take(&mut head.events), text.len());
    text.extend_from_slice(LINE_START);
    let of = json::method(Rpc::Watch)?.output();
    json::write(of, head.encode_to_vec().into(), text)?;
    let _closing_brace = text.pop();
    text.extend_from_slice(br#","events":["#);
    let other_bytes = text.len() - start + END.len() - 1;
    write_events(&events, text).map(|()| other_bytes as u64)
}

/// Appends a part after the first.
pub(super) fn write_next(part: Bytes, is_last: bool, text: &mut Vec<u8>) -> Result<(), EtcdError> {
    write_events(&WatchResponse::decode(part).map_err(internal)?.events, text)?;
    if is_last {
        let _comma = text.pop();
        text.extend_from_slice(END);
        text.push(b'\n');
    }
    Ok(())
}

/// What these events add to a line.
pub(super) fn text_bytes(events: &[Bytes]) -> u64 {
    let mut text = Vec::new();
    let _fails_again_when_sent = write_events(events, &mut text);
    text.len() as u64
}

/// Appends each event with a comma.
fn write_events(events: &[Bytes], text: &mut Vec<u8>) -> Result<(), EtcdError> {
    let field = json::method(Rpc::Watch)?
        .output()
        .get_field_by_name("events");
    let Some(Kind::Message(of)) = field.map(|it| it.kind()) else {
        return Err(internal("a watch response has no field for events"));
    };
    for event in events {
        json::write(of.clone(), event.clone(), text)?;
        text.push(b',');
    }
    Ok(())
}
