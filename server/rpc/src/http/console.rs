//! The web console at `/ui/`.

use super::health::Waiting;
use super::origins::HOST_REMEDY;
use super::{Body, Origins, gateway, metrics};
use crate::grpc::relay::Link;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode};
use hyper::body::Incoming;
use rusd_api::{Context, Peer, Rpc};
use rusd_console::{Config, Mode, Warning, guard};
use rusd_doctor::observed::Exposure;
use rusd_json::errors;
use rusd_proto::{Code, EtcdError};
use std::sync::Arc;

/// `member` is the error until the member serves clients.
pub(super) async fn answer(
    request: Request<Incoming>,
    member: Result<&Context, &Waiting>,
    origins: &Origins,
    peer: &Arc<Peer>,
) -> Response<Body> {
    let known = member.map_or_else(|it| it.opened.get().map(Arc::as_ref), Some);
    let is_own = |name: &str| origins.is_own_name(name, peer, known);
    let mut response = match (guard::check(&request, is_own), member) {
        (Ok(()), Ok(context)) => match serve(request, context, origins, peer).await {
            Ok(response) => response,
            Err(error) => errors::response(&error),
        },
        (Ok(()), Err(waiting)) => serve_while_waiting(&request, waiting),
        (Err(refusal), _) => refusal.response(HOST_REMEDY),
    };
    guard::protect(response.headers_mut());
    if member.is_err() {
        // The browser's next request needs a new connection, which waits if it is a call of the gateway.
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    response
}

/// Serves the static files, and refuses the console's API with the reason that `/readyz` gives without a login.
fn serve_while_waiting(request: &Request<Incoming>, waiting: &Waiting) -> Response<Body> {
    if !request.uri().path().starts_with("/ui/api/") {
        return rusd_console::serve_file(request, metrics::prefers_gzip(request.headers()));
    }
    let reasons = Vec::from_iter(waiting.reason().into_iter().chain(waiting.lack_of_quorum()));
    let reason = match reasons.is_empty() {
        true => "it is still starting".to_owned(),
        false => reasons.join("; "),
    };
    // The page recognizes this text.
    let message = format!("this member serves no client yet: {reason}");
    errors::response(&errors::refusal(Code::Unavailable, message))
}

async fn serve(
    request: Request<Incoming>,
    context: &Context,
    origins: &Origins,
    peer: &Arc<Peer>,
) -> Result<Response<Body>, EtcdError> {
    // For the login page. `/health` shows the same without a login.
    if request.uri().path() == "/ui/api/leader" {
        let body = serde_json::json!({ "has_leader": context.status.raft.leader().is_some() });
        return Ok(super::json(StatusCode::OK, body.to_string()));
    }
    if rusd_console::needs_login(request.uri().path()) {
        // Decoding reads no key, but takes CPU and memory. Like Status, it is for any user.
        let mut caller = gateway::caller::of(request.headers(), peer)?;
        if let Some(link) = request.extensions().get::<Arc<Link>>() {
            link.route(Rpc::Status, &mut caller).await?;
        }
        context.authorize_call(Rpc::Status, &caller).await?;
    }
    let (config, accepts_gzip) = (
        config(context, origins, peer),
        metrics::prefers_gzip(request.headers()),
    );
    Ok(rusd_console::serve(request, &config, accepts_gzip).await)
}

fn config(context: &Context, origins: &Origins, peer: &Peer) -> Config {
    let auth_enabled = context.auth_enabled();
    let exposure = origins.exposure(peer.is_secure, peer.certificate.is_some());
    let warning = |open_flags| Warning {
        message: Exposure::message(open_flags, "this member"),
        remedy: Exposure::REMEDY.into(),
    };
    Config {
        mode: Mode::Server,
        version: env!("CARGO_PKG_VERSION"),
        read_only: false,
        auth_enabled: Some(auth_enabled),
        exposure: exposure.open_flags().filter(|_| !auth_enabled).map(warning),
    }
}
