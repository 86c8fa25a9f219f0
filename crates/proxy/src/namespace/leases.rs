//! Leases in a namespace. The cluster knows no owner of a lease, so its keys decide.

use super::Namespace;
use crate::cluster::{Caller, Cluster};
use crate::{methods, wire};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::HeaderMap;
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use rusd_proto::{EtcdError, etcdserverpb as pb};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use tonic::Status;

const GRANTS_REMEMBERED: usize = 100_000;
/// Concurrent look-ups of one listing.
const LOOKUPS: usize = 32;

pub struct Leases {
    namespace: Namespace,
    cluster: Arc<Cluster>,
    /// The latest leases that were granted through this proxy.
    granted: Mutex<VecDeque<i64>>,
}

impl Leases {
    pub fn new(namespace: Namespace, cluster: Arc<Cluster>) -> Self {
        Self {
            namespace,
            cluster,
            granted: Mutex::default(),
        }
    }

    /// Grants, revokes or lists.
    pub async fn call(
        &self,
        path: PathAndQuery,
        headers: HeaderMap,
        request: Bytes,
    ) -> Result<Bytes, Status> {
        let caller = Caller::of(&headers);
        if path == methods::REVOKE {
            let pb::LeaseRevokeRequest { id } = wire::decode(&request)?;
            // Revoking deletes the keys.
            if !self
                .keys(&caller, id)
                .await?
                .iter()
                .all(|key| self.is_inside(key, id))
            {
                return Err(wire::status(EtcdError::PermissionDenied));
            }
        }
        let turn = self.cluster.turn();
        let call = self.cluster.start(turn, path.clone(), headers, request);
        let response = call.await?.only().await?;
        if path == methods::LEASES {
            return Ok(wire::encode(
                &self.filter(&caller, wire::decode(&response)?).await?,
            ));
        }
        if path == methods::GRANT {
            let mut granted = self.granted.lock();
            granted.push_front(wire::decode::<pb::LeaseGrantResponse>(&response)?.id);
            granted.truncate(GRANTS_REMEMBERED);
        }
        Ok(response)
    }

    fn is_inside(&self, key: &[u8], lease: i64) -> bool {
        self.namespace.contains(key) || self.namespace.is_bare_lock(key, lease)
    }

    async fn keys(&self, caller: &Caller, id: i64) -> Result<Vec<Bytes>, Status> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let response: pb::LeaseTimeToLiveResponse = self
            .cluster
            .ask(methods::TIME_TO_LIVE, caller, &request)
            .await?;
        Ok(response.keys)
    }

    /// Keeps the leases that have a key in the namespace, and those without keys that were granted here.
    async fn filter(
        &self,
        caller: &Caller,
        all: pb::LeaseLeasesResponse,
    ) -> Result<pb::LeaseLeasesResponse, Status> {
        let granted: &HashSet<i64> = &self.granted.lock().iter().copied().collect();
        let visible = stream::iter(all.leases).map(|lease| async move {
            let keys = self.keys(caller, lease.id).await?;
            let is_inside = keys.iter().any(|key| self.is_inside(key, lease.id));
            Ok::<_, Status>(
                (is_inside || (keys.is_empty() && granted.contains(&lease.id))).then_some(lease),
            )
        });
        let visible: Vec<_> = visible.buffered(LOOKUPS).try_collect().await?;
        Ok(pb::LeaseLeasesResponse {
            header: all.header,
            leases: visible.into_iter().flatten().collect(),
        })
    }
}
