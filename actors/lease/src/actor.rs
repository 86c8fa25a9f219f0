//! The shell: messages in, proposals and answers out.

pub(crate) mod handover;
mod ticking;

use crate::metrics;
use crate::proposal::Proposal;
use crate::start::Links;
use crate::timer::{LeaseTimer, Renewal, Settled};
use crate::waiting::Waiting;
use actix::{Actor, ActorContext, Context, Handler};
use rusd_messages::lease::{
    KeepAlive, LeaseChange, LeaseTimes, LeasesChanged, ListLeases, TimeToLive,
};
use rusd_messages::ticker::Ticker;
use rusd_messages::{Clock, LeaseId, Pending, Role, RoleChanged, Stop, Term, receive};
use rusd_proto::{ApplyResult, EtcdError};
use std::collections::HashMap;

/// The actor.
pub(crate) struct Lease {
    ticker: Ticker,
    timer: LeaseTimer,
    clock: Clock,
    waiting: Waiting,
    links: Option<Links>,
    handover: Option<handover::HandoverLinks>,
    /// What is proposed, is proposed as the leader of this term.
    term: Term,
    /// The newest revocation of each lease that is on its way out, to learn early that Raft was too busy for it.
    proposed: HashMap<LeaseId, Pending<ApplyResult>>,
}

impl Actor for Lease {
    type Context = Context<Self>;
}

pub(crate) struct Connect(pub(crate) Links);

impl actix::Message for Connect {
    type Result = ();
}

impl Handler<Connect> for Lease {
    type Result = ();

    fn handle(&mut self, Connect(links): Connect, _: &mut Context<Self>) {
        self.links = Some(links);
    }
}

impl Lease {
    /// An actor that is not connected.
    pub(crate) fn new(timer: LeaseTimer, clock: Clock) -> Self {
        Self {
            ticker: Ticker::default(),
            timer,
            clock,
            waiting: Waiting::default(),
            links: None,
            handover: None,
            term: Term::default(),
            proposed: HashMap::new(),
        }
    }

    /// Proposes what the timer wants.
    fn propose(&mut self) {
        let Some(Links { proposer }) = &self.links else {
            return;
        };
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

receive! { ticking Lease:
    LeasesChanged => |lease, changed, context| {
        if let Some(links) = &lease.handover {
            lease.timer.note_commit(links.raft.committed());
        }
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
