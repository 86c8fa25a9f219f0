//! The shell: reads the published facts for the core, performs its effects, and publishes its conclusions.

use crate::core::Core;
use crate::health::{Facts, Move};
use crate::notifier::{Changed, Notifier};
use crate::priority::{self, PriorityConfig};
use crate::{metrics, report};
use actix::{Actor, ActorContext, Context};
use rusd_messages::cells::connections::Connections;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::leadership::{HandOver, Joined, LeaderCommand, Notice};
use rusd_messages::members::MembersChanged;
use rusd_messages::raft::TransferLeader;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{MemberId, MemberStatus, Port, Reply, RoleChanged, Stop, Writer, receive};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the leadership actor sends to and reads.
#[derive(Debug)]
pub struct Links {
    /// What Raft publishes.
    pub status: MemberStatus,
    /// The connected peers, and their reports.
    pub connections: Arc<Connections>,
    /// Takes the reports for the peers.
    pub outbox: Arc<Outbox>,
    /// Raft.
    pub transfer: Port<TransferLeader>,
    /// Raft.
    pub commands: Port<LeaderCommand>,
    /// The transport.
    pub notices: Port<Notice>,
}

/// The actor.
pub struct Leadership {
    ticker: Ticker,
    member: MemberId,
    core: Core,
    links: Links,
    notifier: Arc<Notifier>,
    /// It waits for the next tick.
    handover: Option<HandOver>,
    /// The standbys whose lag is exported.
    standbys: Vec<MemberId>,
}

impl Actor for Leadership {
    type Context = Context<Self>;
}

impl Leadership {
    /// `actor` is a port of this actor.
    pub(crate) fn new(config: PriorityConfig, links: Links, actor: Port<Changed>) -> Self {
        let notifier = Notifier::subscribe(actor, &links.status, &links.connections);
        Self {
            ticker: Ticker::default(),
            member: config.member,
            core: Core::new(config),
            links,
            notifier,
            handover: None,
            standbys: Vec::new(),
        }
    }

    fn has_news(&self) -> bool {
        self.notifier.is_pending() || self.handover.is_some()
    }

    fn raft_facts(&self) -> priority::Facts {
        let (status, raft) = (&self.links.status, &self.links.status.raft);
        priority::Facts {
            term: raft.term(),
            leader: raft.leader(),
            committed: raft.committed(),
            applied: raft.applied(),
            is_stopping: status.stopping.get(),
            moved: status.leader_move.get(),
            ..priority::Facts::default()
        }
    }

    fn facts(&self) -> Facts {
        let (status, connections) = (&self.links.status, &self.links.connections);
        let reports = |id| connections.is_rusd(id);
        let (reporting, legacy): (BTreeSet<_>, _) =
            connections.all().into_keys().partition(|it| reports(*it));
        let lacks_stream = |id: &MemberId| !self.links.outbox.has_stream(*id);
        Facts {
            condition: status.log_fault().unwrap_or_default(),
            raft: self.raft_facts(),
            is_starting: !status.serving.get(),
            undialed: reporting.iter().copied().filter(lacks_stream).collect(),
            reporting,
            legacy,
            reports: connections.health().reports(reports),
            syncs: status.log.syncs.get(),
            writing_since_ms: status.raft.writing.get(),
            is_short: status.disk.short_of_space.get(),
            snapshot_room_bytes: status.disk.snapshot_room_bytes.get().unwrap_or(0),
            is_outpaced: status.raft.outpaced.get(),
            is_leaving: self.handover.is_some(),
            busy_ms: status.raft.busy_ms(),
            ..Facts::default()
        }
    }

    /// The outcome goes to the shutdown, if that has asked. Otherwise a failure is logged.
    fn start_move(&self, decided: &Move, handover: Option<HandOver>) {
        report::leader_move(decided);
        let Some(target) = decided.target else { return };
        let logged =
            || Reply::ignored().observed(move |outcome| report::transferred(target, outcome));
        let reply = handover.map_or_else(logged, |it| it.reply);
        // If Raft refuses the message, the transfer is retried after the backoff.
        let _full = self.links.transfer.tell(TransferLeader { target, reply });
    }
}

impl Ticking for Leadership {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.notifier.clear();
        let (facts, handover, links) = (self.facts(), self.handover.take(), &self.links);
        let peers = &facts.reporting - &facts.undialed;
        let effects = self
            .core
            .tick(now_ms, facts, links.status.raft.applying.get());
        self.core
            .offer_commands(|it| links.commands.tell(it).is_ok());

        let (health, shared) = (self.core.health(), Writer::of(&links.status.peers));
        Writer::of(&links.status.condition).set(health.condition());
        shared.set_short(health.peers_short());
        shared.set_room(health.peers_room());
        shared.set_awaited(health.awaited().to_vec());
        metrics::standby_lags(&mut self.standbys, &effects.standby_lags_ms);
        for cause in effects.changed {
            report::sickness(health, cause);
        }
        // Notices and reports are repeated, so one may be lost.
        if let Some(notice) = effects.notice {
            let _full = links.notices.tell(notice);
        }
        if let Some(report) = effects.report {
            let envelope = |peer| report.envelope(self.member, peer);
            links.outbox.post(peers.into_iter().map(envelope).collect());
        }
        if let Some(decided) = effects.transfer {
            self.start_move(&decided, handover);
        }
    }

    fn next_tick_ms(&self) -> Option<u64> {
        match self.has_news() {
            true => Some(0),
            false => self.core.next_tick_ms(self.links.status.leader_move.get()),
        }
    }

    fn period_ms(&self) -> u64 {
        if self.has_news() || !self.core.has_joined {
            10
        } else {
            50
        }
    }
}

receive! { ticking Leadership:
    MembersChanged => |actor, changed, context| actor.core.changed(&changed.published);
    Joined => |actor, _joined, context| actor.core.has_joined = true;
    // These two only wake the actor. Its tick reads the published state.
    RoleChanged => |_actor, _role, context| {};
    Changed => |_actor, _changed, context| {};
    Notice => |actor, notice, context| {
        if let Some(decided) = actor.core.heard(notice, &actor.raft_facts()) {
            actor.start_move(&decided, None);
        }
    };
    Stop => |actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}

// The request is stored first, so that the tick that precedes a message sees it.
receive! { Leadership:
    HandOver => |actor, handover, context| {
        actor.handover = Some(handover);
        actor.timed(context, |_, _| {});
    };
}
