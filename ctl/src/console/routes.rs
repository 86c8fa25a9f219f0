//! The HTTP side of the console: guards, the session exchange, and JSON for the forwarded calls.

use super::Console;
use super::calls::Call;
use super::upstream::Failure;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use prost_reflect::MessageDescriptor;
use rusd_console::{Config, Mode, guard, progress, read_json};
use rusd_json::errors::{self, invalid, refusal};
use rusd_json::{json, json_response};
use rusd_proto::{Code, EtcdError};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Instant;
use tonic::metadata::AsciiMetadataValue;

const SESSION_HEADER: &str = "x-rusd-session";
const TOKEN_BYTES_MAX: usize = 1024;
/// etcd's recommended maximum of `--max-request-bytes`, in base64.
const REQUEST_BYTES_MAX: usize = 16 << 20;

type Response = http::Response<UnsyncBoxBody<Bytes, Infallible>>;

fn whole(response: rusd_console::Response) -> Response {
    response.map(BodyExt::boxed_unsync)
}

/// A refusal by rusdctl itself. The reason tells the page that no login helps.
fn own_refusal(code: Code, reason: &str, message: &str) -> Response {
    let body = json!({ "code": code as i32, "message": message, "reason": reason });
    let status = errors::status(&refusal(code, message));
    whole(json_response(status, body.to_string()))
}

fn no_session() -> Response {
    let message = "there is no session: open the newest URL that rusdctl console has printed";
    own_refusal(Code::Unauthenticated, "session", message)
}

impl Console {
    pub(super) async fn respond(&self, request: Request<Incoming>) -> Response {
        let mut response = match guard::check(&request, |_| false) {
            Ok(()) => match self.route(request).await {
                Ok(response) => response,
                Err(error) => whole(errors::response(&error)),
            },
            Err(refusal) => whole(refusal.response("use the URL that rusdctl console has printed")),
        };
        guard::protect(response.headers_mut());
        response
    }

    async fn route(&self, request: Request<Incoming>) -> Result<Response, EtcdError> {
        let path = request.uri().path();
        let secret = request.headers().get(SESSION_HEADER);
        let has_session = secret.is_some_and(|it| {
            self.sessions
                .borrow_mut()
                .renew(it.as_bytes(), Instant::now())
        });
        let is_page = rusd_console::is_console_path(path) && !rusd_console::needs_login(path);
        match path {
            "/" => {
                let mut response = whole(json_response(StatusCode::TEMPORARY_REDIRECT, "{}"));
                let location = HeaderValue::from_static("ui/");
                response.headers_mut().insert(LOCATION, location);
                Ok(response)
            }
            "/ui/api/session" => self.open_session(request).await,
            _ if !has_session && !is_page => Ok(no_session()),
            _ if rusd_console::is_console_path(path) => {
                let config = Config {
                    mode: Mode::Rusdctl,
                    version: env!("CARGO_PKG_VERSION"),
                    read_only: self.read_only,
                    auth_enabled: None,
                    exposure: None,
                };
                // Compression gains nothing on loopback.
                Ok(whole(rusd_console::serve(request, &config, false).await))
            }
            _ => match path.strip_prefix("/v3/").and_then(Call::at) {
                Some(call) => self.forward(call, request).await,
                None => Err(refusal(
                    Code::NotFound,
                    "rusdctl console does not forward this path",
                )),
            },
        }
    }

    async fn open_session(&self, request: Request<Incoming>) -> Result<Response, EtcdError> {
        let body = read_json(request, TOKEN_BYTES_MAX).await?;
        let body: Value = serde_json::from_slice(&body).map_err(invalid)?;
        let token = body["token"].as_str().unwrap_or_default();
        let Some(session) = self.sessions.borrow_mut().open(token, Instant::now()) else {
            return Ok(no_session());
        };
        self.announce();
        let endpoints = self.upstream.settings.endpoints.iter();
        let body = json!({
            "session": session,
            "user": self.upstream.user.as_ref().map(|it| &it.0),
            "endpoints": endpoints.map(ToString::to_string).collect::<Vec<_>>(),
        });
        Ok(whole(json_response(StatusCode::OK, body.to_string())))
    }

    async fn forward(
        &self,
        mut call: Call,
        request: Request<Incoming>,
    ) -> Result<Response, EtcdError> {
        call.wants_progress =
            call.method.name() == "Watch" && progress::is_wanted(request.headers());
        let token = request.headers().get(AUTHORIZATION);
        let token = token.map(|it| AsciiMetadataValue::try_from(it.as_bytes()));
        let token = token.transpose().map_err(invalid)?;
        let body = read_json(request, REQUEST_BYTES_MAX).await?;
        let request = json::read(call.method.input(), &body)?;
        let is_read = (call.is_read)(&request);
        if self.read_only && !is_read {
            let message = "this call writes, and rusdctl console runs with --read-only";
            return Ok(own_refusal(Code::PermissionDenied, "read-only", message));
        }
        let (upstream, token, of) = (&self.upstream, token.as_ref(), call.method.output());
        let response = match call.method.full_name() {
            "rusdpb.Insight.Doctor" => self.insight.doctor(upstream, request, token).await?,
            "rusdpb.Insight.Metrics" => {
                self.insight
                    .metrics(upstream, &call, request, token)
                    .await?
            }
            _ if call.method.is_server_streaming() => {
                let (first, rest) = match upstream.call(&call, request, token).await {
                    Ok(responses) => responses,
                    Err(Failure { error, .. }) => {
                        return Ok(whole(json_response(
                            errors::status(&error),
                            errors::line(&error),
                        )));
                    }
                };
                let responses = stream::iter([Ok(first)]).chain(rest);
                let frames = responses.map(move |it| Ok(Frame::data(line(&of, it))));
                let body = StreamBody::new(frames).boxed_unsync();
                return Ok(rusd_json::stream_response(body));
            }
            _ => match upstream.call(&call, request, token).await {
                Ok((response, _)) => response,
                // By this code alone, the page would say that the write may have been applied.
                Err(it)
                    if !is_read && !it.may_be_applied && it.error.code() == Code::Unavailable =>
                {
                    return Ok(own_refusal(
                        Code::Unavailable,
                        "not-applied",
                        &it.error.to_string(),
                    ));
                }
                Err(failure) => return Err(failure.error),
            },
        };
        let mut text = Vec::new();
        json::write(of, response, &mut text)?;
        Ok(whole(json_response(StatusCode::OK, text)))
    }
}

/// One response of a stream, as the gateway writes it.
fn line(of: &MessageDescriptor, response: Result<Bytes, EtcdError>) -> Bytes {
    let mut text = br#"{"result":"#.to_vec();
    if let Err(error) = response.and_then(|it| json::write(of.clone(), it, &mut text)) {
        return errors::line(&error);
    }
    text.extend_from_slice(b"}\n");
    text.into()
}
