//! gRPC: decode, call [`Api`], map the status. What a request does, what it must meet and how it is
//! counted is the same for every transport, and not here.

mod go_compat;
mod health;
mod large_reply;
mod metadata;
#[cfg(feature = "otlp")]
pub mod otlp;
mod services;
mod status;

pub(crate) use metadata::timeout;
// Paths of release 0f808c7.
pub use crate::api::context::{self, Context, TRANSPORT_OVERHEAD_BYTES};

use crate::api::{Api, CallType, Peer, Rpc, Service};
use crate::listen::memory::{self, Receiving, Sending, Share};
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use metadata::Deadline;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::{
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
    lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
};
use rusd_proto::health::health_server::HealthServer;
use rusd_proto::v3electionpb::election_server::ElectionServer;
use rusd_proto::v3lockpb::lock_server::LockServer;
use services::Services;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use tower_service::Service as _;
use tracing::warn;

/// How long after its deadline a call is given up here. Once its message has been read, its answer at the deadline
/// itself comes from [`Api`], which counts it.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);

/// What an answer repeats of a name that does not exist.
const NAME_CHARS_MAX: usize = 256;

/// A service that is called by name and not counted.
type OtherService = BoxCloneSyncService<Request<Received>, Response<Body>, Infallible>;

/// What a client sends.
type Received = Receiving<Incoming>;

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
    services: Arc<Services>,
}

impl Connection {
    /// For a connection from `peer`, whose messages hold memory of `share`.
    pub fn new(grpc: Arc<Grpc>, peer: Arc<Peer>, share: Arc<Share>) -> Self {
        let services = Arc::new(Services::new(grpc.api.clone(), peer, share));
        Self { grpc, services }
    }

    /// Answers one call.
    pub fn call(
        &self,
        mut request: Request<Incoming>,
        call: Arc<memory::Call>,
    ) -> BoxFuture<'static, Response<Sending<Body>>> {
        metadata::shed(request.headers_mut());
        let rpc = Rpc::at(request.uri().path());
        let is_stream = rpc.is_none_or(|rpc| rpc.kind() != CallType::Unary);
        let answer = match (metadata::refusal(request.headers()), rpc) {
            (Some(refusal), _) => Box::pin(std::future::ready(Ok(refusal.into_http()))),
            (None, rpc) => {
                let bytes_max = self.grpc.message_bytes_max;
                let mut request = request.map(|body| Receiving::new(body, call.clone(), bytes_max));
                if is_stream {
                    request.extensions_mut().insert(call.clone());
                }
                match rpc {
                    Some(rpc) => self.answer_in_time(rpc, request),
                    None => self.answer_other(request),
                }
            }
        };
        Box::pin(async move {
            let Ok(response) = answer.await;
            let response = large_reply::in_pieces(go_compat::as_grpc_go_says(response));
            Sending::response(response, call, is_stream)
        })
    }

    /// Answers a call before its deadline, which counts from the arrival of its headers: its message may come late, or
    /// never.
    fn answer_in_time(&self, rpc: Rpc, mut request: Request<Received>) -> Answer {
        let deadline = match rpc.kind() {
            CallType::Unary => Deadline::of(request.headers()),
            CallType::ServerStream | CallType::BidiStream => None,
        };
        let Some(deadline) = deadline else {
            return self.answer(rpc.service(), request);
        };
        request.extensions_mut().insert(deadline);
        let answer = self.answer(rpc.service(), request);
        let given_up = deadline.0.checked_add(DEADLINE_GRACE).unwrap_or(deadline.0);
        Box::pin(async move {
            tokio::time::timeout_at(given_up.into(), answer)
                .await
                .unwrap_or_else(|_| Ok(status::status(EtcdError::DeadlineExceeded).into_http()))
        })
    }

    /// Whoever compresses is answered in kind, whatever else it says it takes: so do gRPC servers in Go.
    fn answer(&self, service: Service, mut request: Request<Received>) -> Answer {
        let is_compressed = metadata::is_compressed(request.headers());
        if is_compressed {
            let headers = request.headers_mut();
            headers.insert("grpc-accept-encoding", HeaderValue::from_static("gzip"));
        }
        macro_rules! served_by {
            ($server:ident) => {{
                let mut server = $server::from_arc(self.services.clone())
                    .max_decoding_message_size(self.grpc.message_bytes_max)
                    .max_encoding_message_size(i32::MAX as usize);
                if is_compressed {
                    server = server
                        .accept_compressed(CompressionEncoding::Gzip)
                        .send_compressed(CompressionEncoding::Gzip);
                }
                Box::pin(server.call(request))
            }};
        }
        match service {
            Service::Health => served_by!(HealthServer),
            Service::Kv => served_by!(KvServer),
            Service::Watch => served_by!(WatchServer),
            Service::Lease => served_by!(LeaseServer),
            Service::Cluster => served_by!(ClusterServer),
            Service::Maintenance => served_by!(MaintenanceServer),
            Service::Auth => served_by!(AuthServer),
            Service::Lock => served_by!(LockServer),
            Service::Election => served_by!(ElectionServer),
        }
    }

    /// Calls that etcd does not have: reflection, and what does not exist.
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
