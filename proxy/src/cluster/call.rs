//! One call to a member.

use super::member::Connection;
use super::{LOST, NO_CONNECTION};
use crate::methods;
use crate::wire::{self, Splitter};
use bytes::Bytes;
use futures_util::FutureExt;
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, TE};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue};
use rusd_messages::watch::{SHARED_METADATA, TAKES_SIGN_OUTS};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// The metadata that decides how the cluster answers. The default has no credentials.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Caller {
    token: Option<HeaderValue>,
    pub requires_leader: bool,
    /// Whether it passes events to other users. Its watch streams end whenever anybody loses read access.
    pub shares_events: bool,
    /// Only the streams of this proxy's own feeds take notices of sign-outs.
    takes_sign_outs: bool,
}

impl Caller {
    pub fn of(headers: &HeaderMap) -> Self {
        let token = headers.get("token").or_else(|| headers.get(AUTHORIZATION));
        Self {
            // A copy does not keep the connection's buffer alive.
            token: token.and_then(|it| HeaderValue::from_bytes(it.as_bytes()).ok()),
            requires_leader: headers.get("hasleader").is_some_and(|it| it == "true"),
            shares_events: headers.contains_key(SHARED_METADATA),
            takes_sign_outs: false,
        }
    }

    /// Whether it has a simple token with one of these numbers, which are separated by commas.
    pub(crate) fn has_token_among(&self, numbers: &str) -> bool {
        let token = self.token.as_ref().map(HeaderValue::as_bytes);
        let own = token.and_then(|it| it.rsplit(|byte| *byte == b'.').next());
        numbers.split(',').any(|it| Some(it.as_bytes()) == own)
    }

    /// The same credentials, for calls that a member without a leader is to refuse.
    pub(crate) fn with_leader(&self) -> Self {
        Self {
            requires_leader: true,
            ..self.clone()
        }
    }

    /// The same credentials, for a stream that feeds share.
    pub(crate) fn for_feeds(&self) -> Self {
        Self {
            shares_events: true,
            takes_sign_outs: true,
            ..self.with_leader()
        }
    }

    pub fn request(&self, path: &'static str, message: &impl prost::Message) -> Request {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        if let Some(token) = &self.token {
            headers.insert("token", token.clone());
        }
        if self.requires_leader {
            headers.insert("hasleader", HeaderValue::from_static("true"));
        }
        if self.shares_events {
            let value = match self.takes_sign_outs {
                true => TAKES_SIGN_OUTS,
                false => "true",
            };
            headers.insert(SHARED_METADATA, HeaderValue::from_static(value));
        }
        Request {
            path: PathAndQuery::from_static(path),
            headers,
            message: wire::encode(message),
        }
    }
}

/// A call with its first message. Only a watch stream sends more.
#[derive(Clone)]
pub(crate) struct Request {
    pub path: PathAndQuery,
    pub headers: HeaderMap,
    pub message: Bytes,
}

enum Receiving {
    Head(ResponseFuture),
    Body(RecvStream),
    Ended,
}

/// Dropping it cancels the call. Its futures may be dropped without losing data.
pub struct Call {
    connection: Arc<Connection>,
    sending: SendStream<Bytes>,
    receiving: Receiving,
    /// The chunk that [`start`](Self::start) has read.
    first: Option<Bytes>,
    splitter: Splitter,
    pub bytes_max: usize,
}

impl Call {
    /// Sends the request, and waits for the first bytes of the responses.
    pub(super) async fn start(
        connection: Arc<Connection>,
        request: &Request,
        bytes_max: usize,
    ) -> Result<Self, Status> {
        let opened = connection.open(request);
        let (head, sending) = opened.ok_or_else(|| Status::unavailable(NO_CONNECTION))?;
        let mut call = Self {
            connection,
            sending,
            receiving: Receiving::Head(head),
            first: None,
            splitter: Splitter::default(),
            bytes_max,
        };
        call.send(request.message.clone(), request.path != methods::WATCH);
        call.first = call.chunk().await?;
        Ok(call)
    }

    pub fn send(&mut self, message: Bytes, is_last: bool) {
        let _reported_when_reading = self.sending.send_data(message, is_last);
    }

    /// Keeps further calls off this connection, because the member is silent.
    pub fn distrust(&self) {
        self.connection.retire();
    }

    /// The next bytes of the responses. None after a successful end.
    pub(crate) fn poll_chunk(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        if self.first.is_some() {
            return Poll::Ready(Ok(self.first.take()));
        }
        let chunk = ready!(self.poll_stream(context));
        if !matches!(chunk, Ok(Some(_))) {
            self.receiving = Receiving::Ended;
        }
        Poll::Ready(chunk)
    }

    fn poll_stream(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if let Receiving::Head(head) = &mut self.receiving {
            let (head, body) = ready!(head.poll_unpin(context)).map_err(lost)?.into_parts();
            if !head.status.is_success() || head.headers.contains_key(Status::GRPC_STATUS) {
                return Poll::Ready(outcome(head.headers).map(|()| None));
            }
            self.receiving = Receiving::Body(body);
        }
        let Receiving::Body(body) = &mut self.receiving else {
            return Poll::Ready(Ok(None));
        };
        if let Some(chunk) = ready!(body.poll_data(context)) {
            let chunk = chunk.map_err(lost)?;
            self.connection.is_heard.store(true, Ordering::Relaxed);
            let _closed = body.flow_control().release_capacity(chunk.len());
            return Poll::Ready(Ok(Some(chunk)));
        }
        let trailers = ready!(body.poll_trailers(context)).map_err(lost)?;
        Poll::Ready(outcome(trailers.unwrap_or_default()).map(|()| None))
    }

    /// The response of a unary call.
    pub async fn only(mut self) -> Result<Bytes, Status> {
        let response = self.message().await?;
        // A call that is dropped before its trailers counts as cancelled at the member.
        self.chunk().await?;
        response.ok_or_else(|| Status::unavailable("the member ended the call without a response"))
    }

    async fn chunk(&mut self) -> Result<Option<Bytes>, Status> {
        poll_fn(|context| self.poll_chunk(context)).await
    }

    /// The next whole response.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        let max = self.bytes_max;
        loop {
            if let Some(message) = self.splitter.pop(max).map_err(|it| too_large(it, max))? {
                return Ok(Some(message));
            }
            match self.chunk().await? {
                Some(chunk) => self.splitter.push(chunk),
                None => return Ok(None),
            }
        }
    }
}

pub fn too_large(length: usize, max: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({length} vs. {max})"
    ))
}

fn lost(error: h2::Error) -> Status {
    match error.reason() {
        Some(h2::Reason::REFUSED_STREAM) if error.is_reset() => Status::unavailable(NO_CONNECTION),
        // etcd resets a call when its deadline passes.
        Some(h2::Reason::CANCEL) if error.is_reset() => {
            wire::status(rusd_proto::EtcdError::DeadlineExceeded)
        }
        _ => Status::unavailable(format!("{LOST}: {error}")),
    }
}

fn outcome(mut trailers: HeaderMap) -> Result<(), Status> {
    if trailers
        .get(Status::GRPC_STATUS)
        .is_some_and(|code| code == "0")
    {
        return Ok(());
    }
    // Members send no details, and tonic panics on malformed ones.
    trailers.remove(Status::GRPC_STATUS_DETAILS);
    Err(Status::from_header_map(&trailers).unwrap_or_else(|| {
        Status::unavailable("an endpoint sent no gRPC status: check the proxy's --endpoints")
    }))
}
