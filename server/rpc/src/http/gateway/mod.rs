//! The JSON gateway: the calls of [`Api`] as `POST /v3/...`, in this process and with no gRPC between (P-08).
//!
//! ```text
//!   body, or websocket --> requests --> routes --> Api --> replies --> body, or websocket
//!                          values, json                    json, errors
//! ```

pub(super) mod caller;
mod frames;
pub mod json;
mod metered;
mod parts;
mod relayed;
mod replies;
mod requests;
mod routes;
mod values;
mod websocket;

pub use values::Values;
pub(super) use websocket::is_websocket;

use super::{AnyBody, Client, Sent, sent, text};
use crate::grpc::relay::Link;
use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use http::{Method, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parts::LineLength;
use percent_encoding::percent_decode_str;
use replies::{Answer, Replies};
use requests::{Requests, Text};
use routes::Route;
use rusd_api::{Api, CallType, Caller, Rpc, context::TRANSPORT_OVERHEAD_BYTES};
use rusd_console::progress;
use rusd_json::errors::{self, internal, invalid, refusal};
use rusd_net::listen::memory::{Call, Sending, Share};
use rusd_proto::{Code, EtcdError};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Semaphore;

/// etcd's answer to a client that may believe that its certificate names its user (A-06).
const COMMON_NAME_IGNORED: &str = "CommonName of client sending a request against gateway will be ignored and \
    not used as expected\n";
/// What is translated on the thread of the request: too little for other requests to wait for.
const INLINE_BYTES_MAX: usize = 32 * 1024;
/// Turns for what is larger. They bound the threads, and the memory that reflection takes meanwhile.
static LARGE_TRANSLATIONS: Semaphore = Semaphore::const_new(4);

/// The rest of a path that is the gateway's. One with an empty segment is not, until it has been redirected.
pub(super) fn below_prefix(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/")
        .or_else(|| path.strip_prefix("/v3beta/"))
        .filter(|_| !path.contains("//"))
}

/// Answers a request whose path is the gateway's.
pub(super) async fn answer(
    api: &Arc<Api>,
    request: Request<Incoming>,
    client: &Client,
    call: Arc<Call>,
) -> Sent {
    let certificate = client.peer.certificate.as_ref();
    if certificate.is_some_and(|it| !it.common_name.is_empty()) && api.context().auth_enabled() {
        return sent(text(StatusCode::BAD_REQUEST, COMMON_NAME_IGNORED), call);
    }
    let exchange = Exchange::new(api, &request, client);
    if is_websocket(request.headers()) {
        return sent(
            websocket::accept(request, exchange, client, call.clone()),
            call,
        );
    }
    match exchange {
        Ok(exchange) if request.method() == Method::POST => {
            let wants_progress =
                exchange.route.rpc == Rpc::Watch && progress::is_wanted(request.headers());
            let body = request.into_body();
            let mut text = Text {
                announced_bytes: body.size_hint().exact().and_then(|n| n.try_into().ok()),
                pieces: body.into_data_stream().map_err(invalid).fuse().boxed(),
            };
            if wants_progress {
                text.pieces = text.pieces.chain(progress_requests()).boxed();
            }
            exchange.answer(text, call).await
        }
        Ok(_) => failed(&refusal(Code::Unimplemented, "Method Not Allowed"), call),
        Err(error) => failed(&error, call),
    }
}

fn progress_requests() -> impl Stream<Item = Result<Bytes, EtcdError>> {
    stream::repeat(()).then(|()| async {
        tokio::time::sleep(progress::INTERVAL).await;
        Ok(Bytes::from_static(br#"{"progress_request":{}}"#))
    })
}

/// A call of which the head has been read: who wants what.
struct Exchange {
    api: Arc<Api>,
    route: Route,
    caller: Caller,
    /// Set while this member relays.
    link: Option<Arc<Link>>,
    /// Set on a WebSocket.
    line_length: Option<LineLength>,
}

impl Exchange {
    fn new(
        api: &Arc<Api>,
        request: &Request<Incoming>,
        client: &Client,
    ) -> Result<Self, EtcdError> {
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let route = below_prefix(&path).and_then(Route::at);
        Ok(Self {
            api: api.clone(),
            route: route.ok_or_else(|| refusal(Code::NotFound, "Not Found"))?,
            caller: caller::of(request.headers(), &client.peer)?,
            link: request.extensions().get().cloned(),
            line_length: None,
        })
    }

    async fn answer(self, text: Text, call: Arc<Call>) -> Sent {
        match (self.respond(text, call.clone()).await, self.route.kind()) {
            (Ok(response), CallType::Unary) => Sending::response(response, call, false),
            // There are clients that take each chunk for one message.
            (Ok(response), _) => Sending::response(response, call, true).map(Sending::unbroken),
            (Err(error), _) => failed(&error, call),
        }
    }

    async fn relay(
        &self,
        link: &Arc<Link>,
        call: &Call,
        requests: Requests,
    ) -> Result<Answer, EtcdError> {
        let (rpc, mut caller) = (self.route.rpc, self.caller.clone());
        match link.route(rpc, &mut caller).await {
            Ok(Some(tunnel)) => relayed::answer((link, tunnel), rpc, &caller, call, requests).await,
            Ok(None) => self.route.answer(&self.api, &caller, call, requests).await,
            Err(error) => relayed::refused(rpc, error),
        }
    }

    async fn respond(&self, text: Text, call: Arc<Call>) -> Result<Response<AnyBody>, EtcdError> {
        let method = self.route.method()?;
        let bytes_max = self.api.context().limits.max_request_bytes + TRANSPORT_OVERHEAD_BYTES;
        let requests = Requests::new(text, method, bytes_max, call.share().clone());
        let answer = match &self.link {
            None => {
                self.route
                    .answer(&self.api, &self.caller, &call, requests)
                    .await?
            }
            Some(link) => self.relay(link, &call, requests).boxed().await?,
        };
        let replies = Replies {
            method,
            call,
            deadline: self.caller.deadline,
            is_inside_line: false,
            line_length: self.line_length.clone(),
        };
        let stream = match answer {
            Answer::One(reply, held) => return replies.one(reply, held).await,
            Answer::Many(stream) => stream,
            Answer::Watch(responses) => replies.parts_of(*responses),
        };
        Ok(replies.many(stream).await)
    }
}

fn failed(error: &EtcdError, call: Arc<Call>) -> Sent {
    sent(errors::response(error), call)
}

/// Waits for something until a deadline, if there is one.
async fn before<T>(
    deadline: Option<Instant>,
    event: impl Future<Output = T>,
) -> Result<T, EtcdError> {
    let Some(deadline) = deadline else {
        return Ok(event.await);
    };
    let in_time = Box::pin(tokio::time::timeout_at(deadline.into(), event)).await;
    in_time.map_err(|_| EtcdError::DeadlineExceeded)
}

/// Translates so many bytes to or from JSON, where that holds up nobody.
async fn translate(
    share: &Share,
    bytes: usize,
    work: impl FnOnce() -> Result<Bytes, EtcdError> + Send + 'static,
) -> Result<Bytes, EtcdError> {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    let aside = async {
        let turn = LARGE_TRANSLATIONS.acquire().await;
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        done.await.map_err(internal)?
    };
    Box::pin(share.working(aside)).await
}
