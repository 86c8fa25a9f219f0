//! The requests of a call, read from its text within the bounds that gRPC has.

use super::errors::{check_size, invalid};
use super::{Values, json, translate};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use prost::Message;
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use rusd_net::listen::memory::{Full, Held, SMALL_BYTES, Share};
use rusd_proto::EtcdError;
use std::sync::Arc;

/// How much longer than the largest message a text may be: base64 adds a third, names and spaces the rest.
const TEXT_FACTOR: usize = 2;

/// What comes one after the other, unless it fails.
pub(super) type Flow<T> = BoxStream<'static, Result<T, EtcdError>>;

/// What a client sends: the body of its request, or its messages on a WebSocket.
pub(super) struct Text {
    pub(super) pieces: Flow<Bytes>,
    /// `Content-Length`.
    pub(super) announced_bytes: Option<usize>,
}

/// See the module.
pub(super) struct Requests {
    text: Text,
    values: Values,
    method: &'static MethodDescriptor,
    message_bytes_max: usize,
    share: Arc<Share>,
    /// Memory for a large text.
    held: Option<Held>,
}

impl Requests {
    pub(super) fn new(
        text: Text,
        method: &'static MethodDescriptor,
        message_bytes_max: usize,
        share: Arc<Share>,
    ) -> Self {
        Self {
            text,
            values: Values::default(),
            method,
            message_bytes_max,
            share,
            held: None,
        }
    }

    /// The only request, and the memory that it holds.
    pub(super) async fn one<M: Message + Default>(self) -> Result<(M, Option<Held>), EtcdError> {
        let (request, held) = self.one_encoded().await?;
        Ok((M::decode(request).map_err(invalid)?, held))
    }

    /// The same in protobuf's encoding.
    pub(super) async fn one_encoded(mut self) -> Result<(Bytes, Option<Held>), EtcdError> {
        while self.receive().await? {}
        let text = self.values.take_rest();
        Ok((self.encode(text).await?, self.held))
    }

    /// All requests. One that cannot be read ends them, and as in etcd those before it stay in force. If there are
    /// none the client is told, rather than left waiting.
    pub(super) fn all<M: Message + Default + 'static>(self) -> Flow<M> {
        self.all_encoded()
            .map(|request| M::decode(request?).map_err(invalid))
            .boxed()
    }

    /// The same in protobuf's encoding.
    pub(super) fn all_encoded(self) -> Flow<Bytes> {
        let requests = stream::try_unfold((self, true), |(mut requests, is_first)| async move {
            match requests.next().await {
                Ok(Some(request)) => Ok(Some((request, (requests, false)))),
                Err(error) if is_first || error == EtcdError::TooManyRequests => Err(error),
                Ok(None) | Err(_) => Ok(None),
            }
        });
        requests.boxed()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, EtcdError> {
        let text = loop {
            if let Some(text) = self.values.take()? {
                break text;
            }
            if self.values.pending_bytes() == 0 {
                self.held = None;
            }
            if !self.receive().await? {
                break self.values.take_rest();
            }
        };
        match text.is_empty() {
            true => Ok(None),
            false => self.encode(text).await.map(Some),
        }
    }

    /// Collects the next piece, once there is memory for it. False at the end.
    async fn receive(&mut self) -> Result<bool, EtcdError> {
        let Some(piece) = self.text.pieces.next().await.transpose()? else {
            return Ok(false);
        };
        let bytes = self.values.pending_bytes() + piece.len();
        let bytes_max = self.message_bytes_max.saturating_mul(TEXT_FACTOR);
        check_size(bytes, bytes_max)?;
        if self.held.is_some() {
            self.share.moved();
        } else if bytes > SMALL_BYTES {
            let expected_bytes = self.text.announced_bytes.unwrap_or(bytes_max);
            let held = self.share.admit(expected_bytes.min(bytes_max)).await;
            self.held = Some(held.map_err(|Full| EtcdError::TooManyRequests)?);
        }
        self.values.push(&piece);
        Ok(true)
    }

    async fn encode(&mut self, text: Bytes) -> Result<Bytes, EtcdError> {
        let of = self.method.input();
        let message = translate(&self.share, text.len(), move || read(of, &text)).await?;
        check_size(message.len(), self.message_bytes_max)?;
        rusd_proto::codec::count_received(message.len());
        Ok(message)
    }
}

/// Reflection takes about 100 bytes for each item of a list, however short. An operation has a few fields.
fn read(of: MessageDescriptor, text: &[u8]) -> Result<Bytes, EtcdError> {
    let items_max = rusd_proto::txn_parts::max().saturating_mul(2);
    if text.len() > items_max && text.split(|byte| *byte == b',').nth(items_max).is_some() {
        return Err(EtcdError::TooManyOps);
    }
    json::read(of, text)
}
