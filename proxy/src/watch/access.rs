//! Asks the cluster whether a caller may watch a topic. The first watcher is checked by creating the feed's watch, and
//! later ones by a transaction.

use super::feed::Running;
use super::follow::Checks;
use super::stream::{Route, Watch};
use super::subscribers::has_reached;
use super::upstream::{Received, Upstream};
use super::{Topic, Watches};
use crate::cluster::{ATTEMPT_TIMEOUT, Caller, RETRY_PAUSE, is_of_learner, within};
use crate::{methods, wire};
use rusd_messages::watch::WatchRefusal;
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{self as pb, RangeRequest, RequestOp, ResponseHeader};
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
    /// It holds for the watches on the cluster through this number. Their members report any later withdrawal.
    pub through_upstream: u64,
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

/// Whether the same call may succeed later.
pub fn is_temporary(error: &Status) -> bool {
    matches!(
        error.code(),
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded
    ) || wire::is(error, EtcdError::TooManyRequests)
        || is_of_learner(error)
}

/// One caller's calls to the cluster about one topic.
#[derive(Clone, Copy)]
pub(super) struct Access<'a> {
    pub watches: &'a Arc<Watches>,
    topic: &'a Topic,
    caller: &'a Caller,
}

impl<'a> Access<'a> {
    pub fn new(watches: &'a Arc<Watches>, topic: &'a Topic, caller: &'a Caller) -> Self {
        Self {
            watches,
            topic,
            caller,
        }
    }

    pub fn watch(self, route: Route, start_revision: i64) -> Watch {
        let request = pb::WatchCreateRequest {
            key: self.topic.key.clone(),
            range_end: self.topic.range_end.clone(),
            prev_kv: self.topic.prev_kv,
            filters: self.topic.filters.clone(),
            start_revision,
            progress_notify: true,
            fragment: true,
            watch_id: 0,
        };
        Watch::new(self.watches.stream(route, self.caller), request)
    }

    /// A transaction that counts one key at `revision`. The whole range is in the branch that is not taken:
    /// a member checks the permission for it, and does not read it.
    ///
    /// It is linearizable, unless `is_local`. Then every reachable member must permit it. Returns the newest header.
    pub async fn check(self, revision: i64, is_local: bool) -> Result<ResponseHeader, Status> {
        let branch = |revision, range_end| {
            let request = Some(Request::RequestRange(RangeRequest {
                key: self.topic.key.clone(),
                range_end,
                revision,
                count_only: true,
                serializable: is_local,
                ..Default::default()
            }));
            vec![RequestOp { request }]
        };
        let txn = pb::TxnRequest {
            compare: Vec::new(),
            success: branch(revision, Default::default()),
            failure: branch(0, self.topic.range_end.clone()),
        };
        let cluster = &self.watches.cluster;
        let request = |caller: &Caller| caller.request(methods::TXN, &txn);
        let responses: Vec<pb::TxnResponse> = match is_local {
            true => cluster.ask_all(request(self.caller)).await?,
            false => vec![cluster.ask(request(&self.caller.with_leader())).await?],
        };
        let headers = responses.iter().map(|it| it.header.unwrap_or_default());
        headers
            .max_by_key(|it| it.revision)
            .ok_or_else(|| Status::unavailable("no voter can be reached"))
    }

    /// As [`check`](Self::check) at the newest revision. A member that learns of a change of users or roles during the
    /// check refuses it, although the token may be valid. So that refusal counts only the second time.
    pub async fn check_again(self, is_local: bool) -> Result<ResponseHeader, Status> {
        match self.check(0, is_local).await {
            Err(error) if wire::is(&error, EtcdError::AuthOldRevision) => {
                self.check(0, is_local).await
            }
            checked => checked,
        }
    }

    /// Starts the feed of a topic that has none. None if the member does not create the watch, for whatever reason.
    async fn start_feed(self) -> Option<Verdict> {
        let upstream = Upstream::open(self, Route::Shared, 0).await.ok()?;
        let (header, through_upstream) = (upstream.header, upstream.number);
        let mut upstream = Some(upstream);
        let feed = Running::of(self.watches, self.topic, &mut upstream);
        // A feed that another watcher has started meanwhile may hold revisions that are compacted by now.
        upstream.is_none().then(|| Verdict {
            header,
            through_upstream,
            _feed: feed,
            ..Verdict::default()
        })
    }

    /// Waits for the cluster as long as the caller does, unless the caller requires a leader and there is none.
    pub async fn admit(self, start: i64) -> Result<Verdict, Status> {
        if start >= 0
            && self.watches.feed(self.topic).is_none()
            && let Some(verdict) = self.start_feed().await
        {
            return Ok(verdict);
        }
        let is_strict = self.caller.requires_leader;
        loop {
            let answer = match self.ask(start, false).await {
                Err(error) if error.code() == Code::Unavailable && !is_strict => {
                    self.ask(start, true).await
                }
                answer => answer,
            };
            let Err(error) = answer else { return answer };
            if let refusal @ Some(_) = denial(&error) {
                // An error has no header, but a refused watch has one.
                let refused = self.watch(Route::Own, 0).next().await;
                let header = refused.ok().and_then(|it| it.header).unwrap_or_default();
                return Ok(Verdict {
                    header,
                    refusal,
                    ..Verdict::default()
                });
            }
            if !is_temporary(&error) || (is_strict && wire::is(&error, EtcdError::NoLeader)) {
                return Err(error);
            }
            tokio::time::sleep(5 * RETRY_PAUSE).await;
        }
    }

    async fn ask(self, start: i64, is_local: bool) -> Result<Verdict, Status> {
        let known =
            (self.watches.feed(self.topic)).and_then(|it| it.feed.subscribers.lock().position());
        // Most watchers start just after the current revision, where nothing can be read yet.
        let before = if start > 1 { start - 1 } else { start.max(0) };
        let mut verdict = Verdict {
            is_local,
            through_upstream: self.watches.created.load(Ordering::SeqCst),
            ..Verdict::default()
        };
        verdict.header = match self.check(before, is_local).await {
            Err(error) if error.code() == Code::OutOfRange => {
                if wire::is(&error, EtcdError::Compacted) && !self.topic.has_no_keys() {
                    // Only a watch is told the compacted revision.
                    let mut watch = Upstream::open(self, Route::Own, before).await?;
                    if let Received::Compaction(at) =
                        within(ATTEMPT_TIMEOUT, watch.receive()).await?
                    {
                        verdict.compacted = at;
                    }
                }
                self.check(0, is_local).await?
            }
            checked => checked?,
        };
        // Members that lack events of the feed may also lack a revocation that came before those.
        has_reached(verdict.header, known)?;
        // The feed will read the newer revisions as history, and pass them to all its subscribers.
        if is_local
            && known.is_none_or(|it| it.revision < verdict.header.revision)
            && let Some(running) = self.watches.feed(self.topic)
        {
            let callers = running.feed.subscribers.lock().callers();
            Box::pin(running.feed.check_callers(callers, Checks::AllLocally)).await?;
        }
        Ok(verdict)
    }
}
