//! Sends spans to an OpenTelemetry collector: OTLP over gRPC, in plain text as etcd does.
//!
//! The few messages of the protocol's stable version 1 are declared here, since the crate that has them brings
//! OpenTelemetry's whole SDK along. `tests/go/operations` reads them with the protocol's own definitions.

mod retry;
mod variables;

use futures_util::TryFutureExt;
use http::uri::{PathAndQuery, Uri};
use hyper_util::rt::TokioIo;
use prost::{Message, Oneof};
use rusd_api::observe::steps::Spent;
use rusd_api::observe::traces::{self, DROPPED};
use rusd_messages::Seldom;
use rusd_net::tls::Stream;
use rusd_proto::Code;
use rusd_settings::{Collector, Traces};
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::net::UnixStream;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;
use tracing::warn;
use variables::Variables;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// What is logged of a collector's reason.
const REASON_CHARS_MAX: usize = 256;
const BATCH_SPANS_MAX: usize = 512;
/// How long a span waits for others to be sent with.
const BATCH_DELAY: Duration = Duration::from_millis(20);
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;

/// Switches tracing on. The collector need not be there yet. Must be called inside a tokio runtime.
pub fn start(config: &Traces) -> Result<(), &'static str> {
    let mut variables = Variables::read(|name| std::env::var(name).ok());
    let collector = client(Collector::parse(&config.address)?, &variables);
    let metadata = MetadataMap::from_headers(variables.headers);
    let attributes = &mut variables.attributes;
    attributes.insert("service.name".to_owned(), config.service_name.clone());
    if !config.instance_id.is_empty() {
        attributes.insert("service.instance.id".to_owned(), config.instance_id.clone());
    }
    let attributes = attributes
        .iter()
        .map(|(key, value)| text(key, value))
        .collect();
    let (resource, address) = (Resource { attributes }, config.address.clone());
    let ended = traces::init(config.samples_per_million);
    rusd_messages::spawn(async move {
        let seldom = Seldom::default();
        while let Ok(first) = ended.recv_async().await {
            if ended.len() < BATCH_SPANS_MAX {
                tokio::time::sleep(BATCH_DELAY).await;
            }
            let spans: Vec<Span> = std::iter::once(first)
                .chain(ended.try_iter())
                .take(BATCH_SPANS_MAX)
                .map(|span| Span::from(*span))
                .collect();
            let count = spans.len() as u64;
            let attempt = || {
                let exported = export(
                    collector.clone(),
                    metadata.clone(),
                    resource.clone(),
                    spans.clone(),
                );
                exported.inspect_err(|error| {
                    if let Some(times) = seldom.due("attempt", 1) {
                        warn!(address, times, %error, "cannot send spans to the collector");
                    }
                })
            };
            let (dropped, error) = match retry::with_retries(attempt).await {
                Ok(partial) => (
                    count.min(partial.rejected_spans.try_into().unwrap_or(0)),
                    partial
                        .error_message
                        .chars()
                        .take(REASON_CHARS_MAX)
                        .collect(),
                ),
                Err(error) => (count, error.to_string()),
            };
            DROPPED.inc_by(dropped);
            if dropped > 0 {
                if let Some(spans) = seldom.due("dropped", dropped) {
                    warn!(
                        address,
                        spans, error, "dropped spans that the collector did not accept"
                    );
                }
            } else if !error.is_empty() && seldom.due("warning", 1).is_some() {
                warn!(
                    address,
                    warning = error,
                    "the collector has accepted spans with a warning"
                );
            }
        }
    });
    Ok(())
}

fn client(collector: Collector, variables: &Variables) -> Grpc<Channel> {
    let uri = match &collector {
        Collector::Tcp(host, port) if host.contains(':') => {
            format!("http://[{host}]:{port}").parse().ok()
        }
        Collector::Tcp(host, port) => format!("http://{host}:{port}").parse().ok(),
        Collector::Unix(_) => None,
    };
    let endpoint = Endpoint::from(uri.unwrap_or(Uri::from_static("http://localhost")))
        .connect_timeout(variables.timeout)
        .timeout(variables.timeout);
    let connector = tower::service_fn(move |_| connect(collector.clone()));
    let client = Grpc::new(endpoint.connect_with_connector_lazy(connector));
    match variables.compresses {
        true => client
            .send_compressed(CompressionEncoding::Gzip)
            .accept_compressed(CompressionEncoding::Gzip),
        false => client,
    }
}

async fn connect(collector: Collector) -> io::Result<TokioIo<Box<dyn Stream>>> {
    Ok(TokioIo::new(match collector {
        Collector::Tcp(host, port) => Box::new(rusd_net::connect(&host, port, None).await?),
        Collector::Unix(path) => Box::new(UnixStream::connect(path).await?),
    }))
}

async fn export(
    mut collector: Grpc<Channel>,
    metadata: MetadataMap,
    resource: Resource,
    spans: Vec<Span>,
) -> Result<PartialSuccess, tonic::Status> {
    let scope_spans = ScopeSpans { spans };
    let resource_spans = ResourceSpans {
        resource,
        scope_spans,
    };
    let mut request = tonic::Request::new(ExportRequest { resource_spans });
    *request.metadata_mut() = metadata;
    let codec = ProstCodec::<ExportRequest, ExportResponse>::default();
    let ready = collector.ready().await;
    ready.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
    let response = collector
        .unary(request, PathAndQuery::from_static(EXPORT), codec)
        .await?;
    Ok(response.into_inner().partial_success)
}

impl From<traces::Span> for Span {
    fn from(span: traces::Span) -> Self {
        let id = |id: std::num::NonZero<u64>| id.get().to_be_bytes().to_vec();
        // By OpenTelemetry's conventions a server's span has failed only where the fault is the server's.
        let has_failed = matches!(
            span.code,
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        );
        let mut time = span.started;
        let at_its_end = |step: &Spent| {
            time += step.duration;
            let micros = step.duration.as_micros().try_into().unwrap_or(i64::MAX);
            Event {
                time_unix_ns: unix_ns(time),
                name: step.name.to_owned(),
                attributes: vec![attribute("duration_us", Value::Int(micros))],
            }
        };
        Self {
            events: span.steps.iter().map(at_its_end).collect(),
            trace_id: span.trace_id.to_vec(),
            id: id(span.id),
            parent_id: span.parent_id.map(id).unwrap_or_default(),
            name: span.rpc.path().trim_start_matches('/').to_owned(),
            kind: KIND_SERVER,
            start_unix_ns: unix_ns(span.started),
            end_unix_ns: unix_ns(span.ended),
            attributes: vec![
                text("rpc.system", "grpc"),
                text("rpc.service", span.rpc.service().name()),
                text("rpc.method", span.rpc.name()),
                attribute("rpc.grpc.status_code", Value::Int(span.code as i64)),
                text("client.address", &span.remote),
                text("etcd.request", &span.request),
            ],
            status: has_failed.then_some(Status {
                message: span.error,
                code: STATUS_ERROR,
            }),
        }
    }
}

fn unix_ns(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_nanos().try_into().unwrap_or(u64::MAX)
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::Text(value.to_owned()))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: AnyValue { value: Some(value) },
    }
}

#[derive(Clone, Oneof)]
enum Value {
    #[prost(string, tag = 1)]
    Text(String),
    #[prost(int64, tag = 3)]
    Int(i64),
}

#[derive(Clone, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 3")]
    value: Option<Value>,
}

#[derive(Clone, Message)]
struct KeyValue {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(message, required, tag = 2)]
    value: AnyValue,
}

#[derive(Clone, Message)]
struct Status {
    #[prost(string, tag = 2)]
    message: String,
    #[prost(int32, tag = 3)]
    code: i32,
}

#[derive(Clone, Message)]
struct Event {
    #[prost(fixed64, tag = 1)]
    time_unix_ns: u64,
    #[prost(string, tag = 2)]
    name: String,
    #[prost(message, repeated, tag = 3)]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, Message)]
struct Span {
    #[prost(bytes, tag = 1)]
    trace_id: Vec<u8>,
    #[prost(bytes, tag = 2)]
    id: Vec<u8>,
    #[prost(bytes, tag = 4)]
    parent_id: Vec<u8>,
    #[prost(string, tag = 5)]
    name: String,
    #[prost(int32, tag = 6)]
    kind: i32,
    #[prost(fixed64, tag = 7)]
    start_unix_ns: u64,
    #[prost(fixed64, tag = 8)]
    end_unix_ns: u64,
    #[prost(message, repeated, tag = 9)]
    attributes: Vec<KeyValue>,
    #[prost(message, repeated, tag = 11)]
    events: Vec<Event>,
    #[prost(message, optional, tag = 15)]
    status: Option<Status>,
}

#[derive(Clone, Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = 2)]
    spans: Vec<Span>,
}

#[derive(Clone, Message)]
struct Resource {
    #[prost(message, repeated, tag = 1)]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, Message)]
struct ResourceSpans {
    #[prost(message, required, tag = 1)]
    resource: Resource,
    #[prost(message, required, tag = 2)]
    scope_spans: ScopeSpans,
}

#[derive(Clone, Message)]
struct ExportRequest {
    #[prost(message, required, tag = 1)]
    resource_spans: ResourceSpans,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = 1)]
    rejected_spans: i64,
    #[prost(string, tag = 2)]
    error_message: String,
}

#[derive(Message)]
struct ExportResponse {
    #[prost(message, required, tag = 1)]
    partial_success: PartialSuccess,
}
