//! Several Raft messages in the body of one request (PP-21). A request's headers are ten times the size of a heartbeat.

use bytes::Bytes;
use http::HeaderName;
use prost::Message as _;
use rusd_messages::raft::Step;
use rusd_proto::raftpb::Message;
use tokio::sync::OwnedSemaphorePermit;

pub(super) const PATH: &str = "/rusd/raft";
/// In the response to a message: the member serves [`PATH`].
pub(super) const OFFER: HeaderName = HeaderName::from_static("x-rusd-batches");
const MESSAGES_MAX: usize = 64;
/// No message is added to a body of this size.
const FULL_BYTES: usize = 64 << 10;

/// Takes only the messages that it encodes.
pub(super) fn encode(messages: impl Iterator<Item = Message>) -> Bytes {
    let mut body = Vec::new();
    for message in messages.take(MESSAGES_MAX) {
        body.extend(message.encode_length_delimited_to_vec());
        if body.len() >= FULL_BYTES {
            break;
        }
    }
    body.into()
}

/// None if the body is malformed, or has too many messages.
pub(super) fn decode(mut body: Bytes) -> Option<Vec<Message>> {
    let mut messages = Vec::new();
    while !body.is_empty() && messages.len() < MESSAGES_MAX {
        messages.push(Message::decode_length_delimited(&mut body).ok()?);
    }
    body.is_empty().then_some(messages)
}

/// Gives each message its part of the memory that `room` has reserved for the body. Raft keeps the part of an append
/// while it is backlogged, and frees the others at once.
pub(super) fn steps(
    messages: Vec<Message>,
    mut room: OwnedSemaphorePermit,
) -> impl Iterator<Item = Step> {
    messages.into_iter().map(move |message| Step {
        room: room.split(message.encoded_len().min(room.num_permits())),
        message,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_keeps_its_memory_when_the_rest_of_its_batch_is_dropped() {
        let message = |bytes| Message {
            context: vec![0; bytes].into(),
            ..Message::default()
        };
        let pool = std::sync::Arc::new(tokio::sync::Semaphore::new(2_000));
        let Ok(room) = pool.clone().try_acquire_many_owned(2_000) else {
            panic!("the pool is unused");
        };
        let first = steps(vec![message(1_000), message(1)], room).next();
        assert_eq!(
            pool.available_permits(),
            2_000 - message(1_000).encoded_len()
        );
        drop(first);
        assert_eq!(pool.available_permits(), 2_000);
    }

    #[test]
    fn a_batch_is_bounded_and_loses_no_message() {
        for (bytes, count) in [(1, MESSAGES_MAX), (FULL_BYTES / 2, 2)] {
            let message = |index| Message {
                index,
                context: vec![0; bytes].into(),
                ..Message::default()
            };
            let mut queue = (0..100).map(message);
            let body = encode(&mut queue);
            assert_eq!(queue.next(), Some(message(count as u64)));
            assert_eq!(decode(body.slice(..body.len() - 1)), None);
            assert_eq!(decode(body), Some((0..count as u64).map(message).collect()));
        }
        assert_eq!(decode(vec![0; MESSAGES_MAX + 1].into()), None);
    }
}
