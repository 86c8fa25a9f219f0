//! The connections of a run, and the lease that owns its keys.
//!
//! The cleanup revokes the lease instead of deleting the prefix. That removes only keys that this run has written, and
//! a put that is still in flight fails afterwards.

use super::options::Options;
use super::quota;
use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Connection, Url};
use futures_util::future::join_all;
use rusd_proto::etcdserverpb::kv_client::KvClient;
use rusd_proto::etcdserverpb::lease_client::LeaseClient;
use rusd_proto::etcdserverpb::{self as pb};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Each round of the cleanup tries every endpoint.
const CLEANUP_ROUNDS: usize = 3;
/// Long enough for an election.
const CLEANUP_PAUSE: Duration = Duration::from_secs(1);
const RENEWALS_PER_TTL: u32 = 6;
const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";

/// See the module.
pub struct Session {
    pub client: Arc<Client>,
    /// The endpoints take turns in this list.
    pub connections: Vec<Connection>,
}

impl Session {
    /// Connects, and checks that the run is safe. Writes no key.
    pub async fn open(
        client: Client,
        settings: &Settings,
        options: &Options,
        prefix: &str,
    ) -> Result<Self> {
        let (urls, user) = (&settings.endpoints, settings.user.as_ref());
        let (client, _) = client.first_usable(urls, user, Client::has_quorum).await?;
        let endpoints = &usable(&client, urls).await;
        let first = endpoints.first().ok_or("none of --endpoints responds")?;
        let mut connections = endpoints.clone();
        for _ in 1..options.connections {
            for endpoint in endpoints {
                connections.push(connect(&client, &endpoint.url).await?);
            }
        }
        let mut cluster = None;
        for endpoint in endpoints {
            let url = &endpoint.url;
            let found = count(&client, endpoint, prefix).await;
            let found = found
                .map_err(|error| format!("cannot read {prefix} (--prefix) at {url}: {error}"))?;
            let id = found.header.map(|header| header.cluster_id);
            if *cluster.get_or_insert(id) != id {
                return Err(format!(
                    "--endpoints: {url} and {} belong to different clusters",
                    first.url
                ));
            }
            if found.count > 0 {
                return Err(format!(
                    "the prefix {prefix} is in use: run the command again"
                ));
            }
        }
        if !options.skip_quota_check {
            quota::check(&client, endpoints, options.bytes_max).await?;
        }
        let client = Arc::new(client);
        Ok(Self {
            client,
            connections,
        })
    }

    /// Returns the ID of the new lease.
    pub async fn grant(&self, ttl_s: u64) -> Result<i64> {
        let to = self.connections.first().ok_or("--endpoints is empty")?;
        let ttl = i64::try_from(ttl_s).unwrap_or(i64::MAX);
        let request = self.client.request(pb::LeaseGrantRequest { ttl, id: 0 });
        let mut leases = LeaseClient::new(to.channel.clone());
        match self.client.call(leases.lease_grant(request)).await {
            Ok(granted) if granted.id != 0 => Ok(granted.id),
            Ok(granted) => Err(format!("cannot grant a lease: {}", granted.error)),
            Err(error) => Err(format!("cannot grant a lease: {error}")),
        }
    }

    /// Renews the lease until the future is dropped. If the lease expires anyway, the requests report that.
    pub async fn keep_alive(&self, id: i64, ttl_s: u64) -> Infallible {
        let interval = Duration::from_secs(ttl_s) / RENEWALS_PER_TTL;
        for to in self.connections.iter().cycle() {
            tokio::time::sleep(interval).await;
            let once = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id }]);
            let mut leases = LeaseClient::new(to.channel.clone());
            let renewal = async {
                let opened = leases.lease_keep_alive(self.client.request(once)).await?;
                opened.into_inner().message().await
            };
            let _tried_again_soon = tokio::time::timeout(interval * 2, renewal).await;
        }
        std::future::pending().await
    }
}

/// A connection to each endpoint that has a quorum. The others are reported.
async fn usable(client: &Client, urls: &[Url]) -> Vec<Connection> {
    let check = async |url| -> Result<_> {
        let to = client.connect(url).await?;
        if client.has_token() {
            // This waits until the member accepts the token.
            let _may_need_root = client.status(&to).await;
        }
        client.has_quorum(&to).await.map(|()| to)
    };
    let mut connections = Vec::new();
    for (url, outcome) in urls.iter().zip(join_all(urls.iter().map(check)).await) {
        match outcome {
            Ok(to) => connections.push(to),
            Err(error) => super::note(&format!("Warning: the run leaves out {url}: {error}")),
        }
    }
    connections
}

/// Revokes the lease, and verifies that the prefix is empty. It connects and logs in anew, because the run may have
/// ended by a broken connection or an expired token.
pub async fn clean_up(settings: &Settings, lease: i64, prefix: &str) -> Result<()> {
    let mut outcome = Ok(());
    for round in 0..CLEANUP_ROUNDS {
        if round > 0 {
            tokio::time::sleep(CLEANUP_PAUSE).await;
        }
        let revoke =
            async |client: &Client, to: &Connection| revoke_at(client, to, lease, prefix).await;
        outcome = Client::open(settings, revoke).await.map(drop);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

async fn revoke_at(client: &Client, to: &Connection, id: i64, prefix: &str) -> Result<()> {
    let mut leases = LeaseClient::new(to.channel.clone());
    let request = client.request(pb::LeaseRevokeRequest { id });
    match client.call(leases.lease_revoke(request)).await {
        Err(error) if error != LEASE_NOT_FOUND => return Err(error),
        _ => {}
    }
    match count(client, to, prefix).await?.count {
        0 => Ok(()),
        left => Err(format!("{left} keys that another client wrote are left")),
    }
}

async fn connect(client: &Client, url: &Url) -> Result<Connection> {
    let connected = client.connect(url).await;
    connected.map_err(|error| format!("cannot connect to {url}: {error}"))
}

/// Counts the keys under a prefix that ends with a slash.
async fn count(client: &Client, to: &Connection, prefix: &str) -> Result<pb::RangeResponse> {
    let range = pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: format!("{}0", prefix.trim_end_matches('/')).into(),
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let mut kv = KvClient::new(to.channel.clone());
    client.call(kv.range(client.request(range))).await
}
