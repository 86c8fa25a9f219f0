//! Large replies, encoded as they are sent.
//!
//! tonic encodes a whole message into one buffer before it sends the first byte. For a reply of many megabytes that
//! occupies a thread, which other calls wait for, and doubles the memory. Here such a reply, once the request is
//! answered, travels past tonic in the extensions of the response, and becomes a body that encodes one piece at a time:
//!
//! ```text
//!   0  length   header   kvs ...  kvs ...  kvs ...   more count    trailers
//!   \----- first piece -----/     \ pieces /         \ last /
//! ```
//!
//! What makes a reply large are its records, which are marshalled already. So a message is taken apart into [`Part`]s:
//! what is encoded at once because it is little, and lists of records.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use rusd_proto::EtcdError;
use rusd_proto::error::REPLY_BYTES_MAX;
use rusd_proto::etcdserverpb::response_op::Response as Operation;
use rusd_proto::etcdserverpb::{self as pb, DeleteRangeResponse, RangeResponse, TxnResponse};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::{Response, Status};

/// Replies with more than this are sent in pieces: what fits the buffer of a connection a few times.
pub(super) const LARGE_BYTES: usize = 64 * 1024;
/// What is encoded at a time of events that streams share: enough for a few frames, too little for anybody to wait for.
pub(super) const PIECE_BYTES: usize = 32 * 1024;
/// The same for a message with memory of its own. It is three full frames, which the connection writes with one system
/// call.
pub(super) const OWN_PIECE_BYTES: usize = 48 * 1024;
/// The most that a field's key and length take.
const FIELD_HEAD_BYTES: usize = 15;

/// A part of an encoded message.
#[derive(Clone, Debug)]
enum Part {
    Encoded(Bytes),
    /// Marshalled messages of a repeated field.
    Records(u32, std::vec::IntoIter<Bytes>),
}

/// A reply that may hold many records.
pub(super) trait Records: Message + Default {
    /// Takes the message apart.
    fn take_apart(self, parts: &mut Parts) {
        parts.message(&self);
    }
}

/// The parts of a message in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Parts(VecDeque<Part>);

impl Parts {
    fn message(&mut self, message: &impl Message) {
        self.0
            .push_back(Part::Encoded(message.encode_to_vec().into()));
    }

    fn records(&mut self, field: u32, records: Vec<Bytes>) {
        self.0.push_back(Part::Records(field, records.into_iter()));
    }

    /// Announces a message in a field, whose parts come next.
    fn field(&mut self, field: u32, length: usize) {
        let mut head = BytesMut::with_capacity(key_len(field) + encoded_len_varint(length as u64));
        encode_key(field, WireType::LengthDelimited, &mut head);
        encode_varint(length as u64, &mut head);
        self.0.push_back(Part::Encoded(head.freeze()));
    }
}

impl Records for RangeResponse {
    fn take_apart(mut self, parts: &mut Parts) {
        let kvs = std::mem::take(&mut self.kvs);
        parts.message(&Self {
            header: self.header.take(),
            ..Self::default()
        });
        parts.records(2, kvs);
        parts.message(&self);
    }
}

impl Records for DeleteRangeResponse {
    fn take_apart(mut self, parts: &mut Parts) {
        let prev_kvs = std::mem::take(&mut self.prev_kvs);
        parts.message(&self);
        parts.records(3, prev_kvs);
    }
}

impl Records for pb::PutResponse {
    fn take_apart(mut self, parts: &mut Parts) {
        let prev_kv = Some(std::mem::take(&mut self.prev_kv)).filter(|it| !it.is_empty());
        parts.message(&self);
        parts.records(2, prev_kv.into_iter().collect());
    }
}

impl Records for pb::WatchResponse {
    fn take_apart(mut self, parts: &mut Parts) {
        let events = std::mem::take(&mut self.events);
        parts.message(&self);
        parts.records(11, events);
    }
}

impl Records for pb::RangeStreamResponse {
    fn take_apart(self, parts: &mut Parts) {
        if let Some(range) = self.range_response {
            parts.field(1, range.encoded_len());
            range.take_apart(parts);
        }
    }
}

impl Records for pb::LeaseKeepAliveResponse {}
impl Records for pb::SnapshotResponse {}
impl Records for rusd_proto::health::HealthCheckResponse {}
impl Records for rusd_proto::v3electionpb::LeaderResponse {}

impl Records for TxnResponse {
    fn take_apart(mut self, parts: &mut Parts) {
        let responses = std::mem::take(&mut self.responses);
        parts.message(&self);
        for response in responses {
            parts.field(3, response.encoded_len());
            match response.response {
                Some(Operation::ResponseRange(range)) => {
                    parts.field(1, range.encoded_len());
                    range.take_apart(parts);
                }
                Some(Operation::ResponseDeleteRange(deleted)) => {
                    parts.field(3, deleted.encoded_len());
                    deleted.take_apart(parts);
                }
                Some(Operation::ResponseTxn(txn)) => {
                    parts.field(4, txn.encoded_len());
                    txn.take_apart(parts);
                }
                Some(Operation::ResponsePut(put)) => {
                    parts.field(2, put.encoded_len());
                    put.take_apart(parts);
                }
                None => {}
            }
        }
    }
}

/// A reply on its way past tonic: its length, and what it consists of.
#[derive(Clone, Debug)]
struct Large(u32, Parts);

/// Makes the response to a call. [`in_pieces`] has to see it before it is sent.
pub(super) fn response<M: Records>(reply: M) -> Result<Response<M>, Status> {
    let bytes = reply.encoded_len();
    if bytes <= LARGE_BYTES {
        return Ok(Response::new(reply));
    }
    let length = u32::try_from(bytes).ok();
    let Some(length) = length.filter(|&length| u64::from(length) <= REPLY_BYTES_MAX) else {
        return Err(super::status::status(EtcdError::ReplyTooLarge(
            bytes as u64,
        )));
    };
    let mut response = Response::new(M::default());
    let mut parts = Parts::default();
    reply.take_apart(&mut parts);
    response.extensions_mut().insert(Large(length, parts));
    Ok(response)
}

/// Gives a response its large reply for a body, if it has one.
pub(crate) fn in_pieces(mut response: http::Response<Body>) -> http::Response<Body> {
    match response.extensions_mut().remove::<Large>() {
        Some(large) => response.map(|_| Body::new(Pieces::new(large))),
        None => response,
    }
}

/// The body of a large reply.
pub(super) struct Pieces {
    /// Encoded and not sent yet.
    piece: BytesMut,
    piece_bytes: usize,
    /// What is left of the current part or record.
    rest: Bytes,
    parts: VecDeque<Part>,
    trailers: bool,
}

impl Pieces {
    fn new(Large(length, Parts(parts)): Large) -> Self {
        let mut piece = BytesMut::new();
        // gRPC's prefix: not compressed, and the length.
        piece.put_u8(0);
        piece.put_u32(length);
        rusd_proto::codec::count_sent(length as usize);
        Self {
            piece,
            piece_bytes: OWN_PIECE_BYTES,
            rest: Bytes::new(),
            parts,
            trailers: true,
        }
    }

    /// The encoding of `message`, after what `start` has.
    pub(super) fn after(start: BytesMut, message: impl Records, piece_bytes: usize) -> Self {
        let mut parts = Parts::default();
        message.take_apart(&mut parts);
        Self {
            piece: start,
            piece_bytes,
            rest: Bytes::new(),
            parts: parts.0,
            trailers: false,
        }
    }

    /// The next piece of the message; None when there is no more of it.
    ///
    /// A record of [`PIECE_BYTES`] is a piece itself. Smaller ones are copied once, and split where a piece is full.
    pub(super) fn next_piece(&mut self) -> Option<Bytes> {
        while self.rest.len() < PIECE_BYTES {
            let room = self.piece_bytes.saturating_sub(self.piece.len());
            let taken = self.rest.len().min(room);
            if taken > 0 {
                self.piece.reserve(room);
                self.piece.extend_from_slice(&self.rest[..taken]);
                self.rest.advance(taken);
            }
            if room - taken < FIELD_HEAD_BYTES || !self.begin_next() {
                break;
            }
        }
        let piece = match std::mem::take(&mut self.piece) {
            piece if piece.is_empty() => std::mem::take(&mut self.rest),
            // A piece is charged by its length, so a short one must not keep the whole buffer.
            piece if piece.len() < piece.capacity() / 2 => Bytes::copy_from_slice(&piece),
            piece => piece.freeze(),
        };
        (!piece.is_empty()).then_some(piece)
    }

    /// Moves on to the next part or record. False at the end of the message.
    fn begin_next(&mut self) -> bool {
        match self.parts.front_mut() {
            None => return false,
            Some(Part::Encoded(bytes)) => self.rest = std::mem::take(bytes),
            Some(Part::Records(field, records)) => {
                if let Some(record) = records.next() {
                    encode_key(*field, WireType::LengthDelimited, &mut self.piece);
                    encode_varint(record.len() as u64, &mut self.piece);
                    self.rest = record;
                    return true;
                }
            }
        }
        self.parts.pop_front();
        true
    }
}

impl http_body::Body for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(piece) = this.next_piece() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        Poll::Ready(std::mem::take(&mut this.trailers).then(|| {
            let mut trailers = HeaderMap::with_capacity(1);
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            Ok(Frame::trailers(trailers))
        }))
    }

    fn is_end_stream(&self) -> bool {
        !self.trailers
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use rusd_proto::etcdserverpb::{PutResponse, ResponseHeader, ResponseOp};
    use rusd_proto::mvccpb::KeyValue;

    const PREFIX_BYTES: usize = 5;

    fn reply(value_bytes: &[usize]) -> RangeResponse {
        let record = |(number, bytes): (usize, &usize)| {
            let kv = KeyValue {
                key: format!("key {number}").into(),
                mod_revision: number as i64 + 2,
                value: vec![number as u8; *bytes].into(),
                ..KeyValue::default()
            };
            Bytes::from(kv.encode_to_vec())
        };
        RangeResponse {
            header: Some(ResponseHeader {
                revision: 77,
                ..ResponseHeader::default()
            }),
            kvs: value_bytes.iter().enumerate().map(record).collect(),
            more: true,
            count: 12_345,
        }
    }

    /// The data of a response, piece by piece, and its status.
    async fn sent<M>(response: Response<M>) -> (Vec<Bytes>, String) {
        let (_, _, extensions) = response.into_parts();
        let mut response = http::Response::new(Body::empty());
        *response.extensions_mut() = extensions;
        let mut body = in_pieces(response).into_body();
        let mut pieces = Vec::new();
        while let Some(frame) = body.frame().await {
            match frame.unwrap().into_data() {
                Ok(piece) => pieces.push(piece),
                Err(frame) => {
                    let status = frame.trailers_ref().unwrap()["grpc-status"].clone();
                    assert!(body.frame().await.is_none());
                    return (pieces, status.to_str().unwrap().to_owned());
                }
            }
        }
        panic!("a body without trailers");
    }

    #[tokio::test]
    async fn the_pieces_of_a_large_reply_are_its_encoding() {
        for values in [
            vec![300; 400],
            vec![LARGE_BYTES],
            vec![1, PIECE_BYTES - 20, PIECE_BYTES, 2 * PIECE_BYTES, 0, 0, 7],
            vec![PIECE_BYTES; 5],
            vec![1_500_000, 1, 1_500_000],
        ] {
            let reply = reply(&values);
            let (pieces, status) = sent(response(reply.clone()).unwrap()).await;
            assert_eq!(status, "0");
            let largest = values.iter().max().copied().unwrap_or(0);
            for piece in &pieces {
                assert!(!piece.is_empty() && piece.len() <= 2 * PIECE_BYTES.max(largest) + 100);
            }
            let whole = pieces.concat();
            let (prefix, message) = whole.split_at(PREFIX_BYTES);
            assert_eq!(prefix[0], 0);
            let length = u32::from_be_bytes(prefix[1..].try_into().unwrap());
            assert_eq!(length as usize, message.len());
            assert_eq!(message, reply.encode_to_vec(), "{values:?}");
        }
    }

    #[tokio::test]
    async fn a_transaction_goes_out_in_pieces_with_all_that_is_in_it() {
        let range = || reply(&[20_000; 3]);
        let op = |response| ResponseOp {
            response: Some(response),
        };
        let nested = TxnResponse {
            header: Some(ResponseHeader::default()),
            responses: vec![op(Operation::ResponseRange(range())), ResponseOp::default()],
            ..TxnResponse::default()
        };
        let deleted = DeleteRangeResponse {
            deleted: 3,
            prev_kvs: range().kvs,
            ..DeleteRangeResponse::default()
        };
        let put = PutResponse {
            prev_kv: range().kvs.remove(0),
            ..PutResponse::default()
        };
        let reply = TxnResponse {
            header: range().header,
            succeeded: true,
            responses: vec![
                op(Operation::ResponseRange(range())),
                op(Operation::ResponseTxn(nested)),
                op(Operation::ResponsePut(put)),
                op(Operation::ResponseDeleteRange(deleted)),
            ],
        };
        let (pieces, _) = sent(response(reply.clone()).unwrap()).await;
        assert!(pieces.iter().all(|piece| piece.len() < 3 * PIECE_BYTES));
        assert_eq!(pieces.concat()[PREFIX_BYTES..], reply.encode_to_vec());
    }

    #[tokio::test]
    async fn pieces_fill_their_memory_and_a_large_record_is_not_copied() {
        // The end of the first piece passes over the head of the third record.
        for first in 19_050..19_150 {
            let reply = reply(&[first, 30_000, 15_000, 30_000, 15_000, PIECE_BYTES]);
            let (mut pieces, _) = sent(response(reply.clone()).unwrap()).await;
            assert!(pieces.concat()[PREFIX_BYTES..] == reply.encode_to_vec());
            assert_eq!(pieces[3].as_ptr(), reply.kvs[5].as_ptr());
            assert!(pieces.remove(4).try_into_mut().unwrap().capacity() < 100);
            for piece in pieces.drain(..2) {
                assert!(piece.len() > OWN_PIECE_BYTES - FIELD_HEAD_BYTES);
                assert_eq!(piece.try_into_mut().unwrap().capacity(), OWN_PIECE_BYTES);
            }
        }
    }

    #[test]
    fn small_replies_are_left_to_tonic() {
        let reply = reply(&[1000; 60]);
        let response = response(reply.clone()).unwrap();
        assert_eq!(response.get_ref(), &reply);
        assert!(response.extensions().get::<Large>().is_none());
    }
}
