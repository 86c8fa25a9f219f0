//! The shell around the core [`Health`]: gathers its facts, performs its effects, and publishes its conclusions.

use crate::actor::Members;
use crate::commands::Commands;
use crate::prioritizing::Prioritizing;
use crate::{metrics, report};
use actix::{AsyncContext, Context, Handler};
use rusd_leadership::health::{Cause, Facts, Health};
use rusd_messages::cells::capabilities::Capability;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::leadership::{HandOver, LeaderCommand};
use rusd_messages::ticker::Ticking;
use rusd_messages::{MemberId, Port, Published, receive};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;
use tracing::{info, warn};

/// Starts the monitoring, with the links of [`Prioritizing`].
pub(crate) struct Monitor {
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) raft: Port<LeaderCommand>,
}

impl actix::Message for Monitor {
    type Result = ();
}

/// A fact has changed that should not wait for the end of the round.
struct Changed;

/// Sends [`Changed`], at most once between two ticks.
struct Notifier {
    actor: Port<Changed>,
    is_pending: AtomicBool,
}

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        if !self.is_pending.swap(true, Ordering::AcqRel) {
            let _stopped = self.actor.deliver(Changed);
        }
    }
}

pub(crate) struct Monitoring {
    pub(crate) core: Health,
    outbox: Arc<Outbox>,
    notifier: Arc<Notifier>,
    commands: Commands,
    /// It waits for the next tick.
    handover: Option<HandOver>,
}

impl Handler<Monitor> for Members {
    type Result = ();

    fn handle(&mut self, Monitor { outbox, raft }: Monitor, context: &mut Context<Self>) {
        let Some(Prioritizing { config, links, .. }) = &self.prioritizing else {
            return;
        };
        let notifier = Arc::new(Notifier {
            actor: Port::new("members_health", 1, &context.address()),
            is_pending: AtomicBool::new(false),
        });
        let waker = || notifier.clone().into();
        links.connections.health().wake_on_change(waker());
        links.raft.vitals.short_of_space.wake_on_change(waker());
        links.raft.vitals.appends_paused.wake_on_change(waker());
        links.raft.succession.outpaced.wake_on_change(waker());
        links.raft.succession.leaving.wake_on_change(waker());
        let core = Health::new(*config);
        self.monitoring = Some(Monitoring {
            core,
            outbox,
            notifier,
            commands: Commands::new(raft),
            handover: None,
        });
    }
}

receive! { Members:
    Changed => |members, _changed, context| members.timed(context, |_, _| {});
    HandOver => |members, handover, context| {
        if let Some(monitoring) = &mut members.monitoring {
            monitoring.handover = Some(handover);
        }
        members.timed(context, |_, _| {});
    };
}

impl Monitoring {
    /// Whether a connection or a condition has changed since the last tick, or a handover waits.
    pub(crate) fn has_news(&self) -> bool {
        self.notifier.is_pending.load(Ordering::Acquire) || self.handover.is_some()
    }

    pub(crate) fn next_tick_ms(&self) -> Option<u64> {
        match self.has_news() {
            true => Some(0),
            false => self.core.next_tick_ms(),
        }
    }

    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        has_joined: bool,
        published: &Published,
        leading: &mut Prioritizing,
    ) {
        self.notifier.is_pending.swap(false, Ordering::AcqRel);
        let requested = leading.links.raft.succession.take_request();
        let leaving = self.handover.take().map(|it| it.reply).or(requested);
        let mut facts = facts(now_ms, has_joined, published, leading);
        facts.is_leaving = leaving.is_some();
        let term = facts.raft.term;
        let peers = facts.reporting.clone();
        let before = Cause::ALL.map(|it| (it, self.core.has(it)));
        let effects = self.core.tick(now_ms, facts);

        let links = &leading.links;
        links.raft.vitals.set_peers_short(self.core.peers_short());
        let shared = links.connections.health();
        shared.awaited.set(self.core.awaited().to_vec());
        shared.unfit.set(self.core.unfit());
        let resigns = effects
            .transfer
            .as_ref()
            .is_some_and(|it| it.target.is_none());
        (self.commands).send(self.core.successors(), resigns.then_some(term));
        for (cause, had) in before.into_iter().filter(|it| self.core.has(it.0) != it.1) {
            metrics::sick(cause, !had);
            match had {
                true => info!(cause = cause.name(), "this member has recovered"),
                false => warn!(
                    cause = cause.name(),
                    "this member is sick: {}",
                    self.core.explain(cause)
                ),
            }
        }
        if let Some(report) = effects.report {
            let peers = peers.into_iter().filter(|it| self.outbox.has_stream(*it));
            let messages = peers.map(|it| report.envelope(leading.config.member, it));
            // Reports are repeated, so one may be lost.
            self.outbox.post(messages.collect());
        }
        if let Some(decided) = effects.transfer {
            report::leader_move(&decided);
            if let Some(target) = decided.target {
                leading.start_transfer(target, leaving);
            }
        }
    }
}

fn facts(now_ms: u64, has_joined: bool, published: &Published, leading: &Prioritizing) -> Facts {
    let (raft, connections) = (&leading.links.raft, &leading.links.connections);
    let reports = |id| connections.supports(id, Capability::Health);
    let (reporting, legacy) = connections.all().into_keys().partition(|it| reports(*it));
    let voters = published.members.iter().filter(|it| !it.is_learner);
    // The cause is set before the pause and cleared after it, so one of the two reads sees it.
    let (lacked_files, is_paused) = (
        raft.vitals.lacks_files.get(),
        raft.vitals.appends_paused.get(),
    );
    let lacks_files = is_paused && (lacked_files || raft.vitals.lacks_files.get());
    Facts {
        raft: leading.facts(has_joined && leading.is_healthy(now_ms, published)),
        has_joined,
        voters: voters.map(|it| MemberId(it.id)).collect(),
        reporting,
        legacy,
        reports: connections.health().reports(reports),
        syncs: raft.vitals.syncs.totals(),
        writing_since_ms: raft.writing.get(),
        is_short: raft.vitals.short_of_space.get() || is_paused && !lacks_files,
        is_paused,
        lacks_files,
        is_outpaced: raft.succession.outpaced.get(),
        is_leaving: false,
        busy_ms: raft.succession.busy_ms(),
        is_overrun: raft.vitals.overrun.get(),
    }
}
