//! The shell: messages in, proposals and answers out.

use crate::metrics;
use crate::proposal::Proposal;
use crate::timer::{LeaseTimer, Renewal, Settled};
use crate::waiting::Waiting;
use actix::{Actor, ActorContext, Context};
use rusd_messages::lease::{
    KeepAlive, LeaseChange, LeaseTimes, LeasesChanged, ListLeases, TimeToLive,
};
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{
    Clock, LeaseId, Pending, Port, Proposer, RaftStatus, Role, RoleChanged, Stop, Term, receive,
};
use rusd_proto::{ApplyResult, EtcdError};
use std::collections::HashMap;
use std::sync::Arc;

/// What the lease timer sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// Takes revocations and checkpoints to the log.
    pub proposer: Proposer,
    /// The transport, for the remaining times of leases after a handover.
    pub send_times: Port<LeaseTimes>,
    /// Shows the commit index, and which terms have ended by a handover.
    pub raft: Arc<RaftStatus>,
}

/// The actor.
pub struct Lease {
    ticker: Ticker,
    timer: LeaseTimer,
    clock: Clock,
    waiting: Waiting,
    links: Links,
    /// What is proposed, is proposed as the leader of this term.
    term: Term,
    /// The newest revocation of each lease that is on its way out, to learn early that Raft was too busy for it.
    proposed: HashMap<LeaseId, Pending<ApplyResult>>,
}

impl Actor for Lease {
    type Context = Context<Self>;
}

impl Lease {
    pub(crate) fn new(timer: LeaseTimer, clock: Clock, links: Links) -> Self {
        Self {
            ticker: Ticker::default(),
            timer,
            clock,
            waiting: Waiting::default(),
            links,
            term: Term::default(),
            proposed: HashMap::new(),
        }
    }

    /// Proposes what the timer wants.
    fn propose(&mut self) {
        let proposer = &self.links.proposer;
        for proposal in self.timer.proposals() {
            let request = proposal.request();
            let refused = match proposal {
                Proposal::Revoke(lease) => proposer.propose_in(self.term, request).map(|pending| {
                    self.proposed.insert(lease, pending);
                }),
                Proposal::Checkpoint(_) => proposer.propose_in(self.term, request).map(drop),
            }
            .is_err();
            if refused {
                self.timer.not_proposed(&proposal);
            }
        }
    }

    /// Looks which revocations Raft has refused since. Any other failure shows by the lease staying: it is tried again
    /// after the request timeout.
    fn collect_refusals(&mut self) {
        let timer = &mut self.timer;
        self.proposed.retain(|lease, pending| {
            let answer = pending.now();
            match &answer {
                Some(Ok(Err(EtcdError::TooManyRequests))) => {
                    timer.not_proposed(&Proposal::Revoke(*lease));
                }
                Some(Ok(Err(EtcdError::LeaseNotFound | EtcdError::Stopped))) => {}
                Some(Ok(Err(error))) => {
                    tracing::warn!("lease-id" = %lease, %error, "failed to revoke lease");
                }
                _ => {}
            }
            answer.is_none()
        });
    }

    fn change(&mut self, change: LeaseChange, at_ms: u64) {
        let settled = self.timer.change(change, at_ms);
        metrics::count(&change, settled);
        match (change, settled) {
            (LeaseChange::Revoked { id }, _) => self.waiting.answer(id, 0),
            (LeaseChange::Checkpointed { id, .. }, Settled::Renewed(ttl_s)) => {
                self.waiting.answer(id, ttl_s)
            }
            _ => {}
        }
    }

    fn pass_times(&mut self, role: &RoleChanged) {
        let handed_over = |term| self.links.raft.handed_over(term);
        let now_ms = self.clock.now_ms();
        if let Some(times) = self.timer.pass_times(role, handed_over, now_ms) {
            // Without the times, the leases keep their full time.
            let _full = self.links.send_times.tell(times);
        }
    }

    fn keep_alive(&mut self, KeepAlive { id, at_ms, reply }: KeepAlive) {
        let renewal = self.timer.renew(id, at_ms);
        if let Renewal::Renewed(_) | Renewal::AwaitsCheckpoint = renewal {
            metrics::RENEWED.inc();
        }
        match renewal {
            Renewal::Renewed(ttl_s) => reply.send(Ok(ttl_s)),
            Renewal::Unknown => reply.send(Ok(0)),
            Renewal::NotPrimary => reply.send(Err(EtcdError::NotPrimary)),
            Renewal::Expired | Renewal::AwaitsCheckpoint => self.waiting.wait(id, reply),
        }
    }
}

impl Ticking for Lease {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.timer.tick(now_ms);
        self.collect_refusals();
        self.waiting.forget_abandoned();
        self.propose();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        match self.proposed.is_empty() && self.waiting.is_empty() {
            true => self.timer.next_tick_ms(),
            false => Some(0),
        }
    }
}

receive! { ticking Lease:
    LeasesChanged => |lease, changed, context| {
        lease.timer.note_commit(lease.links.raft.committed());
        changed.changes.into_iter().for_each(|change| lease.change(change, changed.at_ms));
        lease.propose();
    };
    KeepAlive => |lease, renewal, context| lease.keep_alive(renewal);
    TimeToLive => |lease, question, context| {
        let remaining = lease.timer.remaining(question.id, question.at_ms);
        question.reply.send(remaining.ok_or(EtcdError::NotPrimary));
    };
    ListLeases => |lease, question, context| question.reply.send(lease.timer.list());
    LeaseTimes => |lease, times, context| lease.timer.adopt_times(times, lease.clock.now_ms());
    RoleChanged => |lease, changed, context| {
        lease.pass_times(&changed);
        lease.term = changed.term;
        let leads = (changed.role == Role::Leader).then_some(changed.term);
        if lease.timer.lead(leads, lease.clock.now_ms()) {
            lease.proposed.clear();
            lease.waiting.not_primary();
        }
    };
    Stop => |lease, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
