//! This member as a client of another server: of a discovery service, or of a member of etcd, whose peer port does not
//! tell all.

use crate::tls::Connector;
use hyper_util::rt::TokioIo;
use rusd_proto::etcdserverpb::AuthenticateRequest;
use rusd_proto::etcdserverpb::auth_client::AuthClient;
use rusd_settings::{EtcdUrl, KeepAlive, User};
use std::error::Error;
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

/// Pings that come more often make an etcd close the connection; its own clients keep to this too.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// How long the other side is waited for.
#[derive(Clone, Copy)]
pub struct Timeouts {
    /// For making the connection.
    pub dial: Duration,
    /// For each request.
    pub request: Duration,
    /// Absent if no pings are sent.
    pub keepalive: Option<KeepAlive>,
}

/// A connection to one endpoint.
pub struct Client {
    /// Carries the calls.
    pub channel: Channel,
    /// Proves who this member is, if the other side has users.
    pub token: Option<AsciiMetadataValue>,
    request_timeout: Duration,
}

impl Client {
    /// Connects to the first endpoint that takes the connection, or says why none does.
    pub async fn connect(
        urls: &[EtcdUrl],
        connector: &Connector,
        timeouts: Timeouts,
    ) -> Result<Self, String> {
        let mut reasons = Vec::new();
        for url in urls {
            match dial(url, connector, timeouts).await {
                Ok(channel) => {
                    return Ok(Self {
                        channel,
                        token: None,
                        request_timeout: timeouts.request,
                    });
                }
                Err(reason) => reasons.push(format!("{url}: {reason}")),
            }
        }
        Err(reasons.join("; "))
    }

    /// Gets a token, unless the other side has its auth off.
    pub async fn log_in(&mut self, user: &User) -> Result<(), Status> {
        let User { name, password } = user.clone();
        let mut client = AuthClient::new(self.channel.clone());
        let answer = client.authenticate(AuthenticateRequest { name, password });
        let token = match self.in_time(answer).await {
            Err(status) if status.code() == Code::FailedPrecondition => return Ok(()),
            answer => answer?.token.parse(),
        };
        self.token = Some(token.map_err(|_| Status::internal("its token cannot be sent back"))?);
        Ok(())
    }

    /// A message with the token.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    /// Waits no longer than a request may take.
    pub async fn in_time<T>(
        &self,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        match tokio::time::timeout(self.request_timeout, answer).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_) => Err(Status::deadline_exceeded("it does not answer in time")),
        }
    }
}

/// Connects. TLS is below what gRPC sees.
async fn dial(url: &EtcdUrl, connector: &Connector, timeouts: Timeouts) -> Result<Channel, String> {
    let mut endpoint = Endpoint::from_shared(format!("http://{}", url.authority()))
        .map_err(|error| chain(&error))?;
    if let Some(keepalive) = timeouts.keepalive {
        endpoint = endpoint
            .http2_keep_alive_interval(keepalive.interval.max(PING_INTERVAL_MIN))
            .keep_alive_timeout(keepalive.timeout);
    }
    let (connector, url) = (connector.clone(), url.clone());
    let connect = tower::service_fn(move |_| {
        let (connector, url) = (connector.clone(), url.clone());
        async move { connector.connect(&url).await.map(TokioIo::new) }
    });
    match tokio::time::timeout(timeouts.dial, endpoint.connect_with_connector(connect)).await {
        Ok(channel) => channel.map_err(|error| chain(&error)),
        Err(_) => Err("nobody takes the connection in time".to_owned()),
    }
}

/// Why a call has failed, for the log.
pub fn reason(status: Status) -> String {
    let reason = format!("{:?}: {}", status.code(), status.message());
    match status.source() {
        Some(source) => format!("{reason}: {}", chain(source)),
        None => reason,
    }
}

/// What an error says, and what it comes from.
fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}
