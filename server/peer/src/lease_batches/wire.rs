//! The records of a lease link. Each has one byte for its kind, a tag and two numbers, of 8 big-endian bytes each.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::stream::{self, Stream};
use http_body::Body;
use http_body_util::BodyExt;
use rusd_messages::{LeaseId, Term};
use std::time::Duration;

const RECORD_BYTES: usize = 25;

pub(super) type Record = [u8; RECORD_BYTES];

/// From the follower. It promises to use the result only in the term that it names, unless that is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Query {
    Ping,
    Renew(LeaseId, Term),
    TimeToLive(LeaseId, Term),
}

/// From the leader, with the tag of its query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The member could not answer as the leader.
    Retry,
    NotFound,
    Found {
        ttl: i64,
        granted_ttl: i64,
    },
}

impl Query {
    pub(super) fn encode(self, tag: u64) -> Record {
        match self {
            Self::Ping => record(0, tag, [0, 0]),
            Self::Renew(lease, term) => record(1, tag, [lease.0, term.0.cast_signed()]),
            Self::TimeToLive(lease, term) => record(2, tag, [lease.0, term.0.cast_signed()]),
        }
    }

    pub(super) fn decode(kind: u8, numbers: [i64; 2]) -> Option<Self> {
        let term = Term(u64::try_from(numbers[1]).ok()?);
        match (kind, numbers) {
            (0, [0, 0]) => Some(Self::Ping),
            (1, [lease, _]) => Some(Self::Renew(LeaseId(lease), term)),
            (2, [lease, _]) => Some(Self::TimeToLive(LeaseId(lease), term)),
            _ => None,
        }
    }
}

impl Outcome {
    pub(super) fn encode(self, tag: u64) -> Record {
        match self {
            Self::Retry => record(0, tag, [0, 0]),
            Self::NotFound => record(1, tag, [0, 0]),
            Self::Found { ttl, granted_ttl } => record(2, tag, [ttl, granted_ttl]),
        }
    }

    pub(super) fn decode(kind: u8, numbers: [i64; 2]) -> Option<Self> {
        match (kind, numbers) {
            (0, [0, 0]) => Some(Self::Retry),
            (1, [0, 0]) => Some(Self::NotFound),
            (2, [ttl, granted_ttl]) => Some(Self::Found { ttl, granted_ttl }),
            _ => None,
        }
    }
}

fn record(kind: u8, tag: u64, [first, second]: [i64; 2]) -> Record {
    let mut record = [0; RECORD_BYTES];
    let mut rest = &mut record[..];
    rest.put_u8(kind);
    rest.put_u64(tag);
    rest.put_i64(first);
    rest.put_i64(second);
    record
}

/// The tags and contents of a body's records. It ends at an invalid record, an error or a silence.
pub(super) fn read<T>(
    body: impl Body<Data = Bytes> + Unpin,
    silence_max: Duration,
    decode: fn(u8, [i64; 2]) -> Option<T>,
) -> impl Stream<Item = (u64, T)> {
    stream::unfold(
        (body, BytesMut::new()),
        move |(mut body, mut unread)| async move {
            while unread.len() < RECORD_BYTES {
                let frame = tokio::time::timeout(silence_max, body.frame()).await;
                unread.extend_from_slice(frame.ok()??.ok()?.data_ref()?);
            }
            let (kind, tag) = (unread.get_u8(), unread.get_u64());
            let content = decode(kind, [unread.get_i64(), unread.get_i64()])?;
            Some(((tag, content), (body, unread)))
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use http_body::Frame;
    use http_body_util::StreamBody;

    /// The body stays open and silent after these bytes.
    async fn all<T>(
        bytes: &[u8],
        chunk: usize,
        decode: fn(u8, [i64; 2]) -> Option<T>,
    ) -> Vec<(u64, T)> {
        let frames = bytes
            .chunks(chunk)
            .map(|it| Ok::<_, ()>(Frame::data(Bytes::copy_from_slice(it))));
        let body = StreamBody::new(stream::iter(frames).chain(stream::pending()));
        read(body, Duration::from_secs(1), decode).collect().await
    }

    #[test]
    fn a_record_has_the_documented_layout() {
        let expected = [
            &[1][..],
            &[0, 0, 0, 0, 0, 0, 1, 2],
            &[255; 8],
            &[0, 0, 0, 0, 0, 0, 0, 7],
        ]
        .concat();
        assert_eq!(Query::Renew(LeaseId(-1), Term(7)).encode(258)[..], expected);
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_read_from_chunks_of_any_size() {
        let queries = [
            (0, Query::Ping),
            (1, Query::Renew(LeaseId(i64::MIN), Term(0))),
            (u64::MAX, Query::TimeToLive(LeaseId(7), Term(1 << 62))),
        ];
        let outcomes = [
            (3, Outcome::Retry),
            (2, Outcome::NotFound),
            (
                1,
                Outcome::Found {
                    ttl: 0,
                    granted_ttl: i64::MAX,
                },
            ),
        ];
        for chunk in 1..=3 * RECORD_BYTES {
            let bytes = queries.map(|(tag, it)| it.encode(tag)).concat();
            assert_eq!(all(&bytes, chunk, Query::decode).await, queries);
            let bytes = outcomes.map(|(tag, it)| it.encode(tag)).concat();
            assert_eq!(all(&bytes, chunk, Outcome::decode).await, outcomes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_read_from_or_after_an_invalid_or_partial_record() {
        let good = record(1, 1, [0, 0]);
        let unknown = (3..=u8::MAX).map(|kind| record(kind, 2, [0, 0]));
        let invalid = unknown.chain([record(0, 2, [1, 0]), record(1, 2, [0, -1])]);
        let partial = (0..RECORD_BYTES).map(|length| [&good, &good[..length]].concat());
        for bytes in invalid.map(|bad| [good, bad, good].concat()).chain(partial) {
            assert_eq!(all(&bytes, 7, Query::decode).await.len(), 1);
            assert_eq!(all(&bytes, 7, Outcome::decode).await.len(), 1);
        }
    }
}
