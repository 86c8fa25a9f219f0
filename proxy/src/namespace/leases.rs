//! Leases in a namespace. The cluster knows no owner of a lease, so its keys decide.

use super::Namespace;
use crate::cluster::{Caller, Cluster, Request};
use crate::{methods, wire};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use rusd_proto::{EtcdError, etcdserverpb as pb};
use std::collections::{HashSet, VecDeque};
use tonic::Status;

const GRANTS_REMEMBERED: usize = 100_000;
/// Concurrent look-ups of one listing.
const LOOKUPS: usize = 256;

/// The latest leases that were granted through this proxy.
pub(crate) type Grants = Mutex<VecDeque<i64>>;

impl Namespace {
    /// Grants, revokes or lists. A lease is listed if it has a key inside, or has no keys and was granted here.
    pub(crate) async fn lease_call(
        &self,
        cluster: &Cluster,
        grants: &Grants,
        request: &Request,
    ) -> Result<Bytes, Status> {
        let caller = &Caller::of(&request.headers);
        if request.path == methods::REVOKE {
            let pb::LeaseRevokeRequest { id } = wire::decode(&request.message)?;
            // Revoking deletes the keys.
            let keys = keys(cluster, caller, id).await?;
            if !keys.iter().all(|key| self.is_inside(key, id)) {
                return Err(wire::status(EtcdError::PermissionDenied));
            }
        }
        let response = cluster.forward(request).await?.only().await?;
        if request.path == methods::GRANT {
            let mut grants = grants.lock();
            grants.push_front(wire::decode::<pb::LeaseGrantResponse>(&response)?.id);
            grants.truncate(GRANTS_REMEMBERED);
        }
        if request.path != methods::LEASES {
            return Ok(response);
        }
        let pb::LeaseLeasesResponse { header, leases } = wire::decode(&response)?;
        let granted: &HashSet<i64> = &grants.lock().iter().copied().collect();
        let visible = stream::iter(leases).map(|lease| async move {
            let keys = keys(cluster, caller, lease.id).await?;
            let is_inside = keys.iter().any(|key| self.is_inside(key, lease.id));
            let is_new = keys.is_empty() && granted.contains(&lease.id);
            Ok::<_, Status>((is_inside || is_new).then_some(lease))
        });
        let visible: Vec<_> = visible.buffered(LOOKUPS).try_collect().await?;
        let leases = visible.into_iter().flatten().collect();
        Ok(wire::encode(&pb::LeaseLeasesResponse { header, leases }))
    }

    /// The key of a lock or an election without the prefix counts too, if this lease holds it.
    fn is_inside(&self, key: &[u8], lease: i64) -> bool {
        self.contains(key)
            || (self.has_bare_locks && key.ends_with(format!("/{lease:x}").as_bytes()))
    }
}

async fn keys(cluster: &Cluster, caller: &Caller, id: i64) -> Result<Vec<Bytes>, Status> {
    let message = pb::LeaseTimeToLiveRequest { id, keys: true };
    let request = caller.request(methods::TIME_TO_LIVE, &message);
    let pb::LeaseTimeToLiveResponse { keys, .. } = cluster.ask(request).await?;
    Ok(keys)
}
