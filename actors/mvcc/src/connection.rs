//! What the actor works with once it is connected, and which effect of the core goes to whom.

use crate::core::{Core, Effect};
use crate::engine::{EngineWriter, Install, StateSwitched, Work};
use crate::index_gauge::IndexGauge;
use crate::readers::compaction_hash::CompactionHasher;
use crate::start::Links;
use rusd_messages::lease::LeasesChanged;
use rusd_messages::mvcc::CommittedEntry;
use rusd_messages::watch::Event;
use rusd_messages::{Port, RaftStatus, Refused, Reply};
use rusd_proto::EtcdError;
use rusd_state::snapshot::Pin;
use rusd_storage::engine::missed_recently;
use std::sync::Arc;
use tokio::sync::watch;

/// Hands a started actor what it works with.
pub(crate) struct Connect {
    pub(crate) core: Core,
    pub(crate) index: IndexGauge,
    pub(crate) links: Links,
    pub(crate) writer: EngineWriter,
    pub(crate) hasher: CompactionHasher,
    pub(crate) switched: Port<StateSwitched>,
    pub(crate) status: Arc<RaftStatus>,
    pub(crate) access_changes: watch::Sender<()>,
}

impl actix::Message for Connect {
    type Result = ();
}

impl Connect {
    pub(crate) fn pin(&mut self, reply: Reply<Pin>) {
        let mut writes = Vec::new();
        let pinning = self.core.pin(&mut writes).map(Box::new);
        writes.into_iter().for_each(|write| self.tell(write));
        if let Some(pinning) = pinning {
            self.writer.send(Work::Pin { pinning, reply });
        }
    }

    /// Writes the pending batch first. Otherwise the copy would include records that a compaction has just removed.
    pub(crate) fn defragment(&mut self, reply: Reply<Result<(), EtcdError>>) {
        let mut writes = Vec::new();
        self.core.flush(&mut writes);
        writes.into_iter().for_each(|write| self.tell(write));
        self.writer.send(Work::Defragment { reply });
    }

    /// Tells the write scheduler and the disk monitor how far the engine is behind.
    pub(crate) fn report_backlog(&self) {
        let is_behind = self.core.is_engine_behind();
        let load = &self.status.apply_load;
        load.set_engine_behind(is_behind);
        load.set_unwritten_bytes(self.core.machine().unwritten_bytes());
    }

    /// Counts a group of entries, and reads ahead for it if the reads for the group before have waited for the disk.
    pub(crate) fn before_apply(&self, entries: &[CommittedEntry]) {
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.status.apply_load.add(entries.len(), bytes);
        if entries.len() > 1 && missed_recently() {
            self.core.prefetch(entries);
        }
    }

    pub(crate) fn switch(&mut self, install: Install) {
        self.core.freeze();
        self.writer
            .send(Work::Install(install, self.switched.clone()));
    }

    /// Performs an effect. What a full queue refuses goes back to the core.
    pub(crate) fn tell(&mut self, effect: Effect) {
        let links = &self.links;
        match effect {
            // Performed by the actor itself.
            Effect::Published { .. } => {}
            Effect::AccessChanged => self.access_changes.send_replace(()),
            Effect::Applied(applied) => expect_open(links.applied.deliver(applied)),
            Effect::Members(changed) => {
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
                    self.tell(lagged);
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
pub(crate) fn expect_open<M>(sent: Result<(), Refused<M>>) {
    if let Err(refused) = sent {
        tracing::debug!(?refused, "dropped a message to a stopped actor");
    }
}
