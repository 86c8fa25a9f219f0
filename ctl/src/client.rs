//! Connections to members: gRPC calls and HTTP GET, each with a timeout.

mod endpoints;
mod kv;
mod outcome;
mod watch;

pub use endpoints::{Contact, Given, MEMBERS_MAX, URLS_MAX, member_name};
pub use kv::is_too_large;
pub use outcome::{in_doubt, is_in_doubt, may_be_applied};
pub use watch::{Event, Watch, decode_event};

use crate::Result;
use crate::cli::Settings;
use crate::tls::{Expiry, Presented, Purpose, Tls, checked_expiries};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rusd_proto::etcdserverpb::auth_client::AuthClient;
use rusd_proto::etcdserverpb::cluster_client::ClusterClient;
use rusd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use rusd_proto::etcdserverpb::{self as pb};
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tower::ServiceExt;

const BODY_BYTES_MAX: usize = 16 << 20;
/// The HTTP/2 windows. A stream moves one window in a round trip, which is 280 MB/s at 30 ms.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 20 << 20;
const READ_ATTEMPTS: usize = 3;
/// How often, and at what interval, a new token is presented to a member that has not applied the login yet.
const TOKEN_ATTEMPTS: usize = 20;
const TOKEN_PAUSE: Duration = Duration::from_millis(100);

/// The address of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct Url {
    pub tls: bool,
    /// An IPv6 address keeps its brackets.
    host: String,
    port: u16,
    /// The path of a Unix socket. `host` is then only the name in the server's certificate.
    socket: Option<String>,
}

impl Url {
    /// One of `--endpoints`. Only these can be Unix sockets: a path that a member advertises is on its own host.
    pub fn endpoint(text: &str, default_tls: bool) -> Result<Self> {
        let Some((scheme @ ("unix" | "unixs"), rest)) = text.split_once(':') else {
            return Self::parse(text, default_tls);
        };
        let path = rest.strip_prefix("//").unwrap_or(rest);
        if path.is_empty() {
            return Err(format!("{text:?} names no socket: use {scheme}://PATH"));
        }
        let name = path.rsplit('/').next().and_then(|it| it.split_once(':'));
        Ok(Self {
            tls: scheme == "unixs",
            host: name.map_or("localhost", |it| it.0).into(),
            port: 0,
            socket: Some(path.into()),
        })
    }

    /// `default_tls` applies to an address without a scheme.
    pub fn parse(text: &str, default_tls: bool) -> Result<Self> {
        // What stands before an `@` is a login.
        let shown = text.rsplit('@').next().unwrap_or_default();
        let invalid =
            || format!("{shown:?} is not HOST:PORT, http://HOST:PORT or https://HOST:PORT");
        let uri: http::Uri = text.parse().map_err(|_| invalid())?;
        let tls = match uri.scheme_str() {
            None => default_tls,
            Some("http") => false,
            Some("https") => true,
            Some(_) => return Err(invalid()),
        };
        let host = uri.host().filter(|host| !host.is_empty());
        let (host, port) = host.zip(uri.port_u16()).ok_or_else(invalid)?;
        Ok(Self {
            tls,
            host: host.into(),
            port,
            socket: None,
        })
    }

    pub fn authority(&self) -> String {
        match self.socket {
            Some(_) => "localhost".into(),
            None => format!("{}:{}", self.host, self.port),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secure = if self.tls { "s" } else { "" };
        match &self.socket {
            Some(path) => write!(f, "unix{secure}://{path}"),
            None => write!(f, "http{secure}://{}", self.authority()),
        }
    }
}

/// The innermost error, which has the detail.
pub fn cause(error: &(dyn Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.last().unwrap_or(error).to_string()
}

/// The text of a failed call.
pub fn reason(status: Status) -> String {
    status
        .source()
        .map_or_else(|| status.message().into(), cause)
}

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn open(
    url: Url,
    tls: Arc<Tls>,
    purpose: Purpose,
    presented: Presented,
) -> Result<TokioIo<Box<dyn Stream>>> {
    let host = url.host.trim_matches(['[', ']']);
    let connect = async {
        if let Some(path) = &url.socket {
            return Ok(Box::new(UnixStream::connect(path).await?) as Box<dyn Stream>);
        }
        let tcp = TcpStream::connect((host, url.port)).await?;
        tcp.set_nodelay(true)?;
        std::io::Result::Ok(Box::new(tcp))
    };
    let socket = connect.await.map_err(|error| error.to_string())?;
    if !url.tls {
        return Ok(TokioIo::new(socket));
    }
    let stream = tls.connect(host, socket, purpose, presented).await?;
    Ok(TokioIo::new(Box::new(stream)))
}

/// Makes connections and requests.
#[derive(Clone)]
pub struct Client {
    pub tls: Arc<Tls>,
    dial_timeout: Duration,
    command_timeout: Duration,
    /// One login serves all members. An etcd learner accepts tokens, but no login.
    token: Option<AsciiMetadataValue>,
    is_token_given: bool,
    /// How often a member may reject the token before [`status`](Self::status) fails.
    token_attempts: usize,
}

/// A gRPC connection.
#[derive(Clone)]
pub struct Connection {
    pub url: Url,
    pub channel: Channel,
    presented: Presented,
}

impl Connection {
    /// The server's certificate chain.
    pub fn certificates(&self) -> Result<Vec<Expiry>> {
        checked_expiries(self.presented.chain().unwrap_or_default())
    }
}

impl Client {
    pub fn new(settings: &Settings) -> Result<Self> {
        Ok(Self {
            tls: Tls::load(settings)?,
            dial_timeout: settings.dial_timeout,
            command_timeout: settings.command_timeout,
            token: settings.token.clone(),
            is_token_given: settings.token.is_some(),
            token_attempts: TOKEN_ATTEMPTS,
        })
    }

    async fn dial<T>(&self, attempt: impl Future<Output = Result<T>>) -> Result<T> {
        let expired = |_| {
            format!(
                "no connection within {:?} (--dial-timeout)",
                self.dial_timeout
            )
        };
        timeout(self.dial_timeout, attempt).await.map_err(expired)?
    }

    /// Applies `--command-timeout`.
    pub async fn wait<T>(&self, response: impl Future<Output = Result<T>>) -> Result<T> {
        let expired = |_| {
            format!(
                "no response within {:?} (--command-timeout)",
                self.command_timeout
            )
        };
        timeout(self.command_timeout, response)
            .await
            .map_err(expired)?
    }

    pub async fn call<T>(
        &self,
        call: impl Future<Output = std::result::Result<Response<T>, Status>>,
    ) -> Result<T> {
        self.wait(async { call.await.map(Response::into_inner).map_err(reason) })
            .await
    }

    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    pub async fn connect(&self, url: &Url) -> Result<Connection> {
        let presented = Presented::default();
        let (target, tls, seen) = (url.clone(), self.tls.clone(), presented.clone());
        let connector = tower::service_fn(move |_| {
            open(target.clone(), tls.clone(), Purpose::Grpc, seen.clone())
        });
        // TLS is below what tonic sees.
        let endpoint = Endpoint::from_shared(format!("http://{}", url.authority()));
        let endpoint = endpoint.map_err(|error| cause(&error))?;
        let endpoint = endpoint
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let connect = endpoint.connect_with_connector(connector);
        let explain =
            |error: tonic::transport::Error| self.tls.explain_failure(&presented, cause(&error));
        let channel = self.dial(async { connect.await.map_err(explain) }).await?;
        let connection = Connection {
            url: url.clone(),
            channel,
            presented,
        };
        // In TLS 1.3, the server judges the client certificate after the client has finished its handshake.
        if connection.presented.has_certificate_request() {
            self.ping(&connection).await?;
        }
        Ok(connection)
    }

    /// Checks that a new connection gets responses. It needs no login and no quorum, and any gRPC status passes.
    pub async fn ping(&self, to: &Connection) -> Result<()> {
        let empty_message = Full::new(bytes::Bytes::from_static(&[0; 5]));
        let request = http::Request::post("/grpc.health.v1.Health/Check")
            .version(http::Version::HTTP_2)
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(http::header::TE, "trailers")
            .body(tonic::body::Body::new(empty_message));
        let response = to
            .channel
            .clone()
            .oneshot(request.map_err(|error| cause(&error))?);
        let explain =
            |error: tonic::transport::Error| self.tls.explain_failure(&to.presented, cause(&error));
        self.wait(async { response.await.map(drop).map_err(explain) })
            .await
    }

    /// A Secret that was made from a file has that file's line ending. `--initial-root-password-file` leaves it out,
    /// and `enable-auth` keeps it.
    async fn authenticate(
        &self,
        to: &Connection,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthenticateResponse> {
        let line = rusd_proto::text::saved_line(password);
        match self.send_password(to, name, line).await {
            Err(error) if line != password && error.contains("authentication failed") => {
                self.send_password(to, name, password).await
            }
            outcome => outcome,
        }
    }

    /// An election interrupts a login, so that error is retried.
    async fn send_password(
        &self,
        to: &Connection,
        name: &str,
        password: &str,
    ) -> Result<pb::AuthenticateResponse> {
        let mut client = AuthClient::new(to.channel.clone());
        let mut attempts = 0;
        loop {
            attempts += 1;
            let request = pb::AuthenticateRequest {
                name: name.into(),
                password: password.into(),
            };
            match self.call(client.authenticate(request)).await {
                Err(error) if error == "etcdserver: leader changed" && attempts < READ_ATTEMPTS => {
                }
                outcome => return outcome,
            }
        }
    }

    /// Gets a token for later requests, unless authentication is disabled.
    pub async fn log_in(&mut self, to: &Connection, name: &str, password: &str) -> Result<()> {
        match self.authenticate(to, name, password).await {
            Ok(response) => {
                let token = response
                    .token
                    .parse()
                    .map_err(|_| "the token is not a valid header")?;
                self.token = Some(token);
                Ok(())
            }
            Err(error) if error == "etcdserver: authentication is not enabled" => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub fn with_token(self, token: Option<AsciiMetadataValue>) -> Self {
        Self { token, ..self }
    }

    /// For a token of an earlier login. A member that rejects it has probably restarted, so waiting does not help.
    /// Each attempt would count as a failed call in the findings of `doctor`.
    pub fn with_aged_token(self) -> Self {
        Self {
            token_attempts: 2,
            ..self
        }
    }

    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Whether a login has shown that authentication is enabled. A token from the user shows nothing.
    pub fn has_logged_in(&self) -> bool {
        self.has_token() && !self.is_token_given
    }

    /// The cluster of a member that rejects the token. A login there reveals it.
    pub async fn cluster_at(&self, to: &Connection, name: &str, password: &str) -> Option<u64> {
        let response = self.authenticate(to, name, password).await.ok()?;
        Some(response.header?.cluster_id).filter(|id| *id != 0)
    }

    /// An etcd member rejects a simple token until it has applied the login.
    pub async fn status(&self, to: &Connection) -> Result<pb::StatusResponse> {
        let mut client = MaintenanceClient::new(to.channel.clone());
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self
                .call(client.status(self.request(pb::StatusRequest {})))
                .await
            {
                Err(error)
                    if error.contains("invalid auth token") && attempts < self.token_attempts => {}
                outcome => return outcome,
            }
            // A voter has applied the login after a linearizable read. A learner serves none.
            if attempts > 1 || self.members(to, true).await.is_err() {
                tokio::time::sleep(TOKEN_PAUSE).await;
            }
        }
    }

    /// An election interrupts a linearizable read, so that error is retried.
    pub async fn members(
        &self,
        to: &Connection,
        linearizable: bool,
    ) -> Result<pb::MemberListResponse> {
        let mut client = ClusterClient::new(to.channel.clone());
        let mut attempts = 0;
        loop {
            attempts += 1;
            let request = self.request(pb::MemberListRequest { linearizable });
            match self.call(client.member_list(request)).await {
                Err(error) if error == "etcdserver: leader changed" && attempts < READ_ATTEMPTS => {
                }
                outcome => return outcome,
            }
        }
    }

    pub async fn hash(&self, to: &Connection, revision: i64) -> Result<pb::HashKvResponse> {
        let request = self.request(pb::HashKvRequest { revision });
        self.call(MaintenanceClient::new(to.channel.clone()).hash_kv(request))
            .await
    }

    /// The body of an HTTP resource.
    pub async fn get(&self, url: &Url, path: &str) -> Result<String> {
        let request = http::Request::get(path).header(http::header::HOST, url.authority());
        let response = self.http(url, Purpose::Http, request, "").await?;
        match response.status().is_success() {
            true => Ok(response.into_body()),
            false => Err(format!("HTTP status {}", response.status())),
        }
    }

    /// Why a started member does not serve yet. That needs no login.
    pub async fn reason_for_waiting(&self, url: &Url) -> Option<String> {
        let request = http::Request::get("/readyz").header(http::header::HOST, url.authority());
        let response = timeout(
            self.dial_timeout,
            self.http(url, Purpose::Http, request, ""),
        )
        .await
        .ok()?
        .ok()?;
        let (awaited, reason) = match response.body().trim_end().split_once(" failed: ")? {
            ("[-]membership", reason) => ("its cluster", reason),
            ("[-]quorum", reason) => ("a quorum", reason),
            _ => return None,
        };
        Some(format!("it waits for {awaited}: {reason}"))
    }

    /// Sends an HTTP request on a connection of its own.
    pub async fn http(
        &self,
        url: &Url,
        purpose: Purpose,
        request: http::request::Builder,
        body: &str,
    ) -> Result<http::Response<String>> {
        let stream = open(url.clone(), self.tls.clone(), purpose, Presented::default());
        let stream = self.dial(stream).await?;
        let fetch = async {
            let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
            tokio::spawn(connection);
            let request = request.body(body.to_owned())?;
            let (head, body) = sender.send_request(request).await?.into_parts();
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await?;
            let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
            Ok::<_, Box<dyn Error + Send + Sync>>(http::Response::from_parts(head, body))
        };
        self.wait(async { fetch.await.map_err(|error| cause(&*error)) })
            .await
    }

    /// The certificate chain of a port. The server may then reject the handshake, which has no client certificate.
    pub async fn inspect(&self, url: &Url) -> Result<Vec<Expiry>> {
        let presented = Presented::default();
        let handshake = open(
            url.clone(),
            self.tls.clone(),
            Purpose::Inspect,
            presented.clone(),
        );
        let outcome = self.dial(handshake).await;
        match presented.chain() {
            Some(chain) => checked_expiries(chain),
            None => Err(outcome
                .err()
                .unwrap_or_else(|| "it shows no certificate".into())),
        }
    }
}
