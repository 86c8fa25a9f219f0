//! Registers this member in a discovery service, and waits there for the others. The service is an etcd or a rusd.

use super::registry::{Registry, RegistryError};
use crate::client::{self, Client, Timeouts};
use crate::tls::Connector;
use futures_util::{StreamExt, stream};
use prost::Message;
use rusd_proto::derived_ids;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::watch_client::WatchClient;
use rusd_proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, watch_request,
};
use rusd_proto::mvccpb::KeyValue;
use rusd_settings::{DiscoveryService, InitialCluster};
use std::time::Duration;
use tonic::{Code, Status};
use tracing::{info, warn};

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
        Self::Passing(client::reason(status))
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
    let client = Service::connect(service, connector, *failures as usize).await?;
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

/// One endpoint of the service.
struct Service(Client);

impl Service {
    /// Connects to the first endpoint that takes the connection, of all that follow the given one.
    async fn connect(
        service: &DiscoveryService,
        connector: &Connector,
        after: usize,
    ) -> Result<Self, Failure> {
        let mut urls = service.endpoints.clone();
        urls.rotate_left(after % service.endpoints.len().max(1));
        let timeouts = Timeouts {
            dial: service.dial_timeout,
            request: service.request_timeout,
            keepalive: service.keepalive,
        };
        let client = Client::connect(&urls, connector, timeouts).await;
        let mut client = client.map_err(Failure::Passing)?;
        if let Some(user) = &service.user {
            client
                .log_in(user)
                .await
                .map_err(|status| match status.code() {
                    Code::InvalidArgument => {
                        RegistryError::User(status.message().to_owned()).into()
                    }
                    _ => Failure::from(status),
                })?;
        }
        Ok(Self(client))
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
        let request = self.0.request(RangeRequest {
            key: key.to_owned().into(),
            range_end: end.into(),
            ..RangeRequest::default()
        });
        let mut client = KvClient::new(self.0.channel.clone());
        let RangeResponse { kvs, header, .. } = self.0.in_time(client.range(request)).await?;
        let kvs: Result<_, _> = kvs.into_iter().map(KeyValue::decode).collect();
        let kvs = kvs.map_err(|error| Status::internal(error.to_string()))?;
        Ok((kvs, header.map_or(0, |header| header.revision)))
    }

    /// Writes down this member.
    async fn register(&self, registry: &Registry, own: &InitialCluster) -> Result<(), Status> {
        let request = self.0.request(PutRequest {
            key: registry.own_key.clone().into(),
            value: own.to_string().into(),
            ..PutRequest::default()
        });
        let mut client = KvClient::new(self.0.channel.clone());
        self.0.in_time(client.put(request)).await?;
        info!(member = %own, "register member itself successfully");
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
        let mut client = WatchClient::new(self.0.channel.clone());
        let mut answers = self
            .0
            .in_time(client.watch(self.0.request(requests)))
            .await?;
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
