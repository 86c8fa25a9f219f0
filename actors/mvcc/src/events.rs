//! From changes of the store to events of a watch, each encoded once however many watch it.

use bytes::Bytes;
use rusd_messages::watch;
use rusd_state::kv::events::encode;
use rusd_storage::{At, Change, ChangeKind, ReadAt};

pub use rusd_state::kv::events::previous;

/// The event of a change; `previous` is the marshalled record it replaced, if that is wanted and known.
pub fn event(change: &Change, previous: Option<Bytes>) -> watch::Event {
    watch::Event {
        key: change.key.clone(),
        deleted: change.kind == ChangeKind::Delete,
        encoded: encode(change, None),
        encoded_with_previous: previous.map(|previous| encode(change, Some(previous))),
    }
}

/// About how much memory the event of a change will hold. It reads no record.
pub(crate) fn expected_bytes(reader: &impl ReadAt, change: &Change, with_previous: bool) -> usize {
    let before = At::from(change.revision.main.previous());
    let previous = change.previous.filter(|_| with_previous);
    let previous = previous.and_then(|_| reader.get(&change.key, before).ok()?);
    let previous_bytes =
        previous.map_or(0, |meta| change.record.len() + meta.record_bytes as usize);
    watch::Event::OVERHEAD_BYTES + change.record.len() + previous_bytes
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use prost::Message;
    use rusd_proto::{ids::Revision, mvccpb};
    use rusd_storage::RecordRevision;

    #[test]
    fn w_10_the_previous_record_is_spliced_into_the_event() {
        let record = mvccpb::KeyValue {
            key: Bytes::from_static(b"k"),
            mod_revision: 7,
            ..mvccpb::KeyValue::default()
        };
        let change = Change {
            key: record.key.clone(),
            kind: ChangeKind::Delete,
            record: Bytes::from(record.encode_to_vec()),
            revision: RecordRevision {
                main: Revision(7),
                sub: 0,
            },
            previous: Some(RecordRevision {
                main: Revision(5),
                sub: 0,
            }),
        };
        let previous = mvccpb::KeyValue {
            mod_revision: 5,
            value: Bytes::from_static(b"old"),
            ..record.clone()
        };
        let event = event(&change, Some(Bytes::from(previous.encode_to_vec())));
        assert!(event.deleted);
        let plain = mvccpb::Event::decode(event.encoded).unwrap();
        assert!(plain.prev_kv.is_empty());
        assert_eq!(mvccpb::KeyValue::decode(plain.kv).unwrap(), record);
        let full = mvccpb::Event::decode(event.encoded_with_previous.unwrap()).unwrap();
        assert_eq!(full.r#type, mvccpb::event::EventType::Delete as i32);
        assert_eq!(mvccpb::KeyValue::decode(full.prev_kv).unwrap(), previous);
    }
}
