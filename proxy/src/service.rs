//! Routes gRPC calls. A call that needs no change is forwarded as bytes.

use crate::cluster::{Caller, Cluster, Request};
use crate::keep_alive::KeepAlives;
use crate::methods::{self, Record};
use crate::namespace::{Grants, Namespace};
use crate::ordering::ReadOrder;
use crate::reply::{self, Reply, Source};
use crate::watch::Watches;
use crate::wire::{self, Requests};
use crate::{Dial, Settings};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::MemberListResponse;
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::Status;

/// Open calls of all clients.
const CALLS_MAX: usize = 200_000;
/// What the large requests of all clients may hold.
const REQUEST_BYTES_MAX: usize = 256 << 20;
/// They describe the bytes between client and proxy.
static HOP_HEADERS: [HeaderName; 3] = [
    HeaderName::from_static("grpc-encoding"),
    HeaderName::from_static("grpc-accept-encoding"),
    http::header::CONTENT_LENGTH,
];

/// The gRPC proxy.
pub struct Proxy {
    pub(crate) settings: Settings,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) namespace: Option<Namespace>,
    pub(crate) dial_http: Dial,
    grants: Grants,
    order: Option<ReadOrder>,
    pub(crate) watches: Arc<Watches>,
    pub(crate) proxies: Mutex<MemberListResponse>,
    keep_alives: Arc<KeepAlives>,
    calls: Arc<Semaphore>,
    request_memory: Arc<Semaphore>,
}

impl Proxy {
    /// Starts a proxy on the current runtime. It connects when it is first called.
    pub fn start(settings: Settings, dial_grpc: Dial, dial_http: Dial) -> Arc<Self> {
        crate::metrics::init();
        let cluster = Arc::new(Cluster::new(&settings, dial_grpc));
        let namespace = settings
            .namespace
            .as_deref()
            .map(|prefix| Namespace::new(prefix, !settings.prefixes_locks));
        let memory = settings.budget.limit;
        let request_bytes = memory
            .scale_usize(REQUEST_BYTES_MAX)
            .max(2 * settings.send_bytes_max);
        let proxy = Arc::new(Self {
            grants: Grants::default(),
            order: settings.orders_reads.then(ReadOrder::default),
            watches: Arc::new(Watches::new(
                cluster.clone(),
                namespace.clone(),
                settings.send_bytes_max,
                settings.budget,
            )),
            keep_alives: Arc::new(KeepAlives::new(cluster.clone())),
            calls: Arc::new(Semaphore::new(memory.scale_usize(CALLS_MAX))),
            request_memory: Arc::new(Semaphore::new(request_bytes)),
            proxies: Mutex::default(),
            settings,
            cluster,
            namespace,
            dial_http,
        });
        rusd_messages::spawn(proxy.cluster.clone().leave_silent_members());
        rusd_messages::spawn(proxy.clone().sync_endpoints());
        rusd_messages::spawn(proxy.clone().stay_registered());
        rusd_messages::spawn(proxy.clone().follow_proxies());
        proxy
    }

    /// Answers a gRPC call of the client at `remote`.
    pub fn call<'a>(
        &'a self,
        request: http::Request<Incoming>,
        remote: &'a (dyn Display + Sync),
    ) -> BoxFuture<'a, Response<Reply>> {
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let path = head
                .uri
                .into_parts()
                .path_and_query
                .unwrap_or_else(|| PathAndQuery::from_static("/"));
            let slot = self.calls.clone().try_acquire_owned().ok();
            let record = Record::start(
                path.as_str(),
                slot,
                self.settings.logs_calls.then(|| remote.to_string()),
            );
            if record.slot.is_none() {
                return reply::respond(Err(wire::status(EtcdError::TooManyRequests)), record);
            }
            for name in &HOP_HEADERS {
                head.headers.remove(name);
            }
            let requests = Requests::new(
                body,
                self.settings.send_bytes_max,
                self.request_memory.clone(),
            );
            reply::respond(self.route(path, head.headers, requests).await, record)
        })
    }

    /// The rare routes are boxed, to keep the future of a forwarded call small.
    async fn route(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
        requests: Requests,
    ) -> Result<Source, Status> {
        let caller = || Caller::of(&headers);
        let message = match path.as_str() {
            methods::WATCH => return Ok(Source::Stream(self.watches.serve(caller(), requests))),
            methods::KEEP_ALIVE => {
                return Ok(Source::Stream(self.keep_alives.serve(caller(), requests)));
            }
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
            | "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" => {
                return Ok(self.forward_each(path, headers, requests));
            }
            _ => requests.only().await?,
        };
        if let (methods::MEMBER_LIST, Some(url)) = (path.as_str(), &self.settings.advertised) {
            return Ok(Source::One(Some(wire::encode(&self.list_proxies(url)))));
        }
        let request = Request {
            path,
            headers,
            message,
        };
        if self.namespace.is_some()
            || self.order.is_some()
            || self.settings.receive_bytes_max.is_some()
        {
            return Box::pin(self.forward_messages(request)).await;
        }
        self.cluster.forward(&request).await.map(Source::Member)
    }

    /// Forwards a call whose messages may have to be read or changed.
    async fn forward_messages(&self, mut request: Request) -> Result<Source, Status> {
        let (cluster, mut outward) = (&self.cluster, None);
        if let Some(namespace) = &self.namespace {
            if let methods::GRANT | methods::REVOKE | methods::LEASES = request.path.as_str() {
                let response = Box::pin(namespace.lease_call(cluster, &self.grants, &request));
                return Ok(Source::One(Some(response.await?)));
            }
            if namespace.guards(request.path.as_str()) {
                let response = Box::pin(namespace.acquire(cluster, request));
                return Ok(Source::One(Some(response.await?)));
            }
            outward = Some((namespace.clone(), namespace.translate(&mut request)?));
        }
        let (first, call) = match &self.order {
            Some(order) if ReadOrder::covers(request.path.as_str()) => {
                Box::pin(order.call(cluster, request)).await?
            }
            _ => (None, cluster.forward(&request).await?),
        };
        let rest = stream::try_unfold(call, |mut call| async move {
            Ok::<_, Status>(call.message().await?.map(|it| (it, call)))
        });
        let all = stream::iter(first.map(Ok)).chain(rest);
        let translated = all.map(move |response| match &outward {
            Some((namespace, rewrite)) => rewrite(namespace, response?),
            None => response,
        });
        Ok(Source::Stream(translated.boxed()))
    }

    /// Forwards each request of a stream as a call of its own.
    fn forward_each(&self, path: PathAndQuery, headers: HeaderMap, requests: Requests) -> Source {
        let cluster = self.cluster.clone();
        let responses = requests.into_stream().and_then(move |message| {
            let cluster = cluster.clone();
            let request = Request {
                path: path.clone(),
                headers: headers.clone(),
                message,
            };
            async move { cluster.forward(&request).await?.only().await }
        });
        Source::Stream(responses.boxed())
    }
}
