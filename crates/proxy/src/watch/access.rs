//! Asks the cluster whether a caller may watch a topic, without creating a watch.

use super::Topic;
use super::upstream::Upstream;
use crate::cluster::{ATTEMPT_TIMEOUT, Caller, Cluster, RETRY_PAUSE, within};
use crate::{methods, wire};
use rusd_messages::watch::WatchRefusal;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse};
use tonic::{Code, Status};

/// The cluster's answer to a new watcher.
#[derive(Default)]
pub struct Verdict {
    pub header: ResponseHeader,
    /// Known only if the watcher starts at or below it. Otherwise 0.
    pub compacted: i64,
    pub refusal: Option<WatchRefusal>,
}

/// The refusal that an error stands for, if it is about credentials or permissions.
pub fn denial(error: &Status) -> Option<WatchRefusal> {
    let denials = [
        (EtcdError::PermissionDenied, WatchRefusal::PermissionDenied),
        (EtcdError::InvalidAuthToken, WatchRefusal::InvalidAuthToken),
        (EtcdError::AuthOldRevision, WatchRefusal::AuthOldRevision),
        (EtcdError::UserEmpty, WatchRefusal::UserEmpty),
    ];
    let found = denials
        .into_iter()
        .find(|(it, _)| error.message().ends_with(&it.to_string()));
    found.map(|(_, refusal)| refusal)
}

/// A linearizable transaction that counts one key at `revision`. The whole range is in the branch that is not taken:
/// a member checks the permission for it, and does not read it.
pub(super) async fn check(
    cluster: &Cluster,
    topic: &Topic,
    caller: &Caller,
    revision: i64,
) -> Result<ResponseHeader, Status> {
    let branch = |range| {
        vec![RequestOp {
            request: Some(Request::RequestRange(range)),
        }]
    };
    let first = RangeRequest {
        key: topic.key.clone(),
        count_only: true,
        ..Default::default()
    };
    let txn = TxnRequest {
        compare: Vec::new(),
        success: branch(RangeRequest {
            revision,
            ..first.clone()
        }),
        failure: branch(RangeRequest {
            range_end: topic.range_end.clone(),
            ..first
        }),
    };
    let response: TxnResponse = cluster
        .ask(methods::TXN, &caller.with_leader(), &txn)
        .await?;
    Ok(response.header.unwrap_or_default())
}

/// Whether the same call may succeed later.
pub fn is_temporary(error: &Status) -> bool {
    matches!(
        error.code(),
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded
    ) || wire::is(error, EtcdError::TooManyRequests)
}

/// Waits for the cluster as long as the caller does, unless the caller requires a leader and there is none.
pub(super) async fn admit(
    cluster: &Cluster,
    topic: &Topic,
    caller: &Caller,
    start: i64,
) -> Result<Verdict, Status> {
    loop {
        let error = match ask(cluster, topic, caller, start).await {
            Ok(verdict) => return Ok(verdict),
            Err(error) => error,
        };
        if let refusal @ Some(_) = denial(&error) {
            // An error has no header, but a refused watch has one.
            let header = Upstream::refusal_header(cluster, topic, caller)
                .await
                .unwrap_or_default();
            return Ok(Verdict {
                header,
                compacted: 0,
                refusal,
            });
        }
        if !is_temporary(&error)
            || (caller.requires_leader && wire::is(&error, EtcdError::NoLeader))
        {
            return Err(error);
        }
        tokio::time::sleep(5 * RETRY_PAUSE).await;
    }
}

async fn ask(
    cluster: &Cluster,
    topic: &Topic,
    caller: &Caller,
    start: i64,
) -> Result<Verdict, Status> {
    // Most watchers start just after the current revision, where nothing can be read yet.
    let before = if start > 1 { start - 1 } else { start.max(0) };
    let mut verdict = Verdict::default();
    verdict.header = match check(cluster, topic, caller, before).await {
        Err(error) if error.code() == Code::OutOfRange => {
            if wire::is(&error, EtcdError::Compacted) && !topic.has_no_keys() {
                // Only a watch is told the compacted revision.
                let mut watch = Upstream::open(cluster, None, topic, caller, before).await?;
                within(ATTEMPT_TIMEOUT, watch.receive()).await?;
                verdict.compacted = watch.compacted.unwrap_or_default();
            }
            check(cluster, topic, caller, 0).await?
        }
        checked => checked?,
    };
    Ok(verdict)
}
