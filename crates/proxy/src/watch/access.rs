//! Asks the cluster whether a caller may watch a topic. The first watcher is checked by creating the feed's watch, and
//! later ones by a transaction.

use super::feed::Running;
use super::upstream::Upstream;
use super::{Topic, Watches};
use crate::cluster::{ATTEMPT_TIMEOUT, Caller, Cluster, RETRY_PAUSE, is_of_learner, within};
use crate::{methods, wire};
use rusd_messages::watch::WatchRefusal;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse};
use std::sync::Arc;
use tonic::{Code, Status};

/// The cluster's answer to a new watcher.
#[derive(Default)]
pub struct Verdict {
    pub header: ResponseHeader,
    /// Known only if the watcher starts at or below it. Otherwise 0.
    pub compacted: i64,
    pub refusal: Option<WatchRefusal>,
    /// Whether it was given without a quorum.
    pub is_local: bool,
    /// Keeps a new feed running until the watcher has joined it.
    _feed: Option<Arc<Running>>,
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

/// A transaction that counts one key at `revision`. The whole range is in the branch that is not taken:
/// a member checks the permission for it, and does not read it.
///
/// It is linearizable, unless `is_local`. Then every reachable member must permit it. The newest header is returned.
pub(super) async fn check(
    cluster: &Cluster,
    topic: &Topic,
    caller: &Caller,
    revision: i64,
    is_local: bool,
) -> Result<ResponseHeader, Status> {
    let branch = |range| {
        vec![RequestOp {
            request: Some(Request::RequestRange(range)),
        }]
    };
    let first = RangeRequest {
        key: topic.key.clone(),
        count_only: true,
        serializable: is_local,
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
    let responses: Vec<TxnResponse> = match is_local {
        true => cluster.ask_all(methods::TXN, caller, &txn).await?,
        false => vec![
            cluster
                .ask(methods::TXN, &caller.with_leader(), &txn)
                .await?,
        ],
    };
    let headers = responses.iter().map(|it| it.header.unwrap_or_default());
    headers
        .max_by_key(|it| it.revision)
        .ok_or_else(|| Status::unavailable("no voter can be reached"))
}

/// Whether the same call may succeed later.
pub fn is_temporary(error: &Status) -> bool {
    matches!(
        error.code(),
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded
    ) || wire::is(error, EtcdError::TooManyRequests)
        || is_of_learner(error)
}

/// Starts the feed of a topic that has none. None if the member does not create the watch, for whatever reason.
async fn start_feed(watches: &Arc<Watches>, topic: &Topic, caller: &Caller) -> Option<Verdict> {
    let watch = watches.streams.shared(caller, topic.request(0));
    let upstream = Upstream::open(watch, watches.namespace.clone(), 0)
        .await
        .ok()?;
    let (header, mut upstream) = (upstream.header, Some(upstream));
    let feed = Running::of(watches, topic, &mut upstream);
    // A feed that another watcher has started meanwhile may hold revisions that are compacted by now.
    upstream.is_none().then(|| Verdict {
        header,
        _feed: feed,
        ..Verdict::default()
    })
}

/// Waits for the cluster as long as the caller does, unless the caller requires a leader and there is none.
pub(super) async fn admit(
    watches: &Arc<Watches>,
    topic: &Topic,
    caller: &Caller,
    start: i64,
) -> Result<Verdict, Status> {
    if start >= 0
        && watches.feed(topic).is_none()
        && let Some(verdict) = start_feed(watches, topic, caller).await
    {
        return Ok(verdict);
    }
    loop {
        let mut answer = ask(watches, topic, caller, start, false).await;
        if !caller.requires_leader
            && answer
                .as_ref()
                .is_err_and(|it| it.code() == Code::Unavailable)
        {
            answer = ask(watches, topic, caller, start, true).await;
        }
        let error = match answer {
            Ok(verdict) => return Ok(verdict),
            Err(error) => error,
        };
        if let refusal @ Some(_) = denial(&error) {
            // An error has no header, but a refused watch has one.
            let refused = watches.streams.own(caller, topic.request(0)).next().await;
            let header = refused.ok().and_then(|it| it.header).unwrap_or_default();
            return Ok(Verdict {
                header,
                refusal,
                ..Verdict::default()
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
    watches: &Watches,
    topic: &Topic,
    caller: &Caller,
    start: i64,
    is_local: bool,
) -> Result<Verdict, Status> {
    // Most watchers start just after the current revision, where nothing can be read yet.
    let before = if start > 1 { start - 1 } else { start.max(0) };
    let check = |revision| check(&watches.cluster, topic, caller, revision, is_local);
    let mut verdict = Verdict {
        is_local,
        ..Verdict::default()
    };
    verdict.header = match check(before).await {
        Err(error) if error.code() == Code::OutOfRange => {
            if wire::is(&error, EtcdError::Compacted) && !topic.has_no_keys() {
                // Only a watch is told the compacted revision.
                let watch = watches.streams.own(caller, topic.request(before));
                let mut watch = Upstream::open(watch, None, before).await?;
                within(ATTEMPT_TIMEOUT, watch.receive()).await?;
                verdict.compacted = watch.compacted.unwrap_or_default();
            }
            check(0).await?
        }
        checked => checked?,
    };
    // Members that lack events of the feed may also lack a revocation that came before those.
    let is_ahead =
        |it: Arc<Running>| it.feed.subscribers.lock().hub.revision() > verdict.header.revision;
    match is_local && watches.feed(topic).is_some_and(is_ahead) {
        true => Err(Status::unavailable(
            "the reachable members are behind the proxy",
        )),
        false => Ok(verdict),
    }
}
