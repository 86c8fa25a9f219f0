//! One HTTP/2 connection to a healthy member, and the calls that are sent on it.

use super::{LOST, Relay, Responses, refuse};
use crate::grpc::status::error;
use bytes::Bytes;
use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, TryStreamExt};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rusd_api::dial::Purpose;
use rusd_api::relaying::core::{Carriage, finds_no_user};
use rusd_api::{ApiVersion, Caller, Peer, Rpc, refusal};
use rusd_messages::MemberId;
use rusd_messages::watch::SHARED_METADATA;
use rusd_net::listen::{CONNECTION_WINDOW_BYTES, HEADERS_BYTES_MAX};
use rusd_proto::EtcdError;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::OwnedSemaphorePermit;
use tonic::body::Body;
use tonic::{Code, Status};

/// In a request, the revision that the healthy member must have. In a response, the one that it has.
pub(super) const REVISION: &str = "rusd-revision";
/// Marks a request that only checks its caller. The status message of the response is the user.
pub(super) const AUTHORIZE: &str = "rusd-authorize";
/// `grpc-timeout` has at most eight digits.
const TIMEOUT_MS_MAX: u128 = 99_999_999;

/// The encoded messages that a client sends in one call.
pub(crate) enum Requests {
    One(Bytes),
    Many(BoxStream<'static, Result<Bytes, EtcdError>>),
}

/// See the module. The connection closes when this is dropped.
pub(crate) struct Tunnel {
    pub(super) relay: Arc<Relay>,
    pub(super) member: MemberId,
    pub(super) carriage: Carriage,
    /// The leader when it was opened.
    leader: Option<MemberId>,
    has_failed: AtomicBool,
    sender: http2::SendRequest<Body>,
    _slot: OwnedSemaphorePermit,
}

impl Tunnel {
    /// `meanwhile` runs for as long as the connection is open.
    pub(super) async fn open(
        relay: &Arc<Relay>,
        member: MemberId,
        client: &Peer,
        purpose: Purpose,
        meanwhile: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Self> {
        let slot = relay.connections.clone().try_acquire_owned();
        let slot = slot
            .map_err(|_| io::Error::other("this member is at its limit of client connections"))?;
        let context = relay.api.context();
        let leader = context.status.raft.leader();
        let (io, carriage) = relay
            .dialer
            .dial(member, client, relay.floor(), purpose)
            .await?;
        let window_bytes = context.budget.clients.call_buffer;
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(2 * context.limits.election_timeout)
            .keep_alive_timeout(context.limits.request_timeout)
            .initial_stream_window_size(u32::try_from(window_bytes).ok())
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_send_buf_size(window_bytes)
            .max_header_list_size(HEADERS_BYTES_MAX)
            .handshake(TokioIo::new(io));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        rusd_messages::spawn(async move {
            tokio::select! {
                _closed = connection => {}
                () = meanwhile.then(|()| std::future::pending()) => {}
            }
        });
        Ok(Self {
            relay: relay.clone(),
            member,
            carriage,
            leader,
            has_failed: AtomicBool::new(false),
            sender,
            _slot: slot,
        })
    }

    /// An election is the first sign of a frozen or partitioned leader.
    pub(super) fn has_leader_changed(&self) -> bool {
        let leader = self.relay.api.context().status.raft.leader();
        leader.is_some() && leader != self.leader
    }

    pub(super) fn takes_calls(&self) -> bool {
        !self.has_failed.load(Ordering::Relaxed)
            && !self.sender.is_closed()
            && !self.has_leader_changed()
    }

    pub(super) fn hides_user(&self, caller: &Caller) -> bool {
        self.carriage.hides_user(caller.token.is_some())
    }

    /// The user of a caller who may make this call.
    pub(super) async fn authorize(&self, rpc: Rpc, caller: &Caller) -> Result<Arc<str>, EtcdError> {
        let mut headers = metadata(caller);
        headers.insert(AUTHORIZE, HeaderValue::from_static("true"));
        let response = self.send(rpc, headers, Body::empty()).await?;
        let verdict = Status::from_header_map(response.headers()).ok_or(LOST)?;
        Ok(verdict.message().into())
    }

    /// The inner error is the refusal of a caller whose user the tunnel hides. No other peer would know it either.
    pub(super) async fn call(
        self: Arc<Self>,
        rpc: Rpc,
        caller: &Caller,
        requests: Requests,
    ) -> Result<Result<Responses, EtcdError>, EtcdError> {
        let unreadable = Arc::new(OnceLock::new());
        let body = match requests {
            Requests::One(request) => Body::new(Full::new(prefixed(&request, 0))),
            Requests::Many(requests) => {
                let unreadable = unreadable.clone();
                let frames = requests
                    .map_ok(|request| Frame::data(prefixed(&request, 0)))
                    .map_err(move |error: EtcdError| unreadable.get_or_init(|| error).clone());
                Body::new(StreamBody::new(frames))
            }
        };
        let response = match self.send(rpc, metadata(caller), body).await {
            Err(error) if self.hides_user(caller) && finds_no_user(&error.to_string()) => {
                return Ok(Err(refuse()));
            }
            response => response.map_err(|error| unreadable.get().cloned().unwrap_or(error))?,
        };
        self.relay.raise_floor(revision(response.headers()));
        let body = response.into_body();
        Ok(Ok(Responses::new(self, rpc, caller, body, unreadable)))
    }

    /// Fails with the refusal only if the healthy member has not begun the call.
    async fn send(
        &self,
        rpc: Rpc,
        mut headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>, EtcdError> {
        headers.insert(REVISION, self.relay.floor().into());
        let request = Request::post(format!("http://relay{}", rpc.path())).body(body);
        let mut request = request.map_err(|_| refusal())?;
        *request.headers_mut() = headers;
        let mut sender = self.sender.clone();
        let failure = match sender.try_send_request(request).await {
            Ok(response) => match Status::from_header_map(response.headers()) {
                Some(status) if status.code() != Code::Ok => error(status),
                _ => return Ok(response),
            },
            Err(mut failure) => failure.take_message().map_or(LOST, |_unsent| refusal()),
        };
        if failure == LOST || failure == refusal() {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        Err(failure)
    }
}

/// The value of [`REVISION`], or 0.
pub(super) fn revision(headers: &HeaderMap) -> i64 {
    let value = headers
        .get(REVISION)
        .and_then(|it| it.to_str().ok()?.parse().ok());
    value.unwrap_or(0)
}

/// The start of a message behind gRPC's prefix. So many more bytes of it follow.
pub(super) fn prefixed(start: &[u8], rest_bytes: usize) -> Bytes {
    let length = u32::try_from(start.len() + rest_bytes).unwrap_or(u32::MAX);
    [&[0], &length.to_be_bytes()[..], start].concat().into()
}

/// The headers from which the healthy member reads the same caller. No other header of the client is passed on.
fn metadata(caller: &Caller) -> HeaderMap {
    let mut headers = HeaderMap::new();
    // A malformed token stays as an empty one, so that the certificate does not name the user.
    let mut add = |name: &'static str, value: &[u8]| {
        headers.insert(
            name,
            HeaderValue::from_bytes(value).unwrap_or(HeaderValue::from_static("")),
        );
    };
    add("content-type", b"application/grpc");
    if let Some(token) = &caller.token {
        add("token", token);
    }
    if caller.requires_leader {
        add("hasleader", b"true");
    }
    if caller.shares_events {
        add(SHARED_METADATA, b"true");
    }
    if let Some(version) = caller.api_version.known() {
        add("client-api-version", version.as_bytes());
    } else if caller.api_version == ApiVersion::NotText {
        add("client-api-version", b"\xff");
    }
    if let Some(parent) = &caller.trace {
        add("traceparent", parent.header().as_bytes());
    }
    let left_ms = caller
        .deadline
        .map(|it| it.saturating_duration_since(Instant::now()).as_millis() + 1);
    if let Some(left_ms) = left_ms.filter(|it| *it <= TIMEOUT_MS_MAX) {
        add("grpc-timeout", format!("{left_ms}m").as_bytes());
    }
    headers
}
