//! `POST /rusd/membership`: two processes with `--auto-membership` exchange their reports.
//!
//! Both bodies are signed with the shared token, which is never sent. The response's signature also covers the
//! request's, and so its nonce.

use super::handshake::{Refusal, refusal};
use super::responses::{Answer, PeerBody, json, text};
use super::server::{RequestBody, collect};
use super::{dial, join};
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use rusd_messages::ClusterId;
use rusd_net::tls::Connector;
use rusd_proto::member_json::MemberJson;
use rusd_settings::EtcdUrl;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const PATH: &str = "/rusd/membership";
const SIGNATURE: HeaderName = HeaderName::from_static("x-rusd-signature");
const NONCE: HeaderName = HeaderName::from_static("x-rusd-nonce");
const REPORT_BYTES_MAX: usize = 256 << 10;
/// After this time a name is resolved again.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(15);
/// The body of [`not_started`].
pub(super) const NOT_STARTED: &str = "the member has not started\n";
const WRONG_TOKEN: Refusal = refusal(
    StatusCode::UNAUTHORIZED,
    "it has another --auto-membership-token",
);
const NO_REPORT: Refusal = refusal(
    StatusCode::BAD_REQUEST,
    "it cannot read this member's report",
);

/// Who has responded.
pub enum Greeted {
    /// A member with `--auto-membership`, and its report.
    Report(Bytes),
    /// A member that does not know the route.
    Manual(ClusterId, Vec<MemberJson>),
}

/// Both ends of the exchange.
pub struct Greeter {
    key: hmac::Key,
    /// With the time of their dial. A TLS handshake for each poll would starve a member that is short of CPU.
    idle: Mutex<HashMap<Address, (Instant, dial::Connection)>>,
}

/// A URL, and the one address of its host to dial.
pub(crate) type Address = (EtcdUrl, Option<IpAddr>);

fn signed(direction: &str, context: &HeaderValue, body: &[u8]) -> Vec<u8> {
    [direction.as_bytes(), context.as_bytes(), body].join(&b'\n')
}

impl Greeter {
    /// `token` is that of `--auto-membership-token`.
    pub fn new(token: &str) -> Self {
        let key = hmac::Key::new(
            hmac::HMAC_SHA256,
            format!("rusd membership {token}").as_bytes(),
        );
        Self {
            key,
            idle: Mutex::default(),
        }
    }

    fn idle(&self) -> MutexGuard<'_, HashMap<Address, (Instant, dial::Connection)>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain(|_, (dialed, it)| dialed.elapsed() < CONNECTION_AGE_MAX && !it.is_closed());
        idle
    }

    /// Whether the request is a greeting.
    pub fn serves<B>(request: &Request<B>) -> bool {
        request.method() == Method::POST && request.uri().path() == PATH
    }

    fn sign(&self, message: &[u8]) -> HeaderValue {
        // Base64 is always a valid header value.
        HeaderValue::try_from(STANDARD.encode(hmac::sign(&self.key, message)))
            .unwrap_or(HeaderValue::from(0))
    }

    /// The signature, if it is valid.
    fn verify<'a>(
        &self,
        headers: &'a HeaderMap,
        message: &[u8],
    ) -> Result<&'a HeaderValue, Refusal> {
        let is_valid = |it: &&HeaderValue| {
            STANDARD
                .decode(it)
                .is_ok_and(|tag| hmac::verify(&self.key, message, &tag).is_ok())
        };
        headers.get(SIGNATURE).filter(is_valid).ok_or(WRONG_TOKEN)
    }

    /// `exchange` takes the caller's report, and returns this member's.
    pub async fn answer(
        &self,
        request: Request<impl RequestBody>,
        exchange: impl FnOnce(&[u8]) -> Option<String>,
    ) -> Response<PeerBody> {
        let (head, body) = request.into_parts();
        let answer: Answer = collect(body, REPORT_BYTES_MAX).await.and_then(|body| {
            let nonce = head.headers.get(NONCE).ok_or(WRONG_TOKEN)?;
            let theirs = self.verify(&head.headers, &signed("request", nonce, &body))?;
            let report = exchange(&body).ok_or(NO_REPORT)?;
            let signature = self.sign(&signed("response", theirs, report.as_bytes()));
            let mut response = json(report);
            response.headers_mut().insert(SIGNATURE, signature);
            Ok(response)
        });
        answer.unwrap_or_else(|refusal| text(refusal.status, format!("{}\n", refusal.body)))
    }

    /// Whether the process at `url` rejects this token. The request has no report, so it changes nothing there.
    pub async fn is_rejected_at(
        &self,
        connector: &Connector,
        url: EtcdUrl,
        timeout: Duration,
    ) -> bool {
        let greeted = self.greet(connector, (url, None), Bytes::new(), timeout);
        matches!(tokio::time::timeout(timeout, greeted).await, Ok(Err(error)) if error == WRONG_TOKEN.body)
    }

    /// The caller bounds the whole exchange. `timeout` is for a dial.
    pub async fn greet(
        &self,
        connector: &Connector,
        address: Address,
        report: Bytes,
        timeout: Duration,
    ) -> Result<Greeted, String> {
        let (url, connector) = (&address.0, &connector.clone().at(address.1));
        let nonce = HeaderValue::from(rand::random::<u64>());
        let signature = self.sign(&signed("request", &nonce, &report));
        let headers = HeaderMap::from_iter([(NONCE, nonce), (SIGNATURE, signature.clone())]);
        let exchange = async {
            let request = dial::compose(headers, url, Method::POST, PATH, report)?;
            let kept = self.idle().remove(&address);
            let (dialed, mut connection) = match kept {
                Some(kept) => kept,
                None => (
                    Instant::now(),
                    dial::connect(connector, url, timeout).await?,
                ),
            };
            connection.ready().await?;
            let response = connection.send_request(request).await?;
            let (status, headers) = (response.status(), response.headers().clone());
            let body = dial::body(response, REPORT_BYTES_MAX).await?;
            self.idle().insert(address.clone(), (dialed, connection));
            Ok::<_, dial::DialError>((status, headers, body))
        };
        match exchange.await.map_err(|error| error.to_string())? {
            (StatusCode::OK, headers, body) if headers.contains_key(SIGNATURE) => {
                self.verify(&headers, &signed("response", &signature, &body))
                    .map_err(|it| it.body)?;
                Ok(Greeted::Report(body))
            }
            (StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, ..) => {
                let found = join::ask(connector, url, timeout).await?;
                Ok(Greeted::Manual(found.cluster, found.members))
            }
            (status, ..) => {
                let known = [WRONG_TOKEN, NO_REPORT]
                    .into_iter()
                    .find(|it| it.status == status);
                Err(known.map_or(
                    format!("it is no member: its response has status {status}"),
                    |it| it.body.to_owned(),
                ))
            }
        }
    }
}

/// The response to other requests, while this process has no member.
pub fn not_started() -> Response<PeerBody> {
    text(StatusCode::SERVICE_UNAVAILABLE, NOT_STARTED.to_owned())
}
