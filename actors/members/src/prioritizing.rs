//! The shell around the core [`Priorities`]: gathers its facts, and performs its effects.

use crate::actor::Members;
use crate::{metrics, report};
use rusd_leadership::health::Health;
use rusd_leadership::priority::{Facts, Priorities, PriorityConfig};
use rusd_messages::cells::connections::Connections;
use rusd_messages::leadership::Notice;
use rusd_messages::raft::TransferLeader;
use rusd_messages::ticker::Ticking;
use rusd_messages::{MemberId, Pending, Port, Published, RaftStatus, Reply, receive};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::AlarmType;
use std::sync::Arc;
use tracing::warn;

/// What the members actor needs for `--leader-priority`.
#[derive(Debug)]
pub struct PriorityLinks {
    /// What Raft publishes.
    pub raft: Arc<RaftStatus>,
    /// The connected peers.
    pub connections: Arc<Connections>,
    /// Raft.
    pub transfer: Port<TransferLeader>,
    /// The transport.
    pub send: Port<Notice>,
}

/// The core and its links. Sent to the actor once.
pub(crate) struct Prioritizing {
    pub(crate) config: PriorityConfig,
    core: Priorities,
    pub(crate) links: PriorityLinks,
    transfer: Option<(MemberId, Pending<Result<(), EtcdError>>)>,
}

impl actix::Message for Prioritizing {
    type Result = ();
}

impl actix::Handler<Prioritizing> for Members {
    type Result = ();

    fn handle(&mut self, prioritizing: Prioritizing, _: &mut actix::Context<Self>) {
        self.prioritizing = Some(prioritizing);
    }
}

receive! { Members:
    Notice => |members, notice, context| {
        members.timed(context, |members, _| {
            let health = members.monitoring.as_ref().map(|it| &it.core);
            members.prioritizing.iter_mut().for_each(|it| it.heard(notice, health));
        });
    };
}

impl Prioritizing {
    pub(crate) fn new(config: PriorityConfig, links: PriorityLinks) -> Self {
        metrics::priority(config.priority);
        Self {
            config,
            core: Priorities::new(config),
            links,
            transfer: None,
        }
    }

    pub(crate) fn facts(&self, is_healthy: bool) -> Facts {
        let raft = &self.links.raft;
        Facts {
            term: raft.term(),
            leader: raft.leader(),
            committed: raft.committed(),
            applied: raft.applied(),
            is_healthy,
            is_stopping: raft.is_stopping(),
            moved: raft.leader_move(),
        }
    }

    /// Whether this member is a voter that reaches a quorum, is not stalled, and has no CORRUPT alarm.
    pub(crate) fn is_healthy(&self, now_ms: u64, published: &Published) -> bool {
        let (own, raft) = (self.config.member, &self.links.raft);
        let voters = published.members.iter().filter(|it| !it.is_learner);
        let voters = voters.map(|it| MemberId(it.id));
        let is_reached =
            |id: &MemberId| *id == own || self.links.connections.is_etcd(*id).is_some();
        let mut waits = [raft.writing.get(), raft.applying.get()]
            .into_iter()
            .flatten();
        voters.clone().any(|id| id == own)
            && 2 * voters.clone().filter(is_reached).count() > voters.count()
            && waits.all(|since_ms| now_ms.saturating_sub(since_ms) < self.config.interval_ms)
            && !published.has_alarm_of(own, AlarmType::Corrupt)
    }

    /// Time has passed. A member that has not joined does not bid.
    pub(crate) fn tick(&mut self, now_ms: u64, has_joined: bool, published: &Published) {
        let is_healthy =
            self.config.priority > 0 && has_joined && self.is_healthy(now_ms, published);
        let facts = self.facts(is_healthy);
        if let Some(notice) = self.core.tick(now_ms, &facts) {
            // Notices are repeated, so one may be lost.
            let _full = self.links.send.tell(notice);
        }
        if let Some((target, pending)) = &mut self.transfer
            && let Some(outcome) = pending.now()
        {
            if let Ok(Err(error)) = outcome {
                warn!(%target, %error, "failed to transfer leadership");
            }
            self.transfer = None;
        }
    }

    /// Whether nothing waits for a tick.
    pub(crate) fn is_settled(&self) -> bool {
        self.transfer.is_none() && self.core.is_settled(self.links.raft.leader_move())
    }

    fn heard(&mut self, notice: Notice, health: Option<&Health>) {
        // The leader's own health does not count.
        let facts = self.facts(true);
        let decided = health.and_then(|it| it.hear_notice(notice, &mut self.core, &facts));
        if let Some(target) = decided
            .inspect(report::leader_move)
            .and_then(|it| it.target)
        {
            self.start_transfer(target, None);
        }
    }

    /// The outcome goes to `caller`. Without one, a failure is logged.
    pub(crate) fn start_transfer(
        &mut self,
        target: MemberId,
        caller: Option<Reply<Result<(), EtcdError>>>,
    ) {
        let reply = caller.unwrap_or_else(|| {
            let (reply, pending) = Reply::channel();
            self.transfer = Some((target, pending));
            reply
        });
        // If Raft refuses the message, the transfer is retried after the backoff.
        let _full = self.links.transfer.tell(TransferLeader { target, reply });
    }
}
