//! The core of the state machine's thread: committed entries and ticks in, effects out.
//!
//! It has no thread, clock, file or metric. Its time is that of the last tick. It changes a few things outside of
//! itself, which other threads read in place: the views, live leases, simple tokens, and the published revision.
//! Everything else is an [`Effect`], and whoever drives the core performs the effects in the order in which they come:
//!
//! ```text
//!   apply, tick, compact_step, engine_wrote, ...  --> Core --> Published, Applied, Leases, ..., Replies, Write
//!   committed_refused, lagged_refused, revision_refused <--- what a full queue did not take
//!   engine_wrote <---------------------------------------- Write, done
//! ```
//!
//! The order is the contract: `outbox` explains it.
//!
//! # Back-pressure
//!
//! At most [`batching::BATCHES_OUT_MAX`] batches are with the engine writer. Beyond the budget's bytes that
//! the engine does not have yet, Raft gets no credits back until the engine has caught up, and so hands on no more
//! entries.

pub mod batching;
mod bulk;
mod defragment;
mod effect;
mod history;
mod hub;
mod index;
mod outbox;
mod prefetch;
mod snapshot;
mod tokens;
mod unread;

pub use effect::{Effect, Write};
pub(crate) use index::IndexUse;

use crate::Progress;
use crate::events::{self, event, previous};
use batching::{BATCH_INTERVAL_MS, Batching};
use bytes::Bytes;
use hub::Hub;
use index::IndexEstimate;
use outbox::Outbox;
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::compactor::{CompactStepped, CompactionPending, RevisionAdvanced};
use rusd_messages::lease::LeaseChange;
use rusd_messages::members::{AlarmChange, MembersChanged};
use rusd_messages::mvcc::{CommittedEntry, Digest, EntryKind, LEASE_KEYS_MAX};
use rusd_messages::raft::{Applied as Credits, ConfApplied};
use rusd_messages::watch::{Committed, Compacted, Event, Lagged, RevisionEvents, WatchDemand};
use rusd_messages::{Index, LeaseId, LiveLeases, MemoryBudget, Published, Reply, fatal};
use rusd_proto::etcdserverpb::AlarmType;
use rusd_proto::{ApplyReply, ApplyResult};
use rusd_state::auth::TokenChange;
use rusd_state::{Applied, Effect as Change, Entry, StateMachine};
use rusd_storage::engine::Engine;
use rusd_storage::{ReadAt, SealedBatch};
use std::collections::VecDeque;
use std::sync::Arc;

/// So many previous records of one revision are read for watchers while the log is applied.
pub(crate) const PREVIOUS_MAX: usize = 1_000;

/// See the module.
pub struct Core {
    machine: StateMachine,
    live_leases: Arc<LiveLeases>,
    tokens: Arc<SimpleTokens>,
    now_ms: u64,
    hub: Hub,
    batching: Batching,
    /// Entries that wait until the engine has caught up. Raft's credits bound them.
    unapplied: VecDeque<CommittedEntry>,
    index: IndexEstimate,
    /// The revision has moved since the compactor was told of it.
    revision_unreported: bool,
    /// Each report wakes the compactor's thread, so ticks before this time make none.
    next_report_ms: u64,
    /// Callers of compactions who wait for the physical removal.
    physical_compactions: Vec<Reply<ApplyResult>>,
    history: history::History,
    defragmentations: defragment::Defragmentations,
    /// Credits through this entry are held back until the engine has caught up.
    withheld_through: Option<Index>,
    unwritten_bytes_max: usize,
    events_bytes_max: usize,
    response_bytes_max: usize,
    /// The newest revision with a bulk delete, or 0.
    bulk_revision: i64,
    /// The engine is being replaced, and must get nothing of this state.
    is_frozen: bool,
}

impl Core {
    /// Takes over a machine as it was found on disk. Its first input is [`restored`](Self::restored).
    pub fn new(
        mut machine: StateMachine,
        live_leases: Arc<LiveLeases>,
        tokens: Arc<SimpleTokens>,
        demand: Arc<WatchDemand>,
        budget: &MemoryBudget,
    ) -> Self {
        history::count_found(&mut machine);
        Self {
            hub: Hub::new(demand, machine.views()),
            machine,
            live_leases,
            tokens,
            now_ms: 0,
            batching: Batching::default(),
            unapplied: VecDeque::new(),
            index: IndexEstimate::new(budget),
            revision_unreported: false,
            next_report_ms: 0,
            physical_compactions: Vec::new(),
            history: Default::default(),
            defragmentations: Default::default(),
            withheld_through: None,
            unwritten_bytes_max: budget.store.unwritten,
            events_bytes_max: budget.store.events,
            response_bytes_max: budget.clients.write_response,
            bulk_revision: 0,
            is_frozen: false,
        }
    }

    /// Whether no entry should be applied until the engine has caught up. Raft's credits alone do not ensure that: a
    /// put with `ignore_value` or a delete can write far more than the size of its entry.
    fn is_engine_full(&self) -> bool {
        self.machine.unwritten_bytes() > self.unwritten_bytes_max + self.unwritten_bytes_max / 2
    }

    /// Whether the engine's backlog is over half of its bound. Bulk writers then wait before they propose, so that
    /// credits are not withheld, which would stop every write.
    pub fn is_engine_behind(&self) -> bool {
        self.machine.unwritten_bytes() > self.unwritten_bytes_max / 2
    }

    /// The state machine, to be looked at.
    pub fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// Tells the others what was found on disk, from which they derive what they hold.
    pub fn restored(&mut self, effects: &mut Vec<Effect>) {
        self.restored_after(Vec::new(), effects);
    }

    /// `changes` end the leases of the state before. In one message with the new ones: nobody finds a lease missing.
    fn restored_after(&mut self, mut changes: Vec<LeaseChange>, effects: &mut Vec<Effect>) {
        self.live_leases.clear();
        for (id, lease) in self.machine.leases().iter() {
            self.live_leases.insert(id, lease.ttl_s);
            changes.push(LeaseChange::Restored {
                id,
                ttl_s: lease.ttl_s,
                remaining_ttl_s: lease.remaining_ttl_s,
            });
        }
        let keys = self.machine.keys();
        let (through, compacted) = (keys.revision().0, keys.compacted_revision().0);
        if !changes.is_empty() {
            effects.push(Effect::Leases(changes));
        }
        let alarms = self.machine.alarms().list(AlarmType::None as i32);
        let raised = |alarm| AlarmChange {
            alarm,
            raised: true,
        };
        let alarms = alarms.into_iter().map(raised).collect();
        effects.push(self.members(alarms));
        effects.push(self.published());
        self.report_revision(effects);
        effects.push(Effect::Compacted(Compacted {
            revision: compacted,
        }));
        self.hub.published(through);
        effects.push(Effect::Lagged(Lagged { through }));
        if let Some(revision) = self.machine.compaction_pending() {
            effects.push(Effect::CompactionPending(CompactionPending {
                revision: revision.0,
            }));
        }
    }

    /// Applies a batch of committed entries: all of it becomes visible at once, and only then are its callers answered.
    ///
    /// `observe` is called after each entry with its request (None for a conf change and for the empty entry of a new
    /// leader) and with what it came to (None if it had been applied before the restart).
    ///
    /// Returns how many entries it has applied. The batch ends early while the engine is full. The rest is applied by a
    /// later call, which should follow each [`engine_wrote`](Self::engine_wrote) and needs no new entries.
    pub fn apply(
        &mut self,
        entries: Vec<CommittedEntry>,
        mut observe: impl FnMut(Option<&Bytes>, Option<&Applied>),
        effects: &mut Vec<Effect>,
    ) -> usize {
        self.unapplied.extend(entries);
        let waiting = self.unapplied.len();
        if waiting == 0 || self.is_engine_full() {
            return 0;
        }
        let mut outbox = Outbox::new(self.hub.wants_events());
        while !self.is_engine_full()
            && let Some(entry) = self.unapplied.pop_front()
        {
            self.batching.applied(entry.data.len());
            let is_request = entry.kind == EntryKind::Request && !entry.data.is_empty();
            let request = is_request.then(|| entry.data.clone());
            self.apply_entry(entry, &mut outbox, |applied| {
                observe(request.as_ref(), applied);
            });
        }
        self.machine.seal();
        if outbox.members_changed || !outbox.alarms.is_empty() {
            effects.push(self.members(std::mem::take(&mut outbox.alarms)));
        }
        if !outbox.leases.is_empty() {
            effects.push(Effect::Leases(std::mem::take(&mut outbox.leases)));
        }
        self.publish(effects);
        self.credit(!outbox.conf_changes.is_empty(), effects);
        self.revision_unreported |= outbox.newest_revision.is_some() || !outbox.bulk.is_empty();
        self.bulk_revision = outbox
            .bulk
            .last()
            .map_or(self.bulk_revision, |it| it.span.revision);
        outbox.empty_into(&mut self.hub, effects);
        self.write_out(effects);
        self.check();
        waiting - self.unapplied.len()
    }

    fn apply_entry(
        &mut self,
        entry: CommittedEntry,
        outbox: &mut Outbox,
        observe: impl FnOnce(Option<&Applied>),
    ) {
        let reply = entry.reply;
        let index = entry.index;
        let applied = self.machine.apply(Entry {
            index,
            term: entry.term,
            kind: match entry.kind {
                EntryKind::Request => rusd_state::EntryKind::Request,
                EntryKind::ConfChange => rusd_state::EntryKind::ConfChange,
            },
            data: entry.data,
            wanted: reply.as_ref().is_some_and(Reply::is_wanted),
        });
        match applied {
            Ok(Some(applied)) => {
                let waits_for_removal = self.note_changes(index, &applied, outbox);
                self.note_revision(&applied, outbox);
                observe(Some(&applied));
                match (
                    reply.filter(Reply::is_wanted),
                    applied.result,
                    applied.unread,
                ) {
                    (Some(reply), _, _) if waits_for_removal => {
                        reply.wait_with(&mut self.physical_compactions);
                    }
                    (Some(reply), Ok(answer), Some(unread)) => {
                        outbox.unread.push(unread::read(
                            index,
                            reply,
                            answer,
                            unread,
                            self.response_bytes_max,
                        ));
                    }
                    (Some(reply), result, _) => outbox.replies.push((reply, result)),
                    (None, _, _) => {}
                }
            }
            Ok(None) => {
                observe(None);
                // Applied before the restart: Raft still waits for the answer to a conf change.
                if entry.kind == EntryKind::ConfChange {
                    outbox.conf_changes.push(ConfApplied {
                        index,
                        rejected: false,
                    });
                }
            }
            Err(error) => fatal("applying the log", &error),
        }
    }

    /// What the entry changed besides keys. True if its caller waits for the physical removal of what was compacted.
    fn note_changes(&mut self, index: Index, applied: &Applied, outbox: &mut Outbox) -> bool {
        let mut waits_for_removal = false;
        for change in &applied.effects {
            match *change {
                Change::LeaseGranted { id, ttl_s } => {
                    self.live_leases.insert(id, ttl_s);
                    outbox.leases.push(LeaseChange::Granted { id, ttl_s });
                }
                Change::LeaseRevoked { id } => {
                    self.live_leases.remove(id);
                    outbox.leases.push(LeaseChange::Revoked { id });
                }
                Change::LeaseCheckpointed {
                    id,
                    remaining_ttl_s,
                } => outbox.leases.push(LeaseChange::Checkpointed {
                    id,
                    remaining_ttl_s,
                }),
                Change::AlarmChanged { alarm, raised } => {
                    outbox.alarms.push(AlarmChange { alarm, raised });
                }
                Change::AuthChanged => outbox.access_changed = true,
                Change::Tokens(ref change) => {
                    outbox.access_changed |= matches!(change, TokenChange::SignedOut(_));
                    self.change_tokens(index, change);
                }
                Change::MembersChanged => outbox.members_changed = true,
                Change::ConfApplied(ref change) => outbox.conf_changes.push(ConfApplied {
                    index,
                    rejected: change.is_none(),
                }),
                Change::Compacted { revision, physical } => {
                    self.keep_after_compaction(revision.0, physical);
                    outbox.compacted = Some(revision.0);
                    waits_for_removal = physical;
                    outbox.hash = self.machine.take_compaction_hash().or(outbox.hash.take());
                }
            }
        }
        waits_for_removal
    }

    fn note_revision(&self, applied: &Applied, outbox: &mut Outbox) {
        let Some(revision) = applied.revision else {
            return;
        };
        if applied.unlisted_deletes() > 0 {
            return self.note_bulk_revision(revision, &applied.changes, outbox);
        }
        // A raise has no events. Watchers cross its gap by reading the history.
        if applied.changes.is_empty() {
            outbox.revisions = None;
        }
        // Looked at once: a revision's events all have their previous records looked up, or none.
        let with_previous = self.hub.wants_previous();
        if outbox.revisions.is_some() {
            let bytes = |change| events::expected_bytes(self.machine.keys(), change, with_previous);
            let is_too_many = with_previous && applied.changes.len() > PREVIOUS_MAX;
            let all_bytes = (!is_too_many)
                .then(|| outbox.event_bytes + applied.changes.iter().map(bytes).sum::<usize>());
            // Events that would take too long or too much memory are left to the reader of history.
            match all_bytes.filter(|bytes| *bytes <= self.events_bytes_max) {
                Some(bytes) => outbox.event_bytes = bytes,
                // Watchers of other keys stay synced. The hub knows only the latest span.
                None if outbox.bulk.is_empty() => {
                    return self.note_bulk_revision(revision, &applied.changes, outbox);
                }
                None => outbox.revisions = None,
            }
        }
        outbox.newest_revision = Some(revision.0);
        let Some(revisions) = &mut outbox.revisions else {
            return;
        };
        let changes = applied.changes.iter();
        revisions.push(RevisionEvents {
            revision: revision.0,
            with_previous,
            events: changes
                .map(|change| self.event(change, with_previous))
                .collect(),
        });
    }

    /// The event of a change, with the record it replaced only if somebody asked for that.
    fn event(&self, change: &rusd_storage::Change, with_previous: bool) -> Event {
        let previous = if with_previous {
            match previous(self.machine.keys(), change) {
                Ok(previous) => previous,
                Err(error) => fatal("reading the previous record of a key", &error),
            }
        } else {
            None
        };
        event(change, previous)
    }

    /// Time has passed.
    pub fn tick(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        self.now_ms = now_ms;
        self.batching.tick(now_ms);
        self.hub.tick(now_ms, effects);
        if self.revision_unreported && now_ms >= self.next_report_ms {
            self.next_report_ms = now_ms + BATCH_INTERVAL_MS;
            self.report_revision(effects);
        }
        self.write_out(effects);
        self.check();
    }

    /// When a tick is due, unless another input comes first. An earlier one only reports the revision sooner.
    pub fn next_tick_ms(&self) -> Option<u64> {
        if self.hub.is_untold() {
            return Some(0);
        }
        let batch_ms = self.batching.due_ms(self.machine.unwritten_bytes());
        batch_ms.or(self.revision_unreported.then_some(self.next_report_ms))
    }

    /// Removes up to `max_records` superseded records, or looks for as many.
    pub fn compact_step(&mut self, max_records: usize, effects: &mut Vec<Effect>) {
        self.before_removal();
        let step = match self.compaction_awaits_bulk_delete() {
            true => Ok(Default::default()),
            false => self.machine.compact_step(max_records),
        };
        let step = match step {
            Ok(step) => step,
            Err(error) => fatal("removing compacted records", &error),
        };
        // A step that waits for the engine, a reader, or the compaction's hash changes nothing.
        if step.removed > 0 || step.finished {
            self.machine.seal();
        }
        let has_counted = step.blocked && self.while_blocked(max_records);
        if step.found > 0 || step.removed > 0 || step.finished {
            self.defragmentations.note_progress(self.now_ms);
            // What was only found is published too: an old view would hold on to the index as it was.
            self.publish(effects);
            self.write_out(effects);
        } else if has_counted {
            self.publish(effects);
        }
        if step.finished && !self.physical_compactions.is_empty() {
            self.after_removal();
            let waiting = std::mem::take(&mut self.physical_compactions);
            let done = || Ok(ApplyReply::Compact(Default::default()));
            let replies = waiting.into_iter().map(|reply| (reply, done()));
            effects.push(Effect::Replies(replies.collect()));
        }
        effects.push(Effect::Stepped(CompactStepped {
            removed: step.removed,
            finished: step.finished,
            unwritten_bytes: self.machine.unwritten_bytes(),
            next_removes: !self.machine.compaction_only_looks(),
        }));
        self.check();
    }

    /// The engine has a batch: everything through `seq` can be read there.
    pub fn engine_wrote(&mut self, seq: u64, effects: &mut Vec<Effect>) {
        self.machine.wrote(seq);
        self.batching.wrote();
        if self.machine.unwritten_bytes() <= self.unwritten_bytes_max
            && let Some(through) = self.withheld_through.take()
        {
            effects.push(Effect::Applied(Credits { through }));
        }
        self.write_out(effects);
        self.check();
    }

    /// The engine was rewritten: another one holds the same.
    pub fn engine_replaced(&mut self, engine: Arc<dyn Engine>) {
        self.machine.store_mut().replace_engine(engine);
    }

    /// Keys attached to a lease, from one on, in order; None if there is no such lease.
    pub fn lease_keys(&self, lease: LeaseId, from: Bytes) -> Option<Vec<Bytes>> {
        let keys = self.machine.leases().keys_from(lease, from);
        keys.map(|keys| keys.take(LEASE_KEYS_MAX).cloned().collect())
    }

    /// See [`DigestAt`](rusd_messages::mvcc::DigestAt).
    pub fn digest_at(&self, index: Index) -> Option<Digest> {
        Some(self.machine.digest_at(index)?.by_name())
    }

    /// Hands everything to the engine writer, for the last time.
    pub fn stop(&mut self, effects: &mut Vec<Effect>) {
        self.flush(effects);
    }

    /// Hands everything to the engine writer now.
    pub(crate) fn flush(&mut self, effects: &mut Vec<Effect>) {
        self.machine.seal();
        self.take_batch(effects);
    }

    /// The hub's queue was full for [`Effect::Committed`]: it is to be told this instead, before any other effect.
    #[must_use]
    pub fn committed_refused(&mut self, refused: &Committed) -> Option<Effect> {
        self.hub.committed_refused(refused)
    }

    /// The hub's queue was full for [`Effect::Lagged`]: it is told with a later batch or tick.
    pub fn lagged_refused(&mut self, refused: Lagged) {
        self.hub.lagged_refused(refused);
    }

    /// The compactor's queue was full for [`Effect::Revision`]: it is told at the next tick.
    pub fn revision_refused(&mut self) {
        (self.revision_unreported, self.next_report_ms) = (true, 0);
    }

    /// Shows readers everything sealed, and notes for the hub what they can see now.
    fn publish(&mut self, effects: &mut Vec<Effect>) {
        self.machine.publish();
        effects.push(self.published());
    }

    fn published(&self) -> Effect {
        Effect::Published {
            through: self.machine.applied().0,
        }
    }

    /// Gives Raft its credits back, unless the engine is too far behind. A conf change is never held back: Raft waits
    /// for both its credits and its answer.
    fn credit(&mut self, at_once: bool, effects: &mut Vec<Effect>) {
        let (through, _) = self.machine.applied();
        if !at_once && self.machine.unwritten_bytes() > self.unwritten_bytes_max {
            self.withheld_through = Some(through);
        } else {
            self.withheld_through = None;
            effects.push(Effect::Applied(Credits { through }));
        }
    }

    fn members(&self, alarms: Vec<AlarmChange>) -> Effect {
        Effect::Members(MembersChanged {
            published: Arc::new(published(&self.machine)),
            alarms,
        })
    }

    /// At a tick and not after every batch, which would wake the compactor's thread for nothing.
    fn report_revision(&mut self, effects: &mut Vec<Effect>) {
        self.revision_unreported = false;
        effects.push(Effect::Revision(RevisionAdvanced {
            revision: self.machine.keys().revision().0,
        }));
    }

    fn write_out(&mut self, effects: &mut Vec<Effect>) {
        if self.batching.is_due(self.machine.unwritten_bytes()) {
            self.take_batch(effects);
        }
    }

    fn take_batch(&mut self, effects: &mut Vec<Effect>) {
        if !self.is_frozen
            && let Some(batch) = self.machine.take_sealed()
        {
            effects.push(Effect::Write(self.write(batch)));
        }
    }

    fn write(&mut self, batch: SealedBatch) -> Write {
        Write {
            batch,
            progress: Progress::of(&self.machine),
            log_bytes: self.batching.taken(),
        }
    }

    /// What always holds between two inputs.
    fn check(&self) {
        debug_assert!(
            self.withheld_through.is_none() || self.machine.unwritten_bytes() > 0,
            "credits are held back and no written batch will release them"
        );
        debug_assert!(
            self.withheld_through
                .is_none_or(|through| through <= self.machine.applied().0),
            "credits for what is not applied"
        );
    }
}

/// What handlers read in place.
pub(crate) fn published(machine: &StateMachine) -> Published {
    Published {
        members: machine.members().list().to_vec(),
        removed: machine.members().removed().collect(),
        incarnations: machine.members().incarnations().clone(),
        pins: machine.members().pins().clone(),
        alarms: machine.alarms().list(AlarmType::None as i32),
        cluster_version: machine.members().cluster_version().map(str::to_owned),
        downgrade_target: machine.members().downgrade_target().map(str::to_owned),
    }
}
