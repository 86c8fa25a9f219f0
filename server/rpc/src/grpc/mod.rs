//! gRPC: decode, call [`Api`], map the status. What a request does, what it must meet and how it is
//! counted is the same for every transport, and not here.

mod codec;
mod go_compat;
mod large_reply;
mod metadata;
#[cfg(feature = "otlp")]
pub mod otlp;
pub mod relay;
mod services;
mod status;
mod streams;

pub(crate) use metadata::timeout;

use codec::Framing;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use http_body_util::Either;
use hyper::body::Incoming;
use metadata::Metadata;
use rusd_api::context::TRANSPORT_OVERHEAD_BYTES;
use rusd_api::{Api, CallType, Peer, Rpc, Service};
use rusd_net::listen::memory::{self, Receiving, Sending, Share};
use rusd_net::listen::{self, own_task};
use rusd_proto::EtcdError;
use services::Services;
use std::convert::Infallible;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use tracing::warn;

/// What an answer repeats of a name that does not exist.
const NAME_CHARS_MAX: usize = 256;

/// A service that is called by name and not counted.
type OtherService = BoxCloneSyncService<Request<Received>, Response<Body>, Infallible>;

/// What a client sends.
type Received = Receiving<Incoming>;

/// The body of a response.
type Sent = Sending<Body>;

type Answer = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// The services of this member.
pub struct Grpc {
    api: Arc<Api>,
    /// What a message from a client may have at most.
    message_bytes_max: usize,
    /// Reflection: what etcd does not have.
    others: Vec<(&'static str, OtherService)>,
}

impl Grpc {
    /// etcd's services over `api`, and reflection.
    pub fn new(api: Arc<Api>) -> Self {
        let mut others = Vec::new();
        match reflection() {
            Ok(reflection) => others.extend(reflection),
            Err(error) => warn!(%error, "gRPC reflection is not available"),
        }
        let message_bytes_max = api.context().limits.max_request_bytes + TRANSPORT_OVERHEAD_BYTES;
        Self {
            api,
            message_bytes_max,
            others,
        }
    }
}

/// The services as one connection sees them: its calls carry who is at its other end.
#[derive(Clone)]
pub struct Connection {
    grpc: Arc<Grpc>,
    peer: Arc<Peer>,
    share: Arc<Share>,
}

impl Connection {
    /// For a connection from `peer`, whose messages hold memory of `share`.
    pub fn new(grpc: Arc<Grpc>, peer: Arc<Peer>, share: Arc<Share>) -> Self {
        Self { grpc, peer, share }
    }

    /// Answers one call.
    pub fn call(&self, request: Request<Incoming>, call: Arc<memory::Call>) -> listen::Answer {
        for_listener(self.respond(request, call))
    }

    /// Counts a call that was one too many, for its client.
    pub fn count_overload(&self, request: &Request<Incoming>) {
        if let Ok(metadata) = Metadata::read(request.headers(), &self.peer) {
            self.grpc.api.count_overload(&metadata.caller);
        }
    }

    /// As [`call`](Self::call), without a box.
    fn respond(
        &self,
        request: Request<Incoming>,
        call: Arc<memory::Call>,
    ) -> impl Future<Output = Response<Sent>> + Send + use<> {
        self.respond_with(Metadata::read(request.headers(), &self.peer), request, call)
    }

    fn respond_with(
        &self,
        metadata: Result<Metadata, Status>,
        request: Request<Incoming>,
        call: Arc<memory::Call>,
    ) -> impl Future<Output = Response<Sent>> + Send + use<> {
        let rpc = Rpc::at(request.uri().path());
        let is_stream = rpc.is_none_or(|rpc| rpc.kind() != CallType::Unary);
        let mut is_short = matches!(
            rpc,
            Some(Rpc::Range | Rpc::Put | Rpc::Txn | Rpc::DeleteRange)
        );
        let (mut answer, timed): (Answer, _) = match metadata {
            Err(refusal) => (Box::pin(std::future::ready(Ok(refusal.into_http()))), None),
            Ok(metadata) => {
                is_short &= !metadata.is_compressed;
                self.start(rpc, metadata, request, &call)
            }
        };
        async move {
            if !is_short {
                own_task().await;
            }
            let Ok(response) = match timed {
                Some(services) => services.in_time(&mut answer).await,
                None => answer.await,
            };
            let response = go_compat::as_grpc_go_says(response);
            let response = match is_stream {
                true => streams::attach(response),
                false if response.extensions().is_empty() => response,
                false => streams::attach(large_reply::in_pieces(response)),
            };
            Sending::response(response, call, is_stream)
        }
    }

    /// Hands a call to its service. Also returns the services if the call has a deadline.
    fn start(
        &self,
        rpc: Option<Rpc>,
        mut metadata: Metadata,
        mut request: Request<Incoming>,
        call: &Arc<memory::Call>,
    ) -> (Answer, Option<Arc<Services>>) {
        *request.headers_mut() = metadata.for_tonic();
        let bytes_max = self.grpc.message_bytes_max;
        let expands = metadata.is_compressed && rpc.is_some_and(|rpc| rpc.service() == Service::Kv);
        let request =
            request.map(|body| Receiving::new(body, call.clone(), bytes_max).expanding(expands));
        let Some(rpc) = rpc else {
            return (self.answer_other(request), None);
        };
        if rpc.kind() != CallType::Unary {
            // The client ends a stream at its deadline.
            metadata.caller.deadline = None;
        }
        let has_deadline = metadata.caller.deadline.is_some();
        let (api, share) = (self.grpc.api.clone(), self.share.clone());
        let services = Arc::new(Services::new(api, metadata.caller, share));
        let timed = has_deadline.then(|| services.clone());
        let framing = Framing {
            bytes_max,
            is_compressed: metadata.is_compressed,
        };
        let answer = services.answer(rpc, framing, request);
        (answer, timed)
    }

    /// Reflection, and calls that do not exist.
    fn answer_other(&self, request: Request<Received>) -> Answer {
        let path = request.uri().path();
        let service = path
            .trim_start_matches('/')
            .split('/')
            .next()
            .unwrap_or_default();
        let others = &self.grpc.others;
        if let Some((_, other)) = others.iter().find(|(name, _)| *name == service) {
            return Box::pin(other.clone().oneshot(request));
        }
        let text = if Service::exists(service) {
            let rpc = path.rsplit('/').next().unwrap_or_default();
            format!("unknown method {rpc:.NAME_CHARS_MAX$} for service {service}")
        } else {
            format!("unknown service {service:.NAME_CHARS_MAX$}")
        };
        let response = Status::unimplemented(text).into_http();
        Box::pin(std::future::ready(Ok(response)))
    }
}

fn for_listener(response: impl Future<Output = Response<Sent>> + Send + 'static) -> listen::Answer {
    Box::pin(response.map(|response| Ok(response.map(Either::Left))))
}

/// The answer to a call that is one too many.
pub fn too_many_requests() -> Response<Body> {
    status::status(EtcdError::TooManyRequests).into_http()
}

/// Reflection, under its present name and the one that older tools ask for. etcd does not have it.
fn reflection() -> Result<[(&'static str, OtherService); 2], tonic_reflection::server::Error> {
    let builder = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(rusd_proto::FILE_DESCRIPTOR_SET)
    };
    let (v1, v1alpha) = (builder().build_v1()?, builder().build_v1alpha()?);
    Ok([
        ("grpc.reflection.v1.ServerReflection", OtherService::new(v1)),
        (
            "grpc.reflection.v1alpha.ServerReflection",
            OtherService::new(v1alpha),
        ),
    ])
}

/// Whether a request is gRPC, by its content type.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    request.version() == http::Version::HTTP_2
        && request
            .headers()
            .get(http::header::CONTENT_TYPE)
            .map(HeaderValue::as_bytes)
            .is_some_and(|value| value.starts_with(b"application/grpc"))
}
