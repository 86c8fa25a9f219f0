//! A relayed gRPC call at both members: as it arrives from the client, and as it arrives from the tunnel.

use super::tunnel::{AUTHORIZE, REVISION, prefixed, revision};
use super::{Link, Requests, Responses};
use crate::grpc::metadata::Metadata;
use crate::grpc::status::{error, status};
use crate::grpc::{Connection, Sent, for_listener};
use bytes::{Buf, Bytes};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Incoming;
use rusd_api::{CallType, Rpc, refusal};
use rusd_net::listen::memory::{Call, Receiving, Reserved, Sending, Share};
use rusd_net::listen::{Answer, own_task};
use rusd_proto::EtcdError;
use std::sync::Arc;
use tonic::body::Body;
use tonic::codec::{CompressionEncoding, DecodeBuf, Decoder};
use tonic::{Status, Streaming};

impl Connection {
    /// Answers a client's call while [`Relay::is_needed`](super::Relay::is_needed).
    pub fn call_relaying(
        &self,
        link: Arc<Link>,
        request: Request<Incoming>,
        call: Arc<Call>,
    ) -> Answer {
        for_listener(self.clone().relay(link, request, call))
    }

    /// Answers a call that a peer has relayed. It is never relayed again.
    pub fn call_relayed(&self, request: Request<Incoming>, call: Arc<Call>) -> Answer {
        for_listener(self.clone().respond_to_relayed(request, call))
    }

    async fn relay(
        self,
        link: Arc<Link>,
        request: Request<Incoming>,
        call: Arc<Call>,
    ) -> Response<Sent> {
        own_task().await;
        let Some((rpc, mut metadata)) = self.identify(&request) else {
            return self.respond(request, call).await;
        };
        let tunnel = match link.route(rpc, &mut metadata.caller).await {
            Ok(Some(tunnel)) => tunnel,
            Ok(None) => return self.respond_with(Ok(metadata), request, call).await,
            Err(error) => return ended(status(error), call),
        };
        let requests = self.requests(rpc, metadata.is_compressed, request.into_body(), &call);
        let responses = async {
            link.call(tunnel, rpc, &metadata.caller, requests.await?)
                .await
        }
        .await;
        let forwarding = match responses {
            Ok(responses) => Forwarding {
                responses,
                share: call.share().clone(),
                kind: rpc.kind(),
                window_bytes: self.grpc.api.context().budget.clients.call_buffer,
                reserved: None,
                is_inside_message: false,
            },
            Err(error) => return ended(status(error), call),
        };
        let mut response = Response::new(forwarding.into_body());
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        Sending::response(response, call, true)
    }

    async fn respond_to_relayed(
        self,
        request: Request<Incoming>,
        call: Arc<Call>,
    ) -> Response<Sent> {
        let Some((rpc, metadata)) = self.identify(&request) else {
            return self.respond(request, call).await;
        };
        let (api, floor) = (&self.grpc.api, revision(request.headers()));
        if !(api.serves_revision(floor).await || rpc == Rpc::Snapshot && api.saves_revision(floor))
        {
            return ended(status(refusal()), call);
        }
        if request.headers().contains_key(AUTHORIZE) {
            let user = api.authorize_for_peer(rpc, &metadata.caller).await;
            return ended(user.map_or_else(status, |user| Status::ok(&*user)), call);
        }
        let mut response = self.respond_with(Ok(metadata), request, call).await;
        // The messages of a snapshot have no header.
        if rpc.kind() == CallType::ServerStream {
            response
                .headers_mut()
                .insert(REVISION, api.revision().into());
        }
        response
    }

    /// None for reflection, and for a call that every member rejects.
    fn identify(&self, request: &Request<Incoming>) -> Option<(Rpc, Metadata)> {
        Rpc::at(request.uri().path()).zip(Metadata::read(request.headers(), &self.peer).ok())
    }

    /// Reads requests within the same bounds as a local call.
    async fn requests(
        &self,
        rpc: Rpc,
        is_compressed: bool,
        body: Incoming,
        call: &Arc<Call>,
    ) -> Result<Requests, EtcdError> {
        let (bytes_max, has_many) = (
            self.grpc.message_bytes_max,
            rpc.kind() == CallType::BidiStream,
        );
        let body =
            Receiving::new(body, call.clone(), bytes_max).expanding(is_compressed && !has_many);
        let encoding = is_compressed.then_some(CompressionEncoding::Gzip);
        let mut messages = Streaming::new_request(Verbatim, body, encoding, Some(bytes_max));
        if has_many {
            return Ok(Requests::Many(messages.map_err(error).boxed()));
        }
        let request = messages.message().await.map_err(error)?;
        messages.trailers().await.map_err(error)?;
        let missing = || error(Status::internal("the call has no request message"));
        request.map(Requests::One).ok_or_else(missing)
    }
}

fn ended(status: Status, call: Arc<Call>) -> Response<Sent> {
    Sending::response(status.into_http(), call, false)
}

/// Leaves a message encoded.
struct Verbatim;

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}

/// Passes responses on piece by piece, so that a message of any size holds only the buffers of its call.
struct Forwarding {
    responses: Responses,
    share: Arc<Share>,
    kind: CallType,
    window_bytes: usize,
    /// The memory of the current message, if that is large.
    reserved: Option<Reserved>,
    /// The client has a part of a message.
    is_inside_message: bool,
}

impl Forwarding {
    fn into_body(self) -> Body {
        Body::new(StreamBody::new(stream::unfold(
            Some(self),
            |this| async move {
                let mut this = this?;
                let end = match this.next().await {
                    Ok(Some(data)) => return Some((Ok(Frame::data(data)), Some(this))),
                    Ok(None) => Status::ok(""),
                    // A body that fails resets the stream. Some clients would take trailers for a damaged message.
                    Err(error) if this.is_inside_message => {
                        return Some((Err(status(error)), None));
                    }
                    Err(error) => status(error),
                };
                let mut trailers = HeaderMap::new();
                Some((
                    end.add_header(&mut trailers)
                        .map(|()| Frame::trailers(trailers)),
                    None,
                ))
            },
        )))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, EtcdError> {
        if self.responses.rest_bytes() > 0 {
            let piece = self.responses.piece().await?;
            self.share.moved();
            return Ok(Some(match &self.reserved {
                Some(reserved) => reserved.attach(piece),
                None => piece,
            }));
        }
        (self.reserved, self.is_inside_message) = (None, false);
        let Some(start) = self.responses.begin().await? else {
            return Ok(None);
        };
        let rest_bytes = self.responses.rest_bytes();
        // The tunnel's window, and the queue to the client.
        let buffered = start.len() + rest_bytes.min(2 * self.window_bytes);
        self.reserved = match self.kind {
            _ if rest_bytes == 0 => None,
            CallType::Unary => {
                // `too many requests` would claim that a write was not applied.
                let held = self.share.reserve(buffered).await;
                held.map_err(|_| EtcdError::Timeout)?.map(Reserved::new)
            }
            _ => self.share.clone().hold(buffered).await,
        };
        self.is_inside_message = rest_bytes > 0;
        Ok(Some(prefixed(&start, rest_bytes)))
    }
}
