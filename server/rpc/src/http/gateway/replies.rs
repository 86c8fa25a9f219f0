//! The responses of a call as JSON: one object, or a line for each (P-09). What is large waits for memory first.

use super::parts::{self, LineLength};
use super::requests::Flow;
use super::{errors, json, translate};
use crate::http::{AnyBody, whole};
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use prost_reflect::MethodDescriptor;
use rusd_api::marshalled::Reply;
use rusd_api::watch::Responses;
use rusd_api::{Answers, Part, PartMemory, REPLY_COPIES_MAX, TextBytes, check_reply};
use rusd_net::listen::memory::{Call, Full, Held, Reserved, SMALL_BYTES};
use rusd_proto::EtcdError;
use rusd_proto::error::REPLY_BYTES_MAX;
use std::sync::Arc;
use std::time::Instant;

/// Room for the text of a header and a few names.
const NAMES_BYTES: usize = 256;
pub(super) const LINE_START: &[u8] = br#"{"result":"#;

type AnyPart = Part<Box<dyn Reply>>;

/// What a text is to its client.
#[derive(Clone, Copy)]
enum Form {
    /// The body of a unary call.
    Body,
    /// A line of a stream.
    Line,
    /// The first of several parts of the line of a watch response.
    FirstPart { events_text_bytes: u64 },
    /// A further part.
    NextPart { is_last: bool },
}

/// What a call has come to.
pub(super) enum Answer {
    /// A response, and the memory that was reserved before it was read.
    One(Box<dyn Reply>, Option<Held>),
    Many(Flow<AnyPart>),
    /// The only stream whose messages may have several parts.
    Watch(Box<Answers<Responses>>),
}

impl Answer {
    /// A stream that is refused is one whose first line says so.
    pub(super) fn many<M: Message + 'static>(
        opened: Result<impl Stream<Item = Result<M, EtcdError>> + Send + 'static, EtcdError>,
    ) -> Self {
        Self::Many(match opened {
            Ok(replies) => replies.map_ok(|reply| boxed(Part::own(reply))).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        })
    }

    /// As [`many`](Self::many).
    pub(super) fn watch(opened: Result<Answers<Responses>, EtcdError>) -> Self {
        match opened {
            Ok(responses) => Self::Watch(Box::new(responses)),
            Err(error) => Self::Many(stream::iter([Err(error)]).boxed()),
        }
    }
}

fn boxed<M: Message + 'static>(part: Part<M>) -> AnyPart {
    AnyPart {
        message: Box::new(part.message),
        rest_bytes: part.rest_bytes,
        events_text_bytes: part.events_text_bytes,
        memory: part.memory,
    }
}

/// Rejects the response of a read if its text does not fit in memory. A write is checked before it is proposed.
pub(super) fn check_text(reply: &impl Message) -> Result<(), EtcdError> {
    let bytes = reply.encoded_len() as u64;
    check_reply(bytes, bytes * REPLY_COPIES_MAX as u64)
}

/// Memory for a response of so many bytes and its text; a small one needs none.
pub(super) async fn reserve(call: &Call, reply_bytes: usize) -> Result<Option<Held>, EtcdError> {
    let held = call
        .share()
        .reserve(reply_bytes.saturating_mul(REPLY_COPIES_MAX));
    held.await.map_err(|Full| EtcdError::TooManyRequests)
}

/// See the module.
pub(super) struct Replies {
    pub(super) method: &'static MethodDescriptor,
    pub(super) call: Arc<Call>,
    pub(super) deadline: Option<Instant>,
    /// Whether the next part continues a line.
    pub(super) is_inside_line: bool,
    /// Set if the connection sends the length of a line before it.
    pub(super) line_length: Option<LineLength>,
}

impl Replies {
    pub(super) async fn one(
        self,
        reply: Box<dyn Reply>,
        held: Option<Held>,
    ) -> Result<Response<AnyBody>, EtcdError> {
        let held = match held {
            // `too many requests` would claim that a write was not applied.
            None => reserve(&self.call, reply.size_bytes())
                .await
                .map_err(|_| EtcdError::Timeout)?,
            held => held,
        };
        let text = self.text(reply, Form::Body).await?;
        let mut response = whole(crate::http::json(StatusCode::OK, text));
        if let Some(held) = held {
            response.extensions_mut().insert(Reserved::new(held));
        }
        Ok(response)
    }

    /// The responses of a watch, for [`many`](Self::many).
    pub(super) fn parts_of(&self, responses: Answers<Responses>) -> Flow<AnyPart> {
        let text_bytes = (self.line_length.is_some()).then_some::<TextBytes>(parts::text_bytes);
        let parts = responses.in_parts(self.call.share().clone(), REPLY_COPIES_MAX, text_bytes);
        parts.map_ok(boxed).boxed()
    }

    /// Waits for the first line, which decides the status.
    pub(super) async fn many(mut self, mut replies: Flow<AnyPart>) -> Response<AnyBody> {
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
        let rest = stream::try_unfold((self, replies), |(mut this, mut replies)| async move {
            let line = this.line(&mut replies).await;
            // An error gets a line of its own, also after half of another.
            let start: &[u8] = if this.is_inside_line { b"\n" } else { b"" };
            let line =
                line.map_err(|error| Bytes::from([start, &errors::line(&error)].concat()))?;
            Ok(line.map(|line| (line, (this, replies))))
        });
        let rest = rest.map(|line| line.unwrap_or_else(|error: Bytes| error));
        let frames = stream::iter([first]).chain(rest).map(Frame::data).map(Ok);
        rusd_json::stream_response(StreamBody::new(frames).boxed_unsync())
    }

    /// The next line, or the next part of one.
    async fn line(&mut self, replies: &mut Flow<AnyPart>) -> Result<Option<Bytes>, EtcdError> {
        let Some(part) = super::before(self.deadline, replies.next())
            .await?
            .transpose()?
        else {
            return Ok(None);
        };
        let reserved = match (
            part.memory,
            part.message.size_bytes().saturating_mul(REPLY_COPIES_MAX),
        ) {
            (PartMemory::Reserved(reserved), _) => Some(reserved),
            (_, ..=SMALL_BYTES) => None,
            (_, bytes) => self.call.share().clone().hold(bytes).await,
        };
        let form = match (!self.is_inside_line, part.rest_bytes == 0) {
            (true, true) => Form::Line,
            (true, false) => Form::FirstPart {
                events_text_bytes: part.events_text_bytes,
            },
            (false, is_last) => Form::NextPart { is_last },
        };
        let text = self.text(part.message, form).await?;
        self.is_inside_line = part.rest_bytes > 0;
        Ok(Some(match reserved {
            Some(reserved) => reserved.attach(text),
            None => text,
        }))
    }

    async fn text(&self, reply: Box<dyn Reply>, form: Form) -> Result<Bytes, EtcdError> {
        let (of, bytes) = (self.method.output(), reply.size_bytes());
        if bytes as u64 > REPLY_BYTES_MAX {
            return Err(EtcdError::ReplyTooLarge(bytes as u64));
        }
        rusd_proto::codec::count_sent(bytes);
        let line_length = self.line_length.clone();
        translate(self.call.share(), bytes, move || {
            let mut text = Vec::with_capacity(NAMES_BYTES + bytes + bytes / 2);
            match form {
                Form::Body => json::write(of, reply.marshal(), &mut text)?,
                Form::Line => {
                    text.extend_from_slice(LINE_START);
                    json::write(of, reply.marshal(), &mut text)?;
                    text.extend_from_slice(b"}\n");
                }
                Form::FirstPart { events_text_bytes } => {
                    let other_bytes = parts::write_first(reply.marshal(), &mut text)?;
                    if let Some(line_length) = line_length {
                        line_length.set(other_bytes + events_text_bytes);
                    }
                }
                Form::NextPart { is_last } => {
                    parts::write_next(reply.marshal(), is_last, &mut text)?
                }
            }
            Ok(text.into())
        })
        .await
    }
}
