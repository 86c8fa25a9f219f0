//! The shell: hands messages to the core and performs its effects, and keeps the time that this takes.
#![allow(clippy::disallowed_methods)]

mod ticking;

use crate::connection::{Connect, expect_open};
use crate::core::{Core, Effect};
use crate::engine::{EngineReplaced, Install, StateSwitched, Work};
use crate::metrics;
use crate::slow_applies::SlowApplies;
use crate::start::MvccConfig;
use actix::{Actor, ActorContext, Context, Handler};
use arc_swap::ArcSwap;
use bytes::Bytes;
use rusd_messages::mvcc::{
    Apply, CheckLeases, CommittedEntry, CompactStep, Defragment, DigestAt, EngineWrote, LeaseKeys,
    PinState,
};
use rusd_messages::raft::EnginePersisted;
use rusd_messages::ticker::Ticker;
use rusd_messages::{Index, Moment, Published, Reply, Stop, fatal, receive};
use rusd_proto::RequestKind;
use rusd_state::Applied;
use rusd_state::lease::Leases;
use rusd_state::snapshot::Pin;
use rusd_storage::Views;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;

/// The actor. See the module.
pub(crate) struct Mvcc {
    ticker: Ticker,
    config: MvccConfig,
    views: Views,
    applied: watch::Sender<Index>,
    published: Arc<ArcSwap<Published>>,
    ticked: Arc<Moment>,
    connected: Option<Connect>,
    /// The engine's threads run before this actor is connected: the last that they have reported until then.
    persisted_early: Option<EnginePersisted>,
    /// Entries that wait until the engine has caught up. Raft's credits bound them.
    unapplied: VecDeque<CommittedEntry>,
    /// Empty between two messages; kept for its memory.
    effects: Vec<Effect>,
}

impl Actor for Mvcc {
    type Context = Context<Self>;
}

impl Handler<Connect> for Mvcc {
    type Result = ();

    fn handle(&mut self, connect: Connect, _: &mut Context<Self>) {
        self.connected = Some(connect);
        self.drive(Core::restored);
        self.measure_index(0);
        if let Some(persisted) = self.persisted_early.take() {
            self.persisted(persisted);
        }
    }
}

impl Mvcc {
    pub(crate) fn new(
        config: MvccConfig,
        views: Views,
        applied: watch::Sender<Index>,
        published: Arc<ArcSwap<Published>>,
        ticked: Arc<Moment>,
    ) -> Self {
        Self {
            ticker: Ticker::default(),
            config,
            views,
            applied,
            published,
            ticked,
            connected: None,
            persisted_early: None,
            unapplied: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    fn connected(&mut self) -> &mut Connect {
        match &mut self.connected {
            Some(connected) => connected,
            None => fatal(
                "starting",
                &"the state machine got a message before it was connected",
            ),
        }
    }

    fn persisted(&mut self, persisted: EnginePersisted) {
        match &self.connected {
            Some(connected) => expect_open(connected.links.engine_persisted.deliver(persisted)),
            None => self.persisted_early = Some(persisted),
        }
    }

    /// Gives the core an input and performs what follows from it.
    fn drive(&mut self, input: impl FnOnce(&mut Core, &mut Vec<Effect>)) {
        let mut effects = std::mem::take(&mut self.effects);
        input(&mut self.connected().core, &mut effects);
        self.connected().report_backlog();
        for effect in effects.drain(..) {
            self.perform(effect);
        }
        self.effects = effects;
    }

    fn perform(&mut self, effect: Effect) {
        if let Effect::Published { through } = effect {
            metrics::publish(&self.views.peek());
            let auth = self.connected().core.machine().auth();
            metrics::AUTH_REVISION.set(auth.revision().cast_signed());
            self.applied.send_replace(through);
            return;
        }
        if let Effect::Members(changed) = &effect {
            self.published.store(changed.published.clone());
        }
        self.connected().tell(effect);
    }

    fn apply(&mut self) {
        if self.unapplied.is_empty() || self.connected().core.is_engine_full() {
            return;
        }
        let mut entries = std::mem::take(&mut self.unapplied);
        let count = entries.len();
        let slow = SlowApplies::over(self.config.warning_apply);
        let started = Instant::now();
        let mut entry_started = started;
        // One look at the clock for each entry: where one ends, the next begins.
        let observe = |request: Option<&Bytes>, applied: Option<&Applied>| {
            let ended = Instant::now();
            let took = ended - entry_started;
            if let Some(applied) = applied {
                metrics::applied(request.map(|data| RequestKind::of(data)), applied, took);
                slow.entry(took, request, applied);
            }
            entry_started = ended;
        };
        self.drive(|core, effects| {
            core.apply_until(&mut entries, Core::is_engine_full, observe, effects)
        });
        let count = count - entries.len();
        self.unapplied = entries;
        slow.batch(started.elapsed(), count, self.applied.borrow().0);
    }

    fn stop(&mut self, reply: Reply<()>, context: &mut Context<Self>) {
        self.drive(Core::stop);
        self.connected().writer.send(Work::Close { reply });
        context.stop();
    }

    fn engine_replaced(&mut self, replaced: EngineReplaced) {
        let connected = self.connected();
        connected.core.engine_replaced(replaced.engine);
        connected.writer.send(Work::Retire {
            retired: replaced.retired,
        });
    }
}

receive! { ticking Mvcc:
    Apply => |actor, message, _context| {
        actor.connected().before_apply(&message.entries);
        actor.unapplied.extend(message.entries);
        actor.apply();
    };
    CompactStep => |actor, step, _context|
        actor.drive(|core, effects| core.compact_step(step.max_records, effects));
    EngineWrote => |actor, wrote, _context| {
        actor.drive(|core, effects| core.engine_wrote(wrote.seq, effects));
        actor.apply();
    };
    EngineReplaced => |actor, replaced, _context| actor.engine_replaced(replaced);
    EnginePersisted => |actor, persisted, _context| actor.persisted(persisted);
    LeaseKeys => |actor, wanted, _context| {
        wanted.reply.send(actor.connected().core.lease_keys(wanted.lease, wanted.from));
    };
    CheckLeases<Leases> => |actor, check, _context| check.answer(actor.connected().core.machine().leases());
    DigestAt => |actor, wanted, _context| wanted.reply.send(actor.connected().core.digest_at(wanted.index));
    Defragment => |actor, wanted, _context| actor.connected().defragment(wanted.reply);
    PinState<Pin> => |actor, wanted, _context| actor.connected().pin(wanted.reply);
    Install => |actor, install, _context| actor.connected().switch(install);
    StateSwitched => |actor, switched, _context| {
        actor.drive(|core, effects| core.install(*switched.machine, switched.last_read, effects));
        switched.reply.send(());
    };
    Stop => |actor, stop, context| actor.stop(stop.reply, context);
}
