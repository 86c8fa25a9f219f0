//! The member lists: that of the cluster, which the proxy follows, and that of the proxies, which clients get.

use crate::cluster::{Caller, has_tls};
use crate::{Proxy, Registration, methods, wire};
use bytes::Bytes;
use prost::Message;
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::{EtcdError, etcdserverpb as pb};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use tracing::{debug, info, warn};

const REGISTER_PAUSE: Duration = Duration::from_secs(1);
const PROXIES_MAX: i64 = 1000;

impl Proxy {
    /// Makes a call of the proxy itself: without credentials, at a member that has a leader.
    pub(crate) async fn ask<R: Message + Default>(
        &self,
        path: &'static str,
        message: &impl Message,
    ) -> Result<R, Status> {
        let request = Caller::default().with_leader().request(path, message);
        self.cluster.ask(request).await
    }

    pub(crate) async fn sync_endpoints(self: Arc<Self>) {
        let needs_tls = self.settings.endpoints.iter().all(|url| has_tls(url));
        let request = pb::MemberListRequest { linearizable: true };
        while let Some(interval) = self.settings.auto_sync {
            tokio::time::sleep(interval).await;
            let list: pb::MemberListResponse = match self.ask(methods::MEMBER_LIST, &request).await
            {
                Ok(list) => list,
                Err(error) => {
                    warn!(
                        error = error.message(),
                        "cannot sync the endpoints; keeping the current ones"
                    );
                    continue;
                }
            };
            let voters = list.members.into_iter().filter(|it| !it.is_learner);
            let urls = voters.flat_map(|it| it.client_ur_ls);
            let urls: Vec<_> = urls.filter(|url| has_tls(url) || !needs_tls).collect();
            if !urls.is_empty() && urls != self.cluster.endpoints() {
                self.cluster.set_endpoints(&urls);
                info!(endpoints = urls.join(","), "synced the endpoints");
            }
        }
    }

    pub(crate) async fn stay_registered(self: Arc<Self>) {
        while let (Some(registration), Some(url)) =
            (&self.settings.registration, &self.settings.advertised)
        {
            let Err(error) = self.register(registration, url).await;
            warn!(
                error = error.message(),
                "cannot register under --resolver-prefix; retrying"
            );
            tokio::time::sleep(REGISTER_PAUSE).await;
        }
    }

    /// The key in the cluster for one that the proxy uses itself.
    pub(crate) fn own_key(&self, key: String) -> Bytes {
        let mut key = key.into();
        if let Some(namespace) = &self.namespace {
            namespace.prepend(&mut key);
        }
        key
    }

    /// Writes the record that etcd's naming package reads, and renews its lease.
    async fn register(&self, registration: &Registration, url: &str) -> Result<Infallible, Status> {
        let grant = pb::LeaseGrantRequest {
            ttl: registration.ttl_seconds.into(),
            id: 0,
        };
        let pb::LeaseGrantResponse { id, .. } = self.ask(methods::GRANT, &grant).await?;
        let metadata = json!({ "name": self.settings.name }).to_string();
        let put = pb::PutRequest {
            key: self.own_key(format!("{}/{url}", registration.prefix)),
            value: json!({ "Op": 0, "Addr": url, "Metadata": metadata })
                .to_string()
                .into(),
            lease: id,
            ..Default::default()
        };
        let _: pb::PutResponse = self.ask(methods::PUT, &put).await?;
        info!(url, "registered the proxy");
        loop {
            tokio::time::sleep(Duration::from_secs(registration.ttl_seconds.into()) / 3).await;
            let renewal = pb::LeaseKeepAliveRequest { id };
            let pb::LeaseKeepAliveResponse { ttl, .. } =
                self.ask(methods::KEEP_ALIVE, &renewal).await?;
            if ttl <= 0 {
                return Err(wire::status(EtcdError::LeaseNotFound));
            }
        }
    }

    /// Keeps the list of proxies current. The last one stays while the cluster cannot be read.
    pub(crate) async fn follow_proxies(self: Arc<Self>) {
        while let Some(Registration { prefix, .. }) = &self.settings.registration {
            let Err(error) = self.read_proxies(prefix).await;
            debug!(error = error.message(), "cannot follow the list of proxies");
            tokio::time::sleep(REGISTER_PAUSE).await;
        }
    }

    async fn read_proxies(&self, prefix: &str) -> Result<Infallible, Status> {
        let (key, end) = (
            self.own_key(format!("{prefix}/")),
            self.own_key(format!("{prefix}0")),
        );
        let mut changes = self.watches.observe(key.clone(), end.clone()).await;
        let range = pb::RangeRequest {
            key,
            range_end: end,
            // Without a leader, a member's own list is the best there is.
            serializable: changes.is_err(),
            limit: PROXIES_MAX,
            ..Default::default()
        };
        loop {
            let request = Caller::default().request(methods::RANGE, &range);
            let found: pb::RangeResponse = self.cluster.ask(request).await?;
            *self.proxies.lock() = pb::MemberListResponse {
                header: found.header,
                members: found.kvs.into_iter().filter_map(registered).collect(),
            };
            let changes = changes.as_mut().map_err(|error| error.clone())?;
            if changes.watch.next().await?.canceled {
                return Err(Status::unavailable("the member cancelled the watch"));
            }
        }
    }

    /// The registered proxies, or this one if none is known.
    pub(crate) fn list_proxies(&self, own_url: &str) -> pb::MemberListResponse {
        let mut list = self.proxies.lock().clone();
        list.header.get_or_insert_default();
        if list.members.is_empty() {
            list.members.push(member(&self.settings.name, own_url));
        }
        list
    }
}

fn registered(record: Bytes) -> Option<pb::Member> {
    let record: Value =
        serde_json::from_slice(&wire::unmarshal::<KeyValue>(record).ok()?.value).ok()?;
    let metadata: Value = serde_json::from_str(record["Metadata"].as_str()?).ok()?;
    Some(member(metadata["name"].as_str()?, record["Addr"].as_str()?))
}

fn member(name: &str, url: &str) -> pb::Member {
    pb::Member {
        name: name.to_owned(),
        client_ur_ls: vec![url.to_owned()],
        ..Default::default()
    }
}
