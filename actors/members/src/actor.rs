//! The shell: messages in, proposals out.

mod ticking;

use crate::monitoring::Monitoring;
use crate::prioritizing::Prioritizing;
use crate::proposal::Proposal;
use crate::reconciler::{MembersConfig, Reconciler};
use crate::start::Links;
use crate::supervision::Supervision;
use crate::waiting::Waiting;
use crate::{metrics, report};
use actix::{Actor, ActorContext, Context, Handler};
use rusd_messages::members::{MembersChanged, RaiseAlarm};
use rusd_messages::participation::PeerVerdict;
use rusd_messages::ticker::Ticker;
use rusd_messages::{Pending, Published, Reply, RoleChanged, Stop, Term, receive};
use rusd_proto::ApplyResult;
use std::sync::Arc;

/// The actor.
pub(crate) struct Members {
    ticker: Ticker,
    config: MembersConfig,
    reconciler: Reconciler,
    waiting: Waiting,
    /// What the replicated state says.
    published: Arc<Published>,
    links: Option<Links>,
    /// The term that this member knows of, for what only its leader proposes.
    term: Term,
    /// One for each subject, and those that a change of leader has left uncertain, until they are timed out.
    proposed: Vec<(Proposal, Pending<ApplyResult>)>,
    joined: Option<Reply<()>>,
    pub(crate) supervision: Option<Supervision>,
    pub(crate) prioritizing: Option<Prioritizing>,
    pub(crate) monitoring: Option<Monitoring>,
}

impl Actor for Members {
    type Context = Context<Self>;
}

pub(crate) struct Connect(pub(crate) Links);

impl actix::Message for Connect {
    type Result = ();
}

impl Handler<Connect> for Members {
    type Result = ();

    fn handle(&mut self, Connect(links): Connect, _: &mut Context<Self>) {
        self.links = Some(links);
    }
}

impl Members {
    /// An actor that is not connected.
    pub(crate) fn new(config: MembersConfig, joined: Reply<()>) -> Self {
        Self {
            ticker: Ticker::default(),
            reconciler: Reconciler::new(config.clone()),
            waiting: Waiting::new(config.member),
            config,
            published: Arc::default(),
            links: None,
            term: Term::default(),
            proposed: Vec::new(),
            joined: Some(joined),
            supervision: None,
            prioritizing: None,
            monitoring: None,
        }
    }

    /// After every message: looks how proposals ended, and makes new ones.
    fn turn(&mut self) {
        self.collect_answers();
        let may_serve = self.supervision.as_mut().is_none_or(Supervision::turn);
        if may_serve && self.reconciler.just_joined() {
            report::joined(&self.config);
            if let Some(joined) = self.joined.take() {
                joined.send(());
            }
        }
        self.propose();
    }

    fn collect_answers(&mut self) {
        let reconciler = &mut self.reconciler;
        self.proposed.retain_mut(|(proposal, pending)| {
            let Some(answer) = pending.now() else {
                return true;
            };
            match answer {
                Ok(Ok(_)) => {
                    reconciler.finished(proposal, true);
                }
                Ok(Err(error)) => failed(reconciler, proposal, &error),
                Err(dropped) => failed(reconciler, proposal, &dropped),
            }
            false
        });
    }

    fn propose(&mut self) {
        let Some(Links { proposer, .. }) = &self.links else {
            return;
        };
        for proposal in self.reconciler.proposals() {
            tracing::debug!(?proposal, "proposing a cluster state change");
            let request = self.reconciler.request(&proposal);
            let proposed = match proposal {
                // The leader's business.
                Proposal::Version(_) | Proposal::EndDowngrade => {
                    proposer.propose_in(self.term, request)
                }
                Proposal::Publish | Proposal::Alarm(_) => proposer.propose(request),
            };
            match proposed {
                Ok(pending) => self.proposed.push((proposal, pending)),
                Err(error) => failed(&mut self.reconciler, &proposal, &error),
            }
        }
    }

    /// Looks with whom this member is connected.
    fn look_around(&mut self) {
        let Some(Links { connections, .. }) = &self.links else {
            return;
        };
        let connections = connections.all().into_iter();
        let versions =
            connections.filter_map(|(id, connection)| Some((id, connection.version.parse().ok()?)));
        self.reconciler.connected(versions.collect());
    }

    fn changed(&mut self, MembersChanged { published, alarms }: MembersChanged) {
        metrics::show(&self.published, &published);
        report::changes(&self.published, &published);
        for change in &alarms {
            metrics::alarm(change, &published);
            report::alarm(change);
        }
        self.published = published.clone();
        self.waiting.published(&published);
        if let Some(supervision) = &mut self.supervision {
            let raft = self.prioritizing.as_ref().map(|it| &it.links.raft);
            if raft.is_some_and(|it| it.vetted.read(|it| it.was_admitted)) {
                supervision.participation.expect_foreign_starts();
            }
            supervision.participation.changed(published.clone());
        }
        if let Err(too_old) = self.reconciler.changed(published) {
            report::refuse(too_old);
        }
    }
}

fn failed(reconciler: &mut Reconciler, proposal: &Proposal, error: &dyn std::fmt::Display) {
    if reconciler.finished(proposal, false) {
        let error = error.to_string();
        tracing::warn!(
            ?proposal,
            error,
            "failed to propose a cluster state change; retrying"
        );
    }
}

receive! { ticking Members:
    MembersChanged => |members, changed, context| {
        members.changed(changed);
        members.turn();
    };
    RaiseAlarm => |members, raise, context| {
        members.reconciler.raise(raise.alarm);
        members.waiting.wait(raise.alarm, raise.reply, &members.published);
        members.turn();
    };
    PeerVerdict => |members, verdict, context| {
        if let Some(supervision) = &mut members.supervision {
            supervision.participation.heard(verdict);
        }
        members.turn();
    };
    RoleChanged => |members, changed, context| {
        members.term = changed.term;
        members.reconciler.role(&changed);
        members.turn();
    };
    Stop => |members, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
