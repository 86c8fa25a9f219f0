//! The shell: hands messages to the core and performs its effects, and keeps the time that this takes.
#![allow(clippy::disallowed_methods)]

use crate::core::{Core, Effect};
use crate::engine::{EngineReplaced, EngineWriter, Install, StateSwitched, Work};
use crate::links::{Links, Publications};
use crate::metrics;
use crate::readers::compaction_hash::CompactionHasher;
use crate::slow_applies::SlowApplies;
use actix::{Actor, ActorContext, Context};
use bytes::Bytes;
use rusd_messages::cells::apply_load::ApplyLoad;
use rusd_messages::lease::LeasesChanged;
use rusd_messages::mvcc::{
    Apply, CheckLeases, CommittedEntry, CompactStep, Defragment, DigestAt, EngineWrote, LeaseKeys,
    PinState,
};
use rusd_messages::raft::EnginePersisted;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::watch::Event;
use rusd_messages::{Index, Moment, Port, Refused, Stop, Writer, receive};
use rusd_proto::{EtcdError, RequestKind};
use rusd_state::Applied;
use rusd_state::lease::Leases;
use rusd_state::snapshot::Pin;
use rusd_storage::engine::missed_recently;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The actor.
pub struct Mvcc {
    pub(crate) ticker: Ticker,
    pub(crate) core: Core,
    pub(crate) links: Links,
    pub(crate) publications: Publications,
    pub(crate) load: Writer<ApplyLoad>,
    pub(crate) ticked: Writer<Moment>,
    pub(crate) applied: watch::Sender<Index>,
    pub(crate) writer: EngineWriter,
    pub(crate) hasher: CompactionHasher,
    /// Its own port, for the end of an install.
    pub(crate) switched: Port<StateSwitched>,
    pub(crate) warning_apply: Duration,
    /// Empty between two messages; kept for its memory.
    pub(crate) effects: Vec<Effect>,
}

impl Actor for Mvcc {
    type Context = Context<Self>;

    /// Tells everybody what was found on disk.
    fn started(&mut self, _: &mut Context<Self>) {
        self.drive(Core::restored);
        self.measure_index();
    }
}

impl Mvcc {
    /// Gives the core an input and performs what follows from it.
    fn drive<T>(&mut self, input: impl FnOnce(&mut Core, &mut Vec<Effect>) -> T) -> T {
        let mut effects = std::mem::take(&mut self.effects);
        let result = input(&mut self.core, &mut effects);
        // The write scheduler and the disk monitor read how far the engine is behind.
        let load = &self.load;
        load.set_engine_behind(self.core.is_engine_behind());
        load.set_unwritten_bytes(self.core.machine().unwritten_bytes());
        for effect in effects.drain(..) {
            self.perform(effect);
        }
        self.effects = effects;
        result
    }

    /// Counts a group of entries, and reads ahead for it if the reads for the group before have waited for the disk.
    fn before_apply(&self, entries: &[CommittedEntry]) {
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.load.add(entries.len(), bytes);
        if entries.len() > 1 && missed_recently() {
            self.core.prefetch(entries);
        }
    }

    fn apply(&mut self, entries: Vec<CommittedEntry>) {
        let slow = SlowApplies::over(self.warning_apply);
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
        let count = self.drive(|core, effects| core.apply(entries, observe, effects));
        if count > 0 {
            slow.batch(started.elapsed(), count, self.applied.borrow().0);
        }
    }

    fn defragment(&mut self) {
        for reply in self.drive(Core::due_defragmentations) {
            self.writer.send(Work::Defragment { reply });
        }
    }

    fn publish(&self, through: Index) {
        metrics::publish(&self.publications.views.peek());
        metrics::AUTH_REVISION.set(self.core.machine().auth().revision().cast_signed());
        self.applied.send_replace(through);
    }

    fn measure_index(&mut self) {
        if let Some(index) = self.core.measure_index(&self.publications.views.peek()) {
            metrics::publish_index(&index);
            self.load.set_index_bytes(index.bytes);
        }
    }

    /// Performs an effect. What a full queue refuses goes back to the core.
    fn perform(&mut self, effect: Effect) {
        let links = &self.links;
        match effect {
            Effect::Published { through } => self.publish(through),
            Effect::AccessChanged => self.publications.access_changes.send_replace(()),
            Effect::Applied(applied) => expect_open(links.applied.deliver(applied)),
            Effect::Members(changed) => {
                self.publications.published.store(changed.published.clone());
                for port in &links.members {
                    expect_open(port.deliver(changed.clone()));
                }
            }
            Effect::Leases(changes) => {
                let at_ms = links.clock.now_ms();
                expect_open(links.leases.deliver(LeasesChanged { at_ms, changes }));
            }
            Effect::ConfApplied(change) => expect_open(links.conf_applied.deliver(change)),
            Effect::Hash(compaction) => self.hasher.send(compaction),
            Effect::Compacted(compacted) => expect_open(links.compacted.deliver(compacted)),
            Effect::CompactionPending(pending) => expect_open(links.compaction.deliver(pending)),
            Effect::Committed(committed) => {
                let events = committed.revisions.iter().flat_map(|it| it.events.iter());
                let bytes = events.map(Event::held_bytes).sum();
                if let Err(Refused::Full(refused) | Refused::Closed(refused)) =
                    links.committed.tell_with(committed, bytes)
                    && let Some(lagged) = self.core.committed_refused(&refused)
                {
                    self.perform(lagged);
                }
            }
            Effect::Lagged(lagged) => {
                tracing::debug!(
                    lagged.through,
                    "the watch hub is lagging and will catch up from history"
                );
                if links.lagged.tell(lagged).is_err() {
                    self.core.lagged_refused(lagged);
                }
            }
            Effect::Revision(revision) => {
                if links.revision.tell(revision).is_err() {
                    self.core.revision_refused();
                }
            }
            Effect::Replies(replies) => {
                for (reply, result) in replies {
                    reply.send(result);
                }
            }
            Effect::Read(read) => {
                // It is applied all the same: the error is the one that leaves that open.
                if let Err(Refused::Full(read) | Refused::Closed(read)) = links.read.tell(read) {
                    read.refuse(EtcdError::Timeout);
                }
            }
            Effect::Write(write) => self.writer.send(Work::Write(write)),
            Effect::Stepped(stepped) => expect_open(links.stepped.deliver(stepped)),
        }
    }
}

/// A closed port: the server is shutting down.
fn expect_open<M>(sent: Result<(), Refused<M>>) {
    if let Err(refused) = sent {
        tracing::debug!(?refused, "dropped a message to a stopped actor");
    }
}

impl Ticking for Mvcc {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.ticked.set(Some(now_ms));
        self.drive(|core, effects| core.tick(now_ms, effects));
        self.measure_index();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        self.core.next_tick_ms()
    }

    /// A watch hub whose queue was full is told again after this time.
    fn period_ms(&self) -> u64 {
        50
    }

    fn waited_for(&self) -> Option<&Moment> {
        Some(&self.publications.ticked)
    }
}

receive! { ticking Mvcc:
    Apply => |actor, message, _context| {
        actor.before_apply(&message.entries);
        actor.apply(message.entries);
    };
    CompactStep => |actor, step, _context| {
        let lacks_memory = !(actor.links.has_memory_for_history)();
        actor.core.set_resources(actor.links.status.disk.plan(), lacks_memory);
        actor.drive(|core, effects| core.compact_step(step.max_records, effects));
        let kept_bytes = actor.publications.views.peek().sizes().kept_bytes;
        metrics::KEPT_HISTORY.set(kept_bytes.cast_signed());
        actor.defragment();
    };
    EngineWrote => |actor, wrote, _context| {
        actor.drive(|core, effects| core.engine_wrote(wrote.seq, effects));
        actor.apply(Vec::new());
    };
    EngineReplaced => |actor, replaced, _context| {
        actor.core.engine_replaced(replaced.engine);
        actor.writer.send(Work::Retire { retired: replaced.retired });
    };
    EnginePersisted => |actor, persisted, _context| expect_open(actor.links.engine_persisted.deliver(persisted));
    LeaseKeys => |actor, wanted, _context| wanted.reply.send(actor.core.lease_keys(wanted.lease, wanted.from));
    CheckLeases<Leases> => |actor, check, _context| check.answer(actor.core.machine().leases());
    DigestAt => |actor, wanted, _context| wanted.reply.send(actor.core.digest_at(wanted.index));
    Defragment => |actor, wanted, _context| {
        actor.core.request_defragmentation(wanted.reply);
        actor.defragment();
    };
    PinState<Pin> => |actor, wanted, _context| {
        if let Some(pinning) = actor.drive(Core::pin) {
            actor.writer.send(Work::Pin { pinning: Box::new(pinning), reply: wanted.reply });
        }
    };
    Install => |actor, install, _context| {
        actor.core.freeze();
        actor.writer.send(Work::Install(install, actor.switched.clone()));
    };
    StateSwitched => |actor, switched, _context| {
        actor.drive(|core, effects| core.install(*switched.machine, switched.last_read, effects));
        switched.reply.send(());
        actor.defragment();
    };
    Stop => |actor, stop, context| {
        actor.drive(Core::stop);
        actor.writer.send(Work::Close { reply: stop.reply });
        context.stop();
    };
}
