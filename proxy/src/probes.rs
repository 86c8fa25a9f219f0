//! The HTTP routes that ask the cluster: health, and the metrics of a member.

use crate::cluster::{ATTEMPT_TIMEOUT, BoxError, authority, within};
use crate::{Proxy, methods, watch};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Full, Limited};
use hyper_util::rt::TokioIo;
use rusd_proto::etcdserverpb::{RangeRequest, RangeResponse};
use std::time::Duration;
use tokio::sync::Semaphore;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
const METRICS_BYTES_MAX: usize = 32 << 20;
/// Scrapes of members that are in flight.
static SCRAPES: Semaphore = Semaphore::const_new(4);

fn respond(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

impl Proxy {
    /// Healthy if a member that has a leader answers a linearizable read, and a watch if `with_watch` is set. A demand
    /// for credentials counts as an answer.
    pub async fn health(&self, with_watch: bool) -> Response<Full<Bytes>> {
        let read = RangeRequest {
            key: self.own_key("health".into()),
            count_only: true,
            ..Default::default()
        };
        let probe = async {
            let _: RangeResponse = self.ask(methods::RANGE, &read).await?;
            if with_watch {
                self.watches.observe(read.key.clone(), Bytes::new()).await?;
            }
            Ok(())
        };
        let failure = within(HEALTH_TIMEOUT, probe)
            .await
            .err()
            .filter(|it| watch::denial(it).is_none());
        let (status, health, reason) = match &failure {
            None => (StatusCode::OK, "true", ""),
            Some(error) => (StatusCode::SERVICE_UNAVAILABLE, "false", error.message()),
        };
        respond(
            status,
            "application/json",
            serde_json::json!({ "health": health, "reason": reason }).to_string(),
        )
    }

    /// The metrics of the first endpoint that answers.
    pub async fn member_metrics(&self) -> Response<Full<Bytes>> {
        let _turn = SCRAPES.acquire().await;
        let mut failures = String::new();
        for url in self.cluster.endpoints() {
            let scraped = tokio::time::timeout(ATTEMPT_TIMEOUT, self.scrape(&url)).await;
            match scraped.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(text) => return respond(StatusCode::OK, "text/plain; version=0.0.4", text),
                Err(error) => failures += &format!("cannot get {url}/metrics: {error}\n"),
            }
        }
        respond(StatusCode::INTERNAL_SERVER_ERROR, "text/plain", failures)
    }

    async fn scrape(&self, url: &str) -> Result<Bytes, BoxError> {
        let io = TokioIo::new((self.dial_http)(url).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await?;
        tokio::spawn(connection);
        let request = Request::get("/metrics").header(HOST, authority(url).as_str());
        let response = sender
            .send_request(request.body(Empty::<Bytes>::new())?)
            .await?;
        if !response.status().is_success() {
            return Err(response.status().to_string().into());
        }
        Ok(Limited::new(response.into_body(), METRICS_BYTES_MAX)
            .collect()
            .await?
            .to_bytes())
    }
}
