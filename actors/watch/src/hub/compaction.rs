//! Which watchers a compaction cancels, and what history is kept for the others.

use super::Hub;
use crate::limits::STALLED_MS;
use crate::watcher::{State, Watcher};
use rusd_messages::watch::WatchDemand;
use std::sync::Arc;

impl Hub {
    /// Lets watchers that are behind outlast a compaction, through the holds of `demand`.
    pub fn hold_history(&mut self, demand: Arc<WatchDemand>) {
        demand.holds().narrow(self.compacted, None);
        self.demand = Some(demand);
    }

    /// The compacted revision has moved: watchers that need something below it are cancelled (W-07), unless that is
    /// kept for them.
    pub fn compacted(&mut self, revision: i64) {
        self.compacted_through(revision, 0);
    }

    pub(super) fn compacted_through(&mut self, revision: i64, removed_through: i64) {
        self.pass_on();
        self.compacted = self.compacted.max(revision);
        self.cancel_compacted(removed_through);
        self.narrow_hold();
    }

    /// Cancels the watchers that wait for what is compacted away. A hold protects only above `removed_through`.
    pub(super) fn cancel_compacted(&mut self, removed_through: i64) {
        let revision = self.compacted;
        let kept_from = self.demand.as_ref().map(|it| it.holds().kept_from());
        let is_kept = |key: &u32, watcher: &Watcher| {
            let next = watcher.next_revision;
            let is_held = self.holds.contains_key(key)
                || kept_from.flatten().is_some_and(|from| from <= next);
            let is_in_ring = kept_from.is_some()
                && watcher.state == State::Recent
                && self.ring.covers(next, watcher.wants.previous);
            is_in_ring || (is_held && next > removed_through)
        };
        let behind = self
            .watchers
            .iter()
            .filter(|(_, watcher)| watcher.state != State::Synced);
        let lost: Vec<u32> = behind
            .filter(|(key, watcher)| watcher.next_revision < revision && !is_kept(key, watcher))
            .map(|(key, _)| key)
            .collect();
        for key in lost {
            let watcher = &self.watchers[key];
            let (stream, watch_id) = (watcher.stream, watcher.watch_id);
            self.streams[stream].watchers.remove(&watch_id);
            self.forget(key);
            self.respond_compacted(stream, watch_id, revision);
        }
    }

    /// Tells the state machine what compacted history the streams need. Stalled streams do not count.
    pub(super) fn narrow_hold(&mut self) {
        let Some(demand) = &self.demand else {
            return;
        };
        // The compacted revision itself counts, because of its previous records.
        let is_compacted = |revision: &i64| *revision <= self.compacted;
        // The hub hears of a compaction before the revisions of the same batch.
        let untold = (!self.watchers.is_empty()).then_some(self.revision + 1);
        let mut oldest = untold.filter(is_compacted);
        for (_, stream) in self.streams.iter_mut() {
            let unread = stream.sink.oldest_unread();
            let behind = stream.old.iter().chain(&stream.recent);
            let next = behind.map(|key| self.watchers[*key].next_revision);
            let needed = next.chain(unread).min().filter(is_compacted);
            let waits_for_client = needed.is_some() && (stream.blocked || unread.is_some());
            let since_ms = stream.holding_since_ms.unwrap_or(self.now_ms);
            stream.holding_since_ms = waits_for_client.then_some(since_ms);
            if !waits_for_client || self.now_ms < since_ms + STALLED_MS {
                oldest = oldest.into_iter().chain(needed).min();
            }
        }
        demand.holds().narrow(self.compacted, oldest);
        self.needs_compacted = oldest.is_some() && demand.holds().kept_from().is_some();
    }
}
