//! Keeps a lock or an election from getting a second holder. etcd's proxy leaves their names without the prefix, so a
//! call waits while that name is held too.

use super::Namespace;
use crate::cluster::{Caller, Cluster, RETRY_PAUSE, Request};
use crate::{methods, watch, wire};
use bytes::Bytes;
use rusd_messages::Seldom;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use rusd_proto::etcdserverpb::{self as pb, request_op};
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::v3electionpb::CampaignResponse;
use rusd_proto::v3lockpb::{LockRequest, LockResponse};
use std::sync::LazyLock;
use std::time::Duration;
use tonic::Status;

const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);
const WARNING: &str = "a lock or election waits for a holder outside --namespace, such as a client of etcd's proxy: \
                       give --namespace-locks=false to share one queue with it";

impl Namespace {
    /// Whether a call is for [`acquire`](Self::acquire).
    pub(crate) fn guards(&self, path: &str) -> bool {
        !self.has_bare_locks && matches!(path, methods::LOCK | methods::CAMPAIGN)
    }

    /// Forwards a `Lock` or `Campaign`. Returns its response once the name has no holder without the prefix.
    pub(crate) async fn acquire(
        &self,
        cluster: &Cluster,
        mut request: Request,
    ) -> Result<Bytes, Status> {
        // A campaign has its name and lease in the same fields.
        let LockRequest { name, lease } = wire::decode(&request.message)?;
        let caller = Caller::of(&request.headers);
        let bare = BareName {
            cluster,
            caller,
            name,
            lease,
        };
        let outward = self.translate(&mut request)?;
        loop {
            let free_at = bare.until_free().await?;
            let response = cluster.forward(&request).await?.only().await?;
            let found = match free_at {
                Some(_) => bare.look_up().await,
                None => Ok(Lookup::Denied),
            };
            if let Ok(Lookup::Free { .. } | Lookup::Denied) = found {
                return outward(self, response);
            }
            // The key must not outlast a call that fails or is cancelled while it waits.
            let key = granted_key(request.path.as_str(), &response)?;
            bare.withdraw(key, free_at.unwrap_or_default()).await?;
            found?;
        }
    }
}

enum Lookup {
    Free {
        revision: i64,
    },
    Held {
        key: Bytes,
    },
    /// The caller may not read the name. With those credentials, it cannot hold it through etcd's proxy either.
    Denied,
}

/// The name of a lock without the prefix, as one caller sees it.
struct BareName<'a> {
    cluster: &'a Cluster,
    caller: Caller,
    name: Bytes,
    lease: i64,
}

impl BareName<'_> {
    /// Returns a revision at which the name was free. None if the caller may not read it.
    async fn until_free(&self) -> Result<Option<i64>, Status> {
        static WARNED: LazyLock<Seldom> = LazyLock::new(Seldom::default);
        let (mut found, mut pause) = (self.look_up().await?, RETRY_PAUSE);
        loop {
            match &found {
                Lookup::Free { revision } => return Ok(Some(*revision)),
                Lookup::Denied => return Ok(None),
                Lookup::Held { key } => {
                    if let Some(times) = WARNED.due(WARNING, 1) {
                        tracing::warn!(key = %key.escape_ascii(), times, "{WARNING}");
                    }
                }
            }
            tokio::time::sleep(pause).await;
            pause = POLL_PAUSE_MAX.min(2 * pause);
            match self.look_up().await {
                // A waiter outlasts a change of the leader, as on a member.
                Err(error) if watch::is_temporary(&error) => {}
                result => found = result?,
            }
        }
    }

    /// A linearizable read of the oldest key under the name. Only that key can hold the lock.
    async fn look_up(&self) -> Result<Lookup, Status> {
        let range = pb::RangeRequest {
            key: [&self.name[..], b"/"].concat().into(),
            range_end: [&self.name[..], b"0"].concat().into(),
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        };
        let asked = self
            .cluster
            .ask(self.caller.request(methods::RANGE, &range));
        let pb::RangeResponse { header, kvs, .. } = match asked.await {
            Err(error) if wire::is(&error, EtcdError::PermissionDenied) => {
                return Ok(Lookup::Denied);
            }
            response => response?,
        };
        let oldest: Option<KeyValue> = kvs.into_iter().next().map(wire::unmarshal).transpose()?;
        // A session may lock again what it holds.
        let holder = oldest.filter(|it| is_lock(&range.key, it) && it.lease != self.lease);
        Ok(match holder {
            Some(KeyValue { key, .. }) => Lookup::Held { key },
            None => Lookup::Free {
                revision: header.unwrap_or_default().revision,
            },
        })
    }

    /// Deletes a granted key, unless its session already had it at `revision`.
    async fn withdraw(&self, key: Bytes, revision: i64) -> Result<(), Status> {
        let is_new = pb::Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(revision)),
            key: key.clone(),
            ..Default::default()
        };
        let delete = pb::DeleteRangeRequest {
            key,
            ..Default::default()
        };
        let request = Some(request_op::Request::RequestDeleteRange(delete));
        let txn = pb::TxnRequest {
            compare: vec![is_new],
            success: vec![pb::RequestOp { request }],
            failure: Vec::new(),
        };
        // It is sent once: a late repetition could delete the key of the next grant.
        let call = self
            .cluster
            .forward(&self.caller.request(methods::TXN, &txn))
            .await?;
        call.only().await.map(drop)
    }
}

/// Whether a key is `prefix` and the ID of its own lease, in hexadecimal.
fn is_lock(prefix: &[u8], record: &KeyValue) -> bool {
    let id = record
        .key
        .strip_prefix(prefix)
        .and_then(|it| str::from_utf8(it).ok());
    record.lease != 0 && id.is_some_and(|id| i64::from_str_radix(id, 16) == Ok(record.lease))
}

fn granted_key(path: &str, response: &Bytes) -> Result<Bytes, Status> {
    Ok(match path {
        methods::LOCK => wire::decode::<LockResponse>(response)?.key,
        _ => {
            wire::decode::<CampaignResponse>(response)?
                .leader
                .unwrap_or_default()
                .key
        }
    })
}
