//! The responses of a call as JSON: one object, or a line for each (P-09). What is large waits for memory first.

use super::requests::Flow;
use super::{errors, json, translate};
use crate::http::{AnyBody, whole};
use crate::listen::memory::{Call, Full, Held, Reserved, SMALL_BYTES};
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use prost_reflect::MethodDescriptor;
use rusd_proto::EtcdError;
use rusd_proto::error::REPLY_BYTES_MAX;
use std::sync::Arc;
use std::time::Instant;

/// What a message and its text take together, in sizes of the message.
const MEMORY_FACTOR: usize = 3;
/// Room for the text of a header and a few names.
const NAMES_BYTES: usize = 256;

/// What stands before and behind the JSON of a message.
type Envelope = (&'static str, &'static str);
const BARE: Envelope = ("", "");
const LINE: Envelope = (r#"{"result":"#, "}\n");

/// A response of any type, so that what follows is compiled once.
pub(super) trait Reply: Send {
    fn size_bytes(&self) -> usize;
    fn marshal(self: Box<Self>) -> Bytes;
}

impl<M: Message> Reply for M {
    fn size_bytes(&self) -> usize {
        self.encoded_len()
    }

    fn marshal(self: Box<Self>) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// What a call has come to.
pub(super) enum Answer {
    /// A response, and the memory that was reserved before it was read.
    One(Box<dyn Reply>, Option<Held>),
    Many(Flow<Box<dyn Reply>>),
}

impl Answer {
    /// A stream that is refused is one whose first line says so.
    pub(super) fn many<M: Message + 'static>(
        opened: Result<impl Stream<Item = Result<M, EtcdError>> + Send + 'static, EtcdError>,
    ) -> Self {
        Self::Many(match opened {
            Ok(replies) => replies.map(|reply| Ok(Box::new(reply?) as _)).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        })
    }
}

/// Memory for a response of so many bytes and its text; a small one needs none.
pub(super) async fn reserve(call: &Call, reply_bytes: usize) -> Result<Option<Held>, EtcdError> {
    let held = call
        .share()
        .reserve(reply_bytes.saturating_mul(MEMORY_FACTOR));
    held.await.map_err(|Full| EtcdError::TooManyRequests)
}

/// See the module.
pub(super) struct Replies {
    pub(super) method: &'static MethodDescriptor,
    pub(super) call: Arc<Call>,
    pub(super) deadline: Option<Instant>,
}

impl Replies {
    pub(super) async fn one(
        self,
        reply: Box<dyn Reply>,
        held: Option<Held>,
    ) -> Result<Response<AnyBody>, EtcdError> {
        let held = match held {
            None => reserve(&self.call, reply.size_bytes()).await?,
            held => held,
        };
        let text = self.text(reply, BARE).await?;
        let mut response = whole(crate::http::json(StatusCode::OK, text));
        if let Some(held) = held {
            response.extensions_mut().insert(Reserved::new(held));
        }
        Ok(response)
    }

    /// Waits for the first line, which decides the status.
    pub(super) async fn many(self, mut replies: Flow<Box<dyn Reply>>) -> Response<AnyBody> {
        let first = match self.line(&mut replies).await {
            Ok(Some(line)) => line,
            Ok(None) => return whole(Response::default()),
            Err(error) => {
                return whole(crate::http::json(
                    errors::status(&error),
                    errors::line(&error),
                ));
            }
        };
        let rest = stream::try_unfold((self, replies), |(this, mut replies)| async move {
            let line = this.line(&mut replies).await?;
            Ok(line.map(|line| (line, (this, replies))))
        });
        let rest = rest.map(|line| line.unwrap_or_else(|error| errors::line(&error)));
        let frames = stream::iter([first]).chain(rest).map(Frame::data).map(Ok);
        crate::http::json(StatusCode::OK, "").map(|_| StreamBody::new(frames).boxed_unsync())
    }

    async fn line(&self, replies: &mut Flow<Box<dyn Reply>>) -> Result<Option<Bytes>, EtcdError> {
        let Some(reply) = super::before(self.deadline, replies.next())
            .await?
            .transpose()?
        else {
            return Ok(None);
        };
        let bytes = reply.size_bytes().saturating_mul(MEMORY_FACTOR);
        if bytes > SMALL_BYTES {
            self.call.clone().make_room(bytes).await;
        }
        self.text(reply, LINE).await.map(Some)
    }

    async fn text(
        &self,
        reply: Box<dyn Reply>,
        (open, close): Envelope,
    ) -> Result<Bytes, EtcdError> {
        let (of, bytes) = (self.method.output(), reply.size_bytes());
        if bytes as u64 > REPLY_BYTES_MAX {
            return Err(EtcdError::ReplyTooLarge(bytes as u64));
        }
        rusd_proto::codec::count_sent(bytes);
        translate(self.call.share(), bytes, move || {
            let mut text = Vec::with_capacity(NAMES_BYTES + bytes + bytes / 2);
            text.extend_from_slice(open.as_bytes());
            json::write(of, reply.marshal(), &mut text)?;
            text.extend_from_slice(close.as_bytes());
            Ok(text.into())
        })
        .await
    }
}
