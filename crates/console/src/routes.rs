//! The paths below `/ui/`.

use crate::assets::Asset;
use crate::{Response, decode, diff};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use rusd_json::errors::{self, internal, invalid, refusal};
use rusd_json::json_response;
use rusd_proto::{Code, EtcdError};
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Two of the largest values in base64, and their key.
const BODY_BYTES_MAX: usize = 3 * decode::VALUE_BYTES_MAX;
/// A body up to this size reserves no memory, so that it never waits for slow uploads.
const SMALL_BODY_BYTES: u64 = 16 * 1024;
/// How long a request may wait for memory, for its body, and for its turn.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The memory of the larger bodies, in bytes.
static BODIES: Semaphore = Semaphore::const_new(BODY_BYTES_MAX);
/// A decoder can take several times the size of its value, so one runs at a time.
static TURN: Semaphore = Semaphore::const_new(1);

/// The program that serves the console.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// A member.
    Server,
    /// `rusdctl console`.
    Rusdctl,
}

/// A problem that the pages show before any login.
#[derive(Clone, Debug, Serialize)]
pub struct Warning {
    /// The problem.
    pub message: String,
    /// How to solve it.
    pub remedy: String,
}

/// The response of `/ui/api/config`.
#[derive(Clone, Debug, Serialize)]
pub struct Config {
    /// The program.
    pub mode: Mode,
    /// Its version.
    pub version: &'static str,
    /// Whether writes are refused.
    pub read_only: bool,
    /// None if that is not known without a request to the cluster.
    pub auth_enabled: Option<bool>,
    /// Set if other sites can use the gateway through a visitor's browser.
    pub exposure: Option<Warning>,
}

/// Whether a path is `/ui` or below it.
pub fn is_console_path(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

/// Whether the caller of [`serve`] must first check the login or the session.
pub fn needs_login(path: &str) -> bool {
    path.starts_with("/ui/api/") && path != "/ui/api/config"
}

/// Serves a request that has passed [`guard::check`](crate::guard::check). The caller then applies
/// [`guard::protect`](crate::guard::protect).
pub async fn serve<B>(request: Request<B>, config: &Config, accepts_gzip: bool) -> Response
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
{
    let outcome = match request.uri().path() {
        "/ui/api/decode" => compute(request, decoded).await,
        "/ui/api/diff" => compute(request, compared).await,
        "/ui/api/config" if is_get(&request) => json(config),
        _ => return serve_file(&request, accepts_gzip),
    };
    outcome.unwrap_or_else(|error| errors::response(&error))
}

/// The part of [`serve`] that needs no state of a member: the embedded files.
pub fn serve_file<B>(request: &Request<B>, accepts_gzip: bool) -> Response {
    let outcome = match request.uri().path() {
        _ if !is_get(request) => Err(refusal(Code::Unimplemented, "Method Not Allowed")),
        "/ui" => Ok(redirect(request.uri().query())),
        path => {
            let name = path.strip_prefix("/ui/").filter(|name| !name.is_empty());
            let asset = Asset::at(name.unwrap_or("index.html"));
            let asset = asset.ok_or_else(|| refusal(Code::NotFound, "Not Found"));
            asset.map(|asset| asset.respond(request.headers(), accepts_gzip))
        }
    };
    outcome.unwrap_or_else(|error| errors::response(&error))
}

fn is_get<B>(request: &Request<B>) -> bool {
    [Method::GET, Method::HEAD].contains(request.method())
}

/// The location is relative, so that it works behind a proxy that adds a prefix.
fn redirect(query: Option<&str>) -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let with_query = query.and_then(|query| HeaderValue::try_from(format!("ui/?{query}")).ok());
    let location = with_query.unwrap_or(HeaderValue::from_static("ui/"));
    response.headers_mut().insert(LOCATION, location);
    response
}

fn json(value: &impl Serialize) -> Result<Response, EtcdError> {
    let text = serde_json::to_vec(value).map_err(internal)?;
    Ok(json_response(StatusCode::OK, text))
}

/// Reads the body of a POST, within a limit of size and time. It must be declared as JSON, which a browser lets
/// another site do only after a CORS preflight.
pub async fn read_json<B>(request: Request<B>, bytes_max: usize) -> Result<Bytes, EtcdError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
{
    if request.method() != Method::POST {
        return Err(refusal(Code::Unimplemented, "Method Not Allowed"));
    }
    let declared = request.headers().get(CONTENT_TYPE);
    let media_type = declared.and_then(|it| it.to_str().ok()?.split(';').next());
    if media_type != Some("application/json") {
        return Err(invalid("the Content-Type must be application/json"));
    }
    let body = Limited::new(request.into_body(), bytes_max).collect();
    match timeout(WAIT_MAX, body).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(invalid(format_args!(
            "the request is larger than {bytes_max} bytes"
        ))),
        Ok(Err(error)) => Err(invalid(error)),
        Err(_) => Err(EtcdError::DeadlineExceeded),
    }
}

async fn compute<B>(
    request: Request<B>,
    work: fn(Values) -> Result<Response, EtcdError>,
) -> Result<Response, EtcdError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
{
    let announced = request.body().size_hint().upper().unwrap_or(u64::MAX);
    let busy = |_| EtcdError::TooManyRequests;
    let mut memory = None;
    if announced > SMALL_BODY_BYTES {
        let reserved = announced.min(BODY_BYTES_MAX as u64) as u32;
        memory = Some(
            timeout(WAIT_MAX, BODIES.acquire_many(reserved))
                .await
                .map_err(busy)?,
        );
    }
    let body = read_json(request, BODY_BYTES_MAX).await?;
    let turn = timeout(WAIT_MAX, TURN.acquire()).await.map_err(busy)?;
    let done = tokio::task::spawn_blocking(move || {
        let _held = (memory, turn);
        work(serde_json::from_slice(&body).map_err(invalid)?)
    });
    done.await.map_err(internal)?
}

/// The request of `decode` or `diff`. As in the gateway, an absent field is empty.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Values {
    key: Option<String>,
    value: Option<String>,
    old: Option<String>,
    new: Option<String>,
}

fn bytes(name: &str, text: Option<String>) -> Result<Vec<u8>, EtcdError> {
    match BASE64_STANDARD.decode(text.unwrap_or_default()) {
        Err(error) => Err(invalid(format_args!("{name} is not base64: {error}"))),
        Ok(bytes) if bytes.len() > decode::VALUE_BYTES_MAX => Err(invalid(format_args!(
            "{name} has {} bytes, and the console decodes at most {}",
            bytes.len(),
            decode::VALUE_BYTES_MAX
        ))),
        Ok(bytes) => Ok(bytes),
    }
}

fn decoded(request: Values) -> Result<Response, EtcdError> {
    let (key, value) = (bytes("key", request.key)?, bytes("value", request.value)?);
    json(&decode::decode(&key, &value))
}

fn compared(request: Values) -> Result<Response, EtcdError> {
    let (old, new) = (bytes("old", request.old)?, bytes("new", request.new)?);
    json(&diff::diff(&bytes("key", request.key)?, &old, &new))
}
