//! HTTP/1.1 on the client port and on `--listen-metrics-urls`: health, version, metrics, the JSON gateway and
//! the web console.

mod console;
pub mod gateway;
pub mod health;
pub mod metrics;
mod origins;
pub mod pprof;

pub use origins::Origins;
pub use origins::refuse_rebound_page;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use health::{Probe, Query};
use http::header::{ALLOW, CONTENT_TYPE, LOCATION, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use rusd_api::{Api, Peer};
use rusd_json::json_response as json;
use rusd_net::listen::Sequel;
use rusd_net::listen::memory::{Call, SMALL_BYTES, Sending};
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

/// The body of an answer that is there at once.
pub type Body = Full<Bytes>;
/// That, or a stream.
pub type AnyBody = UnsyncBoxBody<Bytes, Infallible>;
/// An answer whose memory is counted until it is written.
pub type Sent = Response<Sending<AnyBody>>;

/// The connection that a request came on.
#[derive(Clone)]
pub struct Client {
    /// Who is at its other end.
    pub peer: Arc<Peer>,
    /// What it goes on with as a WebSocket.
    pub sequel: Sequel,
}

/// Which listeners a handler answers on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surface {
    /// The client port.
    Client,
    /// `--listen-metrics-urls`: health and metrics only (P-15).
    Metrics,
}

/// The handlers. Before the member has joined only the metrics surface answers, and it is not ready.
#[derive(Clone, Debug)]
pub struct Http {
    /// Set once the member has joined.
    api: Arc<OnceLock<Arc<Api>>>,
    surface: Surface,
    has_pprof: bool,
    origins: Arc<Origins>,
    has_gateway: bool,
    has_console: bool,
    waiting: health::Waiting,
}

/// As HTTP/2 counts them (RFC 9113, 6.5.2).
fn head_bytes<B>(request: &Request<B>) -> usize {
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| name.as_str().len() + value.len() + 32);
    let uri = request.uri();
    let target = uri.path_and_query().map_or(0, |path| path.as_str().len());
    target + uri.authority().map_or(0, |host| host.as_str().len()) + headers.sum::<usize>()
}

impl Http {
    /// Handlers for one kind of listener.
    pub fn new(api: Arc<OnceLock<Arc<Api>>>, surface: Surface, origins: Arc<Origins>) -> Self {
        Self {
            api,
            surface,
            has_pprof: false,
            origins,
            has_gateway: false,
            has_console: false,
            waiting: health::Waiting::default(),
        }
    }

    /// `--enable-grpc-gateway`.
    pub fn with_gateway(mut self, enabled: bool) -> Self {
        self.has_gateway = enabled;
        self
    }

    /// `--enable-console`. The console is served only where the gateway is.
    pub fn with_console(mut self, enabled: bool) -> Self {
        self.has_console = enabled;
        self
    }

    /// Until the member has joined, it is alive and `/readyz` says why it waits.
    pub fn with_waiting(self, waiting: health::Waiting) -> Self {
        Self { waiting, ..self }
    }

    /// Whether this listener serves the web console.
    pub fn serves_console(&self) -> bool {
        self.has_gateway && self.has_console
    }

    /// Answers a request.
    pub fn call<'a>(
        &'a self,
        mut request: Request<Incoming>,
        client: &'a Client,
        call: Arc<Call>,
    ) -> BoxFuture<'a, Sent> {
        Box::pin(async move {
            // A call may stay for long, and its head with it, which no bound on memory counts.
            if head_bytes(&request) > SMALL_BYTES {
                let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
                return sent(text(status, "the headers are too large\n"), call);
            }
            // Against DNS rebinding, which TLS rules out by itself (P-07).
            if self.surface == Surface::Client
                && !client.peer.is_secure
                && !self.origins.host_allowed(&request)
            {
                let refusal = text(
                    StatusCode::MISDIRECTED_REQUEST,
                    "the host is not in --host-whitelist\n",
                );
                return sent(refusal, call);
            }
            // `--cors` does not apply here: no other site may use the console.
            if self.serves_console() && rusd_console::is_console_path(request.uri().path()) {
                let member = self.api.get().map(|api| api.context()).ok_or(&self.waiting);
                let response = console::answer(request, member, &self.origins, &client.peer);
                return sent(Box::pin(response).await, call);
            }
            let origin = request.headers().get(http::header::ORIGIN).cloned();
            let api = self.api.get();
            let is_gateway =
                self.has_gateway && gateway::below_prefix(request.uri().path()).is_some();
            let is_own = |name: &str| {
                let context = api.map(|api| api.context());
                self.origins.is_own_name(name, &client.peer, context)
            };
            let mut response = if request.method() == Method::OPTIONS
                && self.surface == Surface::Client
            {
                sent(Response::default(), call)
            } else if let Some(refusal) = self.origins.refuse_page(&request, is_gateway, is_own) {
                sent(refusal, call)
            } else if is_gateway && let Some(api) = api {
                self.origins.remove_foreign_cookies(request.headers_mut());
                gateway::answer(api, request, client, call).await
            } else if is_gateway {
                // Only a connection that began with a probe or a page gets here. A new one would wait.
                let status = StatusCode::SERVICE_UNAVAILABLE;
                sent(text(status, "this member serves no client yet\n"), call)
            } else {
                sent(self.route(&request).await, call)
            };
            if self.surface == Surface::Client {
                self.origins.allow(origin, &mut response);
            }
            response
        })
    }

    /// `--enable-pprof`.
    pub fn with_pprof(mut self, enabled: bool) -> Self {
        self.has_pprof = enabled;
        self
    }

    async fn route<B>(&self, request: &Request<B>) -> Response<Body> {
        // Some clients escape what needs none.
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let path = &*path;
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let context = self.api.get().map(|api| api.context());
        // The scrape handler of Prometheus takes every method; monitors ask with HEAD.
        if request.method() != Method::GET && path != "/metrics" && self.serves(path) {
            let mut refusal = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
            refusal
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET"));
            return refusal;
        }
        if path == "/metrics" {
            metrics::show_waiting(context.is_none() && self.waiting.reason().is_some());
        }
        match path {
            "/health" => self.waiting.health(context, &query).await,
            "/metrics" => match self.api.get() {
                Some(api) => {
                    let usage = api.usage_metrics().await;
                    metrics::scrape_with(request.headers(), &usage)
                }
                None => metrics::scrape(request.headers()),
            },
            _ if self.has_pprof && path.starts_with(pprof::PREFIX) => {
                pprof::serve(path, request.uri().query().unwrap_or_default()).await
            }
            "/version" if self.surface == Surface::Client => {
                json(StatusCode::OK, rusd_api::context::versions_json(context))
            }
            "/debug/vars" if self.surface == Surface::Client => metrics::vars(),
            _ => match Probe::at(path) {
                Some(probe) => self.waiting.probe(context, probe, query).await,
                None => self
                    .redirect(request.uri())
                    .unwrap_or_else(|| text(StatusCode::NOT_FOUND, "404 page not found\n")),
            },
        }
    }

    /// Where a path with empty or dot segments leads, as Go's servers tell: a base URL with a slash at its end makes
    /// `//health` of a probe.
    fn redirect(&self, asked: &Uri) -> Option<Response<Body>> {
        let mut segments = Vec::new();
        for segment in asked.path().split('/') {
            match segment {
                "" | "." => {}
                ".." => drop(segments.pop()),
                segment => segments.push(segment),
            }
        }
        let mut to = format!("/{}", segments.join("/"));
        let is_gateway = self.has_gateway && gateway::below_prefix(&to).is_some();
        // The path of a handler with a slash behind it is another path.
        if asked.path().ends_with('/') || !(is_gateway || self.serves(&to)) {
            return None;
        }
        if let Some(query) = asked.query() {
            to = format!("{to}?{query}");
        }
        let location = HeaderValue::try_from(to).ok()?;
        let mut response = text(StatusCode::TEMPORARY_REDIRECT, "");
        response.headers_mut().insert(LOCATION, location);
        Some(response)
    }

    /// Whether there is something at a path.
    fn serves(&self, path: &str) -> bool {
        match path {
            "/health" | "/metrics" => true,
            "/version" | "/debug/vars" => self.surface == Surface::Client,
            _ => Probe::at(path).is_some(),
        }
    }
}

fn whole(response: Response<Body>) -> Response<AnyBody> {
    response.map(BodyExt::boxed_unsync)
}

fn sent(response: Response<Body>, call: Arc<Call>) -> Sent {
    Sending::response(whole(response), call, false)
}

fn answer(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Body> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let response = answer(status, "text/plain; charset=utf-8", body);
    match status.is_client_error() || status.is_server_error() {
        true => not_sniffed(response),
        false => response,
    }
}

/// Tells browsers to take a response for the text that it is, as Go's servers do with errors.
fn not_sniffed(mut response: Response<Body>) -> Response<Body> {
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
