//! What answers the requests of a connection.
//!
//! Every kind of listener has the same types of service, future and body. So hyper's servers are compiled once.

use super::Sequel;
use super::memory::Sending;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either};
use hyper::body::Incoming;
use std::convert::Infallible;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a response. A member's gRPC responses are on the left, and need no second box.
pub type Body = Either<Sending<tonic::body::Body>, UnsyncBoxBody<Bytes, BoxError>>;

/// The response to one request. An error is a response too.
pub type Answer = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Makes a [`Body`] of any other body.
pub fn boxed(
    body: impl http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
) -> Body {
    Either::Right(body.map_err(Into::into).boxed_unsync())
}

/// The answer for a response that is known at once.
pub fn ready(response: Response<Body>) -> Answer {
    Box::pin(std::future::ready(Ok(response)))
}

/// What serves the requests of one connection.
pub trait ConnectionService: Send + 'static {
    /// Answers one request.
    fn call(&self, request: Request<Incoming>) -> Answer;

    /// Resolves when the connection is to be closed, because its client holds up others, and says how.
    fn stalled(&self) -> BoxFuture<'static, &'static str>;

    /// Where a request that upgrades the connection leaves what follows.
    fn sequel(&self) -> Sequel {
        Sequel::default()
    }

    /// Whether its HTTP/2 calls start on the connection's task. They then delay each other, so each must be short.
    fn has_short_calls(&self) -> bool {
        false
    }
}

/// Gives a service the trait that hyper calls.
pub(super) struct ForHyper(pub(super) Box<dyn ConnectionService>);

impl hyper::service::Service<Request<Incoming>> for ForHyper {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn call(&self, request: Request<Incoming>) -> Answer {
        self.0.call(request)
    }
}
