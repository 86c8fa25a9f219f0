//! The connections of a run, and the lease that owns its keys.
//!
//! The cleanup revokes the lease instead of deleting the prefix. That removes only keys that this run has written, and
//! a put that is still in flight fails afterwards.

use super::options::Options;
use super::quota;
use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Connection, Url};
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
        mut client: Client,
        settings: &Settings,
        options: &Options,
        prefix: &str,
    ) -> Result<Self> {
        let mut connections = Vec::new();
        for _ in 0..options.connections {
            for url in &settings.endpoints {
                connections.push(connect(&client, url).await?);
            }
        }
        let endpoints = &connections[..settings.endpoints.len()];
        let first = endpoints.first().ok_or("--endpoints is empty")?;
        log_in(&mut client, first, settings).await?;
        let mut cluster = None;
        for endpoint in endpoints {
            let url = &endpoint.url;
            if client.has_token() {
                // This waits until the member accepts the token.
                let _may_need_root = client.status(endpoint).await;
            }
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

/// Revokes the lease, and verifies that the prefix is empty. It connects and logs in anew, because the run may have
/// ended by a broken connection or an expired token.
pub async fn clean_up(settings: &Settings, lease: i64, prefix: &str) -> Result<()> {
    let mut outcome = Ok(());
    for round in 0..CLEANUP_ROUNDS {
        if round > 0 {
            tokio::time::sleep(CLEANUP_PAUSE).await;
        }
        for url in &settings.endpoints {
            outcome = revoke_at(url, settings, lease, prefix).await;
            if outcome.is_ok() {
                return outcome;
            }
        }
    }
    outcome
}

async fn revoke_at(url: &Url, settings: &Settings, id: i64, prefix: &str) -> Result<()> {
    let mut client = Client::new(settings)?;
    let to = connect(&client, url).await?;
    log_in(&mut client, &to, settings).await?;
    let mut leases = LeaseClient::new(to.channel.clone());
    let request = client.request(pb::LeaseRevokeRequest { id });
    match client.call(leases.lease_revoke(request)).await {
        Err(error) if error != LEASE_NOT_FOUND => return Err(error),
        _ => {}
    }
    match count(&client, &to, prefix).await?.count {
        0 => Ok(()),
        left => Err(format!("{left} keys that another client wrote are left")),
    }
}

async fn connect(client: &Client, url: &Url) -> Result<Connection> {
    let connected = client.connect(url).await;
    connected.map_err(|error| format!("cannot connect to {url}: {error}"))
}

async fn log_in(client: &mut Client, to: &Connection, settings: &Settings) -> Result<()> {
    let Some((name, password)) = &settings.user else {
        return Ok(());
    };
    let logged_in = client.log_in(to, name, password).await;
    logged_in.map_err(|error| format!("cannot log in at {}: {error}", to.url))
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
