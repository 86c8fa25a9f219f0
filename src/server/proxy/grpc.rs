//! `grpc-proxy start`.

use super::flags::Flags;
use super::{Failure, addresses, security};
use crate::server::bind::{KEEPALIVE_INTERVAL, KEEPALIVE_MIN_TIME, KEEPALIVE_TIMEOUT};
use crate::server::limits::{connection_limit, reserve_connections};
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use rusd_messages::MemoryBudget;
use rusd_net::Peer;
use rusd_net::listen::gather::GatheringIo;
use rusd_net::listen::handshakes::Handshakes;
use rusd_net::listen::keepalive::KeepAlivePolicy;
use rusd_net::listen::{
    self, Answer, ConnectionService, MakeService, Placement, ServeOptions, boxed,
};
use rusd_process::ServiceState;
use rusd_proxy::{Pings, Proxy, Registration, Settings};
use rusd_rpc::http::{Body, metrics, pprof, refuse_rebound_page};
use rusd_settings::Scheme;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

/// What etcd makes of `--max-send-bytes=0`.
const SEND_BYTES: usize = 2 << 20;
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

pub(super) async fn serve(
    flags: &Flags,
    budget: &'static MemoryBudget,
    threads: Placement,
    stop: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let mut settings = settings(flags, budget)?;
    let url = addresses::listen_url(flags)?;
    let members = security::towards_members(flags)?;
    let dial_grpc = security::dial(&members, &["h2"], |io| Box::new(GatheringIo::new(io)))?;
    let dial_http = security::dial(&members, &["http/1.1"], |io| Box::new(io))?;
    let acceptor = security::towards_clients(flags, &url)?;
    let clients_max = connection_limit(budget)?;
    let tls = || {
        acceptor
            .clone()
            .map(|it| Arc::new(Handshakes::new(it, false, clients_max)))
    };
    let listener = addresses::bind("listen-addr", &url).await?;
    let mut probes = None;
    if let Some(text) = flags.text("metrics-addr") {
        let url = addresses::url("metrics-addr", &text, Scheme::Http)?;
        let needed = || {
            tls().ok_or_else(|| format!("--metrics-addr {url} needs --cert-file and --key-file"))
        };
        let tls = url.scheme().is_tls().then(needed).transpose()?;
        probes = Some((addresses::bind("metrics-addr", &url).await?, tls));
    }
    let endpoints = addresses::endpoints(flags, &members, &listener).await?;
    settings.endpoints = endpoints.into_iter().map(|it| it.url).collect();
    let (address, endpoints) = (listener.describe(), settings.endpoints.join(","));
    tracing::info!(address, endpoints, "started gRPC proxy");
    rusd_process::metrics::init_process();
    let proxy = Proxy::start(settings, dial_grpc, dial_http);
    let app = |has_grpc| -> MakeService {
        let advertised = advertised_host(flags);
        let (proxy, has_pprof) = (proxy.clone(), has_grpc && flags.is_on("enable-pprof"));
        Box::new(move |peer| {
            Box::new(App(Arc::new(Routes {
                proxy: proxy.clone(),
                advertised: advertised.clone(),
                peer,
                has_grpc,
                has_pprof,
            })))
        })
    };
    if let Some((listener, tls)) = probes {
        rusd_messages::spawn(listen::serve(
            Placement::Shared,
            None,
            listener,
            tls,
            app(false),
            options(flags, budget, 2 * reserve_connections()),
            stop.clone(),
        ));
    }
    rusd_process::notify_service_manager(ServiceState::Ready);
    listen::serve(
        threads,
        None,
        listener,
        tls(),
        app(true),
        options(flags, budget, clients_max),
        stop,
    )
    .await;
    Ok(())
}

fn advertised_host(flags: &Flags) -> Option<Arc<str>> {
    let text = flags.text("advertise-client-url")?;
    let url = addresses::url("advertise-client-url", &text, Scheme::Http).ok()?;
    url.host().map(Arc::from)
}

/// All but the endpoints.
fn settings(flags: &Flags, budget: &'static MemoryBudget) -> Result<Settings, &'static str> {
    if flags.text("experimental-leasing-prefix").is_some() {
        return Err(
            "--experimental-leasing-prefix is not supported: remove it, and reads go to the cluster",
        );
    }
    let advertised = flags.text("advertise-client-url");
    let registration = match (
        flags.text("resolver-prefix"),
        flags.get("resolver-ttl"),
        &advertised,
    ) {
        (None, None, _) => None,
        (Some(prefix), Some(ttl_seconds), Some(_)) => Some(Registration {
            prefix,
            ttl_seconds,
        }),
        _ => {
            return Err(
                "to register the proxy, give --resolver-prefix, --resolver-ttl and --advertise-client-url",
            );
        }
    };
    let size = |flag| {
        flags
            .get(flag)
            .map(|bytes: u64| bytes.min(MESSAGE_BYTES_MAX as u64) as usize)
    };
    Ok(Settings {
        budget,
        endpoints: Vec::new(),
        prefixes_locks: flags.is_on("namespace-locks"),
        auto_sync: flags.time("endpoints-auto-sync-interval"),
        pings: flags.time("dial-keepalive-time").map(|interval| Pings {
            interval,
            timeout: flags
                .time("dial-keepalive-timeout")
                .unwrap_or(KEEPALIVE_TIMEOUT),
            while_idle: flags.is_on("permit-without-stream"),
        }),
        namespace: flags.text("namespace"),
        name: dns_lookup::get_hostname().unwrap_or_else(|_| "unknown".to_owned()),
        advertised,
        registration,
        send_bytes_max: size("max-send-bytes").unwrap_or(SEND_BYTES),
        receive_bytes_max: size("max-recv-bytes").filter(|bytes| *bytes < MESSAGE_BYTES_MAX),
        orders_reads: flags.is_on("experimental-serializable-ordering"),
        logs_calls: flags.is_on("experimental-enable-grpc-logging"),
    })
}

fn options(flags: &Flags, budget: &'static MemoryBudget, connections_max: usize) -> ServeOptions {
    ServeOptions {
        budget,
        max_concurrent_streams: flags.get("max-concurrent-streams").unwrap_or(u32::MAX),
        server_ping_interval: flags
            .time("grpc-keepalive-interval")
            .unwrap_or(KEEPALIVE_INTERVAL),
        server_ping_timeout: flags
            .time("grpc-keepalive-timeout")
            .unwrap_or(KEEPALIVE_TIMEOUT),
        keep_alive: KeepAlivePolicy {
            min_interval: flags
                .time("grpc-keepalive-min-time")
                .unwrap_or(KEEPALIVE_MIN_TIME),
        },
        connections: Arc::new(Semaphore::new(connections_max)),
        closes: Default::default(),
    }
}

/// What answers on one connection.
struct App(Arc<Routes>);

struct Routes {
    proxy: Arc<Proxy>,
    /// The host in `--advertise-client-url`.
    advertised: Option<Arc<str>>,
    peer: Arc<Peer>,
    has_grpc: bool,
    has_pprof: bool,
}

impl Routes {
    async fn http(&self, request: Request<()>) -> Response<Body> {
        listen::own_task().await;
        let is_advertised = |name: &str| {
            self.advertised
                .iter()
                .any(|it| it.eq_ignore_ascii_case(name))
        };
        let is_own = |name: &str| self.peer.is_secure || is_advertised(name);
        let remedy = "use an IP address, or the host in --advertise-client-url";
        if let Some(refusal) = refuse_rebound_page(&request, is_own, remedy) {
            return refusal;
        }
        match request.uri().path() {
            "/health" => self.proxy.health(false).await,
            "/proxy/health" => self.proxy.health(true).await,
            "/metrics" => self.proxy.member_metrics().await,
            "/proxy/metrics" => metrics::scrape(request.headers()),
            path if self.has_pprof && path.starts_with(pprof::PREFIX) => {
                pprof::serve(path, request.uri().query().unwrap_or_default()).await
            }
            _ => {
                let mut response = Response::new("404 page not found\n".into());
                *response.status_mut() = StatusCode::NOT_FOUND;
                response
            }
        }
    }
}

impl ConnectionService for App {
    fn has_short_calls(&self) -> bool {
        self.0.has_grpc
    }

    fn stalled(&self) -> BoxFuture<'static, &'static str> {
        Box::pin(std::future::pending())
    }

    fn call(&self, request: Request<Incoming>) -> Answer {
        let routes = self.0.clone();
        if routes.has_grpc
            && request.version() == http::Version::HTTP_2
            && rusd_rpc::grpc::is_grpc(&request)
        {
            return Box::pin(async move {
                Ok(routes
                    .proxy
                    .call(request, &routes.peer.address)
                    .await
                    .map(boxed))
            });
        }
        Box::pin(async move { Ok(routes.http(request.map(drop)).await.map(boxed)) })
    }
}
