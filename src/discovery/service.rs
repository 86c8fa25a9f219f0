//! Registers this member in a discovery service, and waits there for the others. The service is an etcd or a rusd.

use super::registry::{Registry, RegistryError};
use crate::config::{DiscoveryService, EtcdUrl, InitialCluster, User};
use crate::tls::Connector;
use futures_util::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use prost::Message;
use rusd_proto::derived_ids;
use rusd_proto::etcdserverpb::auth_client::AuthClient;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::watch_client::WatchClient;
use rusd_proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
    watch_request,
};
use rusd_proto::mvccpb::KeyValue;
use std::error::Error;
use std::time::Duration;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};
use tracing::{info, warn};

/// Pings that come more often make an etcd close the connection; its own clients keep to this too.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The longest pause between two attempts is two to the power of this, in seconds, as for members of etcd.
const PAUSE_EXPONENT_MAX: u32 = 8;

/// Why an attempt ended.
enum Failure {
    /// Another one may do better.
    Passing(String),
    /// It will not.
    Lasting(RegistryError),
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        Self::Lasting(error)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let mut reason = format!("{:?}: {}", status.code(), status.message());
        if let Some(source) = status.source() {
            reason = format!("{reason}: {}", chain(source));
        }
        Self::Passing(reason)
    }
}

/// Registers the one member of `own`, and returns the cluster once all its members have registered. What passes is
/// waited for, however long it takes.
pub(super) async fn join(
    service: &DiscoveryService,
    connector: &Connector,
    own: &InitialCluster,
) -> Result<InitialCluster, RegistryError> {
    let urls: Vec<String> = own
        .members()
        .flat_map(|(_, urls)| urls.to_strings())
        .collect();
    let id = derived_ids::member_id(&urls, &service.token, None);
    let registry = Registry::new(&service.token, id);
    let mut failures = 0;
    loop {
        match attempt(service, connector, &registry, own, &mut failures).await {
            Ok(cluster) => {
                info!(%cluster, "discovery joined cluster successfully");
                return Ok(cluster);
            }
            Err(Failure::Lasting(error)) => return Err(error),
            Err(Failure::Passing(reason)) => {
                failures += 1;
                let pause = Duration::from_secs(1 << failures.min(PAUSE_EXPONENT_MAX));
                warn!(reason, backoff = ?pause, "retry connecting to discovery service");
                tokio::time::sleep(pause).await;
            }
        }
    }
}

/// One attempt, from the connection to the cluster. Whatever is registered already stays.
async fn attempt(
    service: &DiscoveryService,
    connector: &Connector,
    registry: &Registry,
    own: &InitialCluster,
    failures: &mut u32,
) -> Result<InitialCluster, Failure> {
    let client = Client::connect(service, connector, *failures as usize).await?;
    // Whoever comes too late leaves nothing behind.
    client.cluster(registry).await?;
    client.register(registry, own).await?;
    loop {
        let (cluster, revision) = client.cluster(registry).await?;
        *failures = 0;
        if let Some(cluster) = cluster {
            return Ok(cluster);
        }
        info!("waiting for peers from discovery service");
        client.changed(registry, revision + 1).await?;
    }
}

/// A connection to one endpoint.
struct Client {
    channel: Channel,
    request_timeout: Duration,
    /// Proves who this member is, if the service has users.
    token: Option<AsciiMetadataValue>,
}

impl Client {
    /// Connects to the first endpoint that takes the connection, of all that follow the given one.
    async fn connect(
        service: &DiscoveryService,
        connector: &Connector,
        after: usize,
    ) -> Result<Self, Failure> {
        let count = service.endpoints.len();
        let mut reasons = Vec::new();
        for url in service.endpoints.iter().cycle().skip(after).take(count) {
            match dial(service, connector, url).await {
                Ok(channel) => {
                    let mut client = Self {
                        channel,
                        request_timeout: service.request_timeout,
                        token: None,
                    };
                    if let Some(user) = &service.user {
                        client.token = client.authenticate(user).await?;
                    }
                    return Ok(client);
                }
                Err(reason) => reasons.push(format!("{url}: {reason}")),
            }
        }
        Err(Failure::Passing(reasons.join("; ")))
    }

    /// A token of the user; none if the service has no users.
    async fn authenticate(&self, user: &User) -> Result<Option<AsciiMetadataValue>, Failure> {
        let User { name, password } = user.clone();
        let mut client = AuthClient::new(self.channel.clone());
        let answer = client.authenticate(AuthenticateRequest { name, password });
        match self.in_time(answer).await {
            Ok(answer) => match answer.token.parse() {
                Ok(token) => Ok(Some(token)),
                Err(_) => Err(Status::internal("its token cannot be sent back").into()),
            },
            Err(status) if status.code() == Code::FailedPrecondition => Ok(None),
            Err(status) if status.code() == Code::InvalidArgument => {
                Err(RegistryError::User(status.message().to_owned()).into())
            }
            Err(status) => Err(status.into()),
        }
    }

    /// The cluster, if it is complete, and the revision at which that was so.
    async fn cluster(&self, registry: &Registry) -> Result<(Option<InitialCluster>, i64), Failure> {
        let (size, _) = self.range(&registry.size_key, Vec::new()).await?;
        let size = registry.size(size.first())?;
        let prefix = &registry.members_prefix;
        let (members, revision) = self.range(prefix, end_of(prefix)).await?;
        Ok((registry.cluster(size, members)?, revision))
    }

    /// The keys from one to before another, or the one alone, and the revision that they were read at.
    async fn range(&self, key: &str, end: Vec<u8>) -> Result<(Vec<KeyValue>, i64), Status> {
        let request = self.request(RangeRequest {
            key: key.to_owned().into(),
            range_end: end.into(),
            ..RangeRequest::default()
        });
        let mut client = KvClient::new(self.channel.clone());
        let RangeResponse { kvs, header, .. } = self.in_time(client.range(request)).await?;
        let kvs: Result<_, _> = kvs.into_iter().map(KeyValue::decode).collect();
        let kvs = kvs.map_err(|error| Status::internal(error.to_string()))?;
        Ok((kvs, header.map_or(0, |header| header.revision)))
    }

    /// Writes down this member.
    async fn register(&self, registry: &Registry, own: &InitialCluster) -> Result<(), Status> {
        let request = self.request(PutRequest {
            key: registry.own_key.clone().into(),
            value: own.to_string().into(),
            ..PutRequest::default()
        });
        let mut client = KvClient::new(self.channel.clone());
        self.in_time(client.put(request)).await?;
        info!(member = %own, key = registry.own_key, "register member itself successfully");
        Ok(())
    }

    /// Waits until there is news of a member at or after a revision.
    async fn changed(&self, registry: &Registry, revision: i64) -> Result<(), Status> {
        let prefix = &registry.members_prefix;
        let create = WatchRequest {
            request_union: Some(watch_request::RequestUnion::CreateRequest(
                WatchCreateRequest {
                    key: prefix.clone().into(),
                    range_end: end_of(prefix).into(),
                    start_revision: revision,
                    ..WatchCreateRequest::default()
                },
            )),
        };
        // Ending the requests might end the answers.
        let requests = stream::iter([create]).chain(stream::pending());
        let mut client = WatchClient::new(self.channel.clone());
        let mut answers = self.in_time(client.watch(self.request(requests))).await?;
        while let Some(answer) = answers.message().await? {
            if answer.canceled {
                return Err(Status::cancelled(answer.cancel_reason));
            }
            if !answer.events.is_empty() {
                return Ok(());
            }
        }
        Err(Status::unavailable("it ended the watch"))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn in_time<T>(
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
async fn dial(
    service: &DiscoveryService,
    connector: &Connector,
    url: &EtcdUrl,
) -> Result<Channel, String> {
    let mut endpoint = Endpoint::from_shared(format!("http://{}", url.authority()))
        .map_err(|error| chain(&error))?;
    if let Some(keepalive) = service.keepalive {
        endpoint = endpoint
            .http2_keep_alive_interval(keepalive.interval.max(PING_INTERVAL_MIN))
            .keep_alive_timeout(keepalive.timeout);
    }
    let (connector, url) = (connector.clone(), url.clone());
    let connect = tower::service_fn(move |_| {
        let (connector, url) = (connector.clone(), url.clone());
        async move { connector.connect(&url).await.map(TokioIo::new) }
    });
    match tokio::time::timeout(
        service.dial_timeout,
        endpoint.connect_with_connector(connect),
    )
    .await
    {
        Ok(channel) => channel.map_err(|error| chain(&error)),
        Err(_) => Err("nobody takes the connection in time".to_owned()),
    }
}

/// The end of the range of all keys that begin with a text.
fn end_of(prefix: &str) -> Vec<u8> {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        // It is ASCII.
        *last += 1;
    }
    end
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
