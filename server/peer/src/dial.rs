//! Connections to other members: HTTP/1.1, one request at a time.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body::Body;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rusd_net::tls::Connector;
use rusd_settings::EtcdUrl;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use thiserror::Error;
use tokio::runtime::Handle;

/// Where a member is asked to compare itself.
pub(crate) const AGREEMENT_PATH: &str = "/rusd/agreement";
/// Where a member shows that it runs.
pub(super) const PROBE_PATH: &str = "/raft/probing";
/// How long it may take to hash all keys.
pub(crate) const HASH_TIMEOUT: Duration = Duration::from_secs(600);
/// The largest answer that is taken into memory, and how long it may take.
const SMALL_BODY_BYTES_MAX: usize = 4 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Where the leader reports a lease with all its keys, and the largest such response. The limit is etcd's.
pub(crate) const LEASE_PATH: &str = "/leases/internal";
const LEASE_BYTES_MAX: usize = 100 << 20;

/// Why a member did not answer.
#[derive(Debug, Error)]
pub enum DialError {
    /// The cluster has no URL of it.
    #[error("it has no peer URL")]
    NoAddress,
    /// Nobody took the connection in time.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// No connection.
    #[error(transparent)]
    Connect(#[from] io::Error),
    /// The connection broke, or what came is not HTTP.
    #[error("{}", std::error::Error::source(.0).unwrap_or(.0))]
    Http(#[from] hyper::Error),
    /// What it says is too long, or breaks off.
    #[error("cannot read the response: {0}")]
    Body(String),
    /// A path or an address that no request can have.
    #[error(transparent)]
    Request(#[from] http::Error),
}

impl DialError {
    /// Whether nothing listens at the address.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self, Self::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether the name of the member does not resolve.
    pub fn is_unresolved(&self) -> bool {
        matches!(self, Self::Connect(error) if rusd_net::is_unresolved(error))
    }
}

/// A connection on which one request after the other can be sent.
pub type Connection = http1::SendRequest<Full<Bytes>>;

/// Sends a request on a connection of its own and returns the head of the answer; its body goes on for as long as the
/// other side writes.
pub async fn request(
    connector: &Connector,
    url: &EtcdUrl,
    request: Request<Full<Bytes>>,
    timeout: Duration,
) -> Result<Response<Incoming>, DialError> {
    let mut connection = connect(connector, url, timeout).await?;
    let answer = tokio::time::timeout(timeout, connection.send_request(request)).await;
    Ok(answer.map_err(|_| DialError::Timeout(timeout))??)
}

/// Asks for a small page without saying who asks.
pub async fn get(
    connector: &Connector,
    url: &EtcdUrl,
    path: &str,
    body: Bytes,
    timeout: Duration,
) -> Result<(StatusCode, HeaderMap, Bytes), DialError> {
    let question = compose(HeaderMap::new(), url, Method::GET, path, body)?;
    exchange(connector, url, question, timeout).await
}

/// Sends a request on a new connection, and reads its small response.
pub(super) async fn exchange(
    connector: &Connector,
    url: &EtcdUrl,
    question: Request<Full<Bytes>>,
    timeout: Duration,
) -> Result<(StatusCode, HeaderMap, Bytes), DialError> {
    let response = request(connector, url, question, timeout).await?;
    let (status, headers) = (response.status(), response.headers().clone());
    Ok((status, headers, small_body(response).await?))
}

/// What an answer says, if that is little and comes soon.
pub(crate) async fn small_body(response: Response<Incoming>) -> Result<Bytes, DialError> {
    let body = tokio::time::timeout(BODY_TIMEOUT, body(response, SMALL_BODY_BYTES_MAX)).await;
    body.map_err(|_| DialError::Timeout(BODY_TIMEOUT))?
}

/// The largest response that is accepted for a path.
pub fn response_bytes_max(path: &str) -> usize {
    match path {
        LEASE_PATH => LEASE_BYTES_MAX,
        _ => SMALL_BODY_BYTES_MAX,
    }
}

/// What an answer says, however long that takes.
pub async fn body(response: Response<Incoming>, bytes_max: usize) -> Result<Bytes, DialError> {
    let body = Limited::new(response.into_body(), bytes_max)
        .collect()
        .await;
    Ok(body
        .map_err(|error| DialError::Body(error.to_string()))?
        .to_bytes())
}

/// What a refusal says, as far as a line of the log has room for it.
pub fn reason(body: &[u8]) -> String {
    const BYTES_MAX: usize = 1024;
    String::from_utf8_lossy(&body[..body.len().min(BYTES_MAX)])
        .trim_end()
        .to_owned()
}

/// Connects. Names are resolved here, each time: a member that moved is found again (PP-10).
pub async fn connect<B>(
    connector: &Connector,
    url: &EtcdUrl,
    timeout: Duration,
) -> Result<http1::SendRequest<B>, DialError>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let io = tokio::time::timeout(timeout, connector.connect(url)).await;
    let io = io.map_err(|_| DialError::Timeout(timeout))??;
    let (sender, connection) = http1::handshake(TokioIo::new(io)).await?;
    // Ends with the last answer's body.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Connects for a stream that a task of `runtime` will read. The connection has no task of its own.
pub(crate) async fn connect_stream(
    connector: &Connector,
    url: &EtcdUrl,
    timeout: Duration,
    runtime: &Handle,
) -> Result<(Connection, Driver), DialError> {
    let io = tokio::time::timeout(timeout, connector.connect_for(url, Some(runtime))).await;
    let io = io.map_err(|_| DialError::Timeout(timeout))??;
    let (sender, connection) = http1::handshake(TokioIo::new(io)).await?;
    // Its error also reaches the request or the body.
    Ok((sender, Driver(connection.map(drop).boxed().fuse())))
}

/// The I/O of a connection from [`connect_stream`].
///
/// hyper hands over one chunk of a body at a time. A reader that does the I/O itself gets all chunks that have arrived
/// before it yields, so that Raft sees them as one batch.
pub struct Driver(Fuse<BoxFuture<'static, ()>>);

impl Driver {
    /// Does the I/O until `awaited` resolves, which is a response of this connection or a part of its body.
    pub async fn until<T>(&mut self, awaited: impl Future<Output = T>) -> T {
        let mut awaited = pin!(awaited);
        poll_fn(|context| {
            if let Poll::Ready(done) = awaited.as_mut().poll(context) {
                return Poll::Ready(done);
            }
            let _ended = self.0.poll_unpin(context);
            awaited.as_mut().poll(context)
        })
        .await
    }
}

/// A request to another member.
pub(crate) fn compose(
    headers: HeaderMap,
    url: &EtcdUrl,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, http::Error> {
    let mut request = Request::builder()
        .method(method)
        .uri(Uri::try_from(path)?)
        .header(http::header::HOST, url.authority())
        .body(Full::new(body))?;
    request.headers_mut().extend(headers);
    Ok(request)
}
