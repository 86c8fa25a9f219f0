//! Dispatches the requests of one connection to gRPC, HTTP or the peer protocol.

use crate::http::{Client, Http};
use crate::listen::guests::Guest;
use crate::listen::memory::{Full, Share};
use crate::listen::{ConnectionService, Sequel};
use crate::peer::{PeerBody, PeerServer};
use crate::rpc;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use std::convert::Infallible;
use std::sync::Arc;

/// What answers on a connection: gRPC, HTTP, or both, told apart by the content type.
pub(super) struct App {
    pub(super) client: Client,
    pub(super) grpc: Option<rpc::Connection>,
    pub(super) http: Option<Http>,
    pub(super) share: Arc<Share>,
}

type AppBody = UnsyncBoxBody<bytes::Bytes, Box<dyn std::error::Error + Send + Sync>>;

impl ConnectionService for App {
    type Body = AppBody;

    fn sequel(&self) -> Sequel {
        self.client.sequel.clone()
    }

    fn stalled(&self) -> BoxFuture<'static, &'static str> {
        let share = self.share.clone();
        Box::pin(async move {
            share.stalled().await;
            "others wait for the memory that its messages hold, and none of them moves"
        })
    }
}

impl hyper::service::Service<Request<Incoming>> for App {
    type Response = Response<AppBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let call = match self.share.call() {
            Ok(call) => call,
            Err(Full) => return Box::pin(std::future::ready(Ok(too_many_calls(&request)))),
        };
        match (&self.grpc, &self.http) {
            (Some(grpc), _) if rpc::is_grpc(&request) => {
                let answer = grpc.call(request, call);
                Box::pin(async move {
                    Ok(answer
                        .await
                        .map(|body| body.map_err(Into::into).boxed_unsync()))
                })
            }
            (_, Some(http)) => {
                let (http, client) = (http.clone(), self.client.clone());
                Box::pin(async move {
                    let answer = http.call(request, &client, call).await;
                    Ok(answer.map(|body| body.map_err(|never| match never {}).boxed_unsync()))
                })
            }
            _ => Box::pin(std::future::ready(Ok(grpc_only()))),
        }
    }
}

/// What answers on the connection of another member.
pub(super) struct PeerApp {
    pub(super) peers: PeerServer,
    pub(super) guest: Guest,
}

impl ConnectionService for PeerApp {
    type Body = PeerBody;

    fn stalled(&self) -> BoxFuture<'static, &'static str> {
        // What waits for a member is bounded where it waits, and holds up nobody else.
        let leaves = self.guest.leaves();
        Box::pin(async move {
            leaves.await;
            "too many unidentified peer connections"
        })
    }
}

impl hyper::service::Service<Request<Incoming>> for PeerApp {
    type Response = Response<PeerBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let peers = self.peers.clone();
        if peers.knows(request.headers()) {
            self.guest.stays();
        }
        Box::pin(async move { Ok(peers.call(request).await) })
    }
}

fn grpc_only() -> Response<AppBody> {
    plain(
        http::StatusCode::NOT_FOUND,
        "this listener serves gRPC only\n",
    )
}

fn too_many_calls(request: &Request<Incoming>) -> Response<AppBody> {
    if rpc::is_grpc(request) {
        return rpc::too_many_requests().map(|body| body.map_err(Into::into).boxed_unsync());
    }
    plain(http::StatusCode::SERVICE_UNAVAILABLE, "too many requests\n")
}

fn plain(status: http::StatusCode, text: &'static str) -> Response<AppBody> {
    let body = http_body_util::Full::new(bytes::Bytes::from_static(text.as_bytes()));
    let mut response = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response
}
