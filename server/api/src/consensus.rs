//! What every service needs from Raft: response headers, linearizable reads and request timeouts.

use super::context::{Limits, ask};
use super::stalls::Stalls;
use rusd_messages::peers::AskLeader;
use rusd_messages::raft::{Asker, ReadIndex, UrgentReadIndex};
use rusd_messages::{Clock, ClusterId, Index, MemberId, MemberStatus, Port, Proposer, RaftStatus};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::{Code, EtcdError};
use rusd_storage::{ReadAt, Views};
use std::time::Duration;
use tokio::sync::watch;

handles! {
    /// Access to the replicated state. `proposal.rs` adds writes, and `leader.rs` adds requests to the leader.
    Consensus<'a>(context) {
        cluster: ClusterId = context.cluster,
        member: MemberId = context.member,
        limits: &'a Limits = &context.limits,
        clock: &'a Clock = &context.clock,
        status: &'a MemberStatus = &context.status,
        raft: &'a RaftStatus = &context.status.raft,
        views: &'a Views = &context.views,
        applied: &'a watch::Receiver<Index> = &context.applied,
        proposer: &'a Proposer = &context.proposer,
        ask_leader: &'a Port<AskLeader> = &context.ports.ask_leader,
        read_index: &'a Port<ReadIndex> = &context.ports.read_index,
        urgent_read_index: &'a Port<UrgentReadIndex> = &context.ports.urgent_read_index,
        stalls: &'a Stalls = &context.stalls,
    }
}

/// The error of a member that cannot follow the log. After this text, etcd's Go client and the proxy repeat any call at
/// their next endpoint. So a call must not get it once it may have changed something.
pub fn refusal() -> EtcdError {
    EtcdError::Unreadable {
        code: Code::Unavailable,
        text: "there is no connection available".to_owned(),
    }
}

impl Consensus<'_> {
    /// A complete response header (G-01) at the newest revision of this member.
    pub(super) fn header(self) -> pb::ResponseHeader {
        self.header_at(self.views().peek().revision().0)
    }

    /// A complete response header at a revision.
    pub(super) fn header_at(self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.cluster().0,
            member_id: self.member().0,
            revision,
            raft_term: self.raft().term().0,
        }
    }

    /// Completes a header that has only its revision, or nothing, yet.
    pub(super) fn complete(self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(if revision == 0 {
            self.header()
        } else {
            self.header_at(revision)
        });
    }

    /// Returns once the newest view is at least as new as every write acknowledged before the call.
    pub(super) fn linearize(self) -> impl Future<Output = Result<(), EtcdError>> {
        self.read_barrier::<true, _>(self.read_index(), |read| read)
    }

    /// The same, even while this member relays its clients' calls. Only the leader can renew a lease.
    /// It waits for no round that began earlier, so it takes one round trip, or none if `asker` completes a quorum.
    pub(super) async fn linearize_as_leader(self, asker: Option<Asker>) -> Result<(), EtcdError> {
        let message = move |read| UrgentReadIndex { read, asker };
        self.read_barrier::<false, _>(self.urgent_read_index(), message)
            .await
    }

    async fn read_barrier<const MUST_SERVE: bool, M: Send + 'static>(
        self,
        port: &Port<M>,
        message: impl FnOnce(ReadIndex) -> M,
    ) -> Result<(), EtcdError> {
        if self.raft().reads_are_local() {
            return Ok(());
        }
        if MUST_SERVE || !self.is_leader() {
            self.check_serving()?;
        }
        let leased = self.raft().lease_index(|| self.clock().now_ms());
        if let Some(index) = leased {
            super::observe::metrics::read_by_lease();
            if *self.applied().borrow() >= index {
                return Ok(());
            }
        }
        self.in_time(async {
            let index = match leased {
                Some(index) => index,
                None => match ask(port, |reply| message(ReadIndex { reply })).await {
                    Err(EtcdError::Unhealthy) => return Err(refusal()),
                    index => index?,
                },
            };
            if *self.applied().borrow() >= index {
                return Ok(());
            }
            // Boxed, so that the future of every read stays small.
            Box::pin(self.until_applied(index)).await
        })
        .await
    }

    async fn until_applied(self, index: Index) -> Result<(), EtcdError> {
        let mut applied = self.applied().clone();
        tokio::select! {
            biased;
            waited = applied.wait_for(|applied| *applied >= index) => waited.map(drop).map_err(|_| EtcdError::Stopped),
            _ = self.until_unable() => Err(refusal()),
        }
    }

    /// Fails with the [`refusal`] while this member cannot follow the log.
    pub(super) fn check_serving(self) -> Result<(), EtcdError> {
        match self.status().log_fault() {
            None => Ok(()),
            Some(_) => Err(refusal()),
        }
    }

    /// Resolves when [`check_serving`](Self::check_serving) begins to fail, with the error that ends a stream.
    pub(super) async fn until_unable(self) -> EtcdError {
        let status = self.status();
        tokio::select! {
            biased;
            () = status.raft.overrun.raised() => {}
            () = status.disk.appends_paused.raised() => {}
        }
        EtcdError::Unhealthy
    }

    /// Waits for a reply from Raft or an actor, until the request timeout (G-13). A stalled actor cannot enforce its
    /// own deadline, so this timer runs on the request's thread.
    pub(super) async fn in_time<T>(
        self,
        answer: impl Future<Output = Result<T, EtcdError>>,
    ) -> Result<T, EtcdError> {
        let answered = tokio::time::timeout(self.limits().request_timeout, answer).await;
        answered.unwrap_or_else(|_| Err(self.timed_out()))
    }

    /// Waits for long-running work. It times out only if the work has not started within the request timeout, or if
    /// the member has been stalled for that long.
    pub(super) async fn at_length<T>(
        self,
        answer: impl Future<Output = Result<T, EtcdError>>,
        has_begun: impl Fn() -> bool,
    ) -> Result<T, EtcdError> {
        let limit = self.limits().request_timeout;
        let mut answer = std::pin::pin!(answer);
        loop {
            if let Ok(answered) = tokio::time::timeout(limit, &mut answer).await {
                return answered;
            }
            let stands_still = self
                .stalls()
                .stall()
                .is_some_and(|stall| stall.age >= limit);
            if stands_still || !has_begun() {
                return Err(self.timed_out());
            }
        }
    }

    /// The error for a request whose timeout has just expired.
    pub(super) fn timed_out(self) -> EtcdError {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let limit_ms = millis(self.limits().request_timeout);
        let asked_ms = self.clock().now_ms().saturating_sub(limit_ms);
        let election_ms = millis(self.limits().election_timeout);
        self.raft().timeout_error(asked_ms, election_ms)
    }
}
