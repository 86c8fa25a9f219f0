//! Decides who may keep compacted history, and for how long.
//!
//! Slow watchers have [holds](rusd_messages::cells::history_holds), and [slow readers](rusd_storage::SlowReader) have
//! pins. The removal of compacted records waits for both. What they keep does not count against the quota, so a slow
//! client costs the others nothing until one of these conditions ends it:
//!
//! | condition | ends |
//! |---|---|
//! | a physical compaction or a defragmentation is requested | the holds |
//! | disk space or memory is short | the holds |
//! | the kept history exceeds the quota | the holds, then the pins |
//! | the disk is short, and has less room than the kept history takes | the same |
//! | memory is short, and the kept history exceeds [`NEGLIGIBLE_BYTES`] | the same |
//! | the caller of a physical compaction has waited for [`PHYSICAL_WAIT_MS_MAX`] | the same |
//!
//! Each blocked step of the removal ends one group of pins, so no further reader is ended once the condition is gone.

use super::Core;
use bytes::Bytes;
use rusd_messages::Reply;
use rusd_messages::space::DiskPlan;
use rusd_state::StateMachine;

/// How long a physical compaction waits for readers. Its caller then has its response within two minutes, unless the
/// removal itself is slow.
const PHYSICAL_WAIT_MS_MAX: u64 = 110_000;
/// Less history than this cannot be why memory is short, so the end of a backup or a fetch would gain nothing. The
/// smallest memory limit leaves more between slowing writes down and refusing them.
const NEGLIGIBLE_BYTES: u64 = 4 << 20;
/// The keys that a step counts for each record that it may remove. Counting changes nothing, so it is that much faster.
const COUNTED_PER_REMOVED: usize = 16;

/// The inputs of the decision that the state machine does not have.
#[derive(Default)]
pub(super) struct History {
    disk: DiskPlan,
    lacks_memory: bool,
    /// Since when a caller has been waiting for the removal.
    awaited_since_ms: Option<u64>,
}

impl History {
    /// Why readers must give up `kept_bytes` of history, if they must.
    fn cause(
        &self,
        kept_bytes: u64,
        quota_bytes: Option<u64>,
        now_ms: u64,
    ) -> Option<&'static str> {
        let is_above = |bound: Option<u64>| bound.is_some_and(|it| kept_bytes > it);
        if is_above(quota_bytes) {
            Some("that history exceeds --quota-backend-bytes")
        } else if self.disk.is_short() && is_above(self.disk.room_bytes) {
            Some("the disk nears its reserve")
        } else if self.lacks_memory && kept_bytes > NEGLIGIBLE_BYTES {
            Some("memory use nears --memory-limit")
        } else if (self.awaited_since_ms).is_some_and(|it| now_ms >= it + PHYSICAL_WAIT_MS_MAX) {
            Some("a physical compaction has waited too long")
        } else {
            None
        }
    }
}

/// Counts kept history, also under the prefix of each quota. Returns whether that has completed a count.
fn count(machine: &mut StateMachine, keys_max: usize) -> bool {
    let policies = machine.policy_view();
    let prefixes = || -> Vec<Bytes> {
        let policies = policies.load();
        let quotas = policies.quotas().iter();
        quotas.map(|it| it.prefix.clone()).collect()
    };
    machine.store_mut().count_kept(keys_max, prefixes)
}

/// A stored or received state may still have the history that its readers kept. The first write must not find that
/// counted against the quota.
pub(super) fn count_found(machine: &mut StateMachine) {
    if machine.compaction_pending().is_some() && count(machine, usize::MAX) {
        machine.publish();
    }
}

impl Core {
    /// The state of the disk and of the memory, for the next [`compact_step`](Self::compact_step).
    pub(crate) fn set_resources(&mut self, disk: DiskPlan, lacks_memory: bool) {
        (self.history.disk, self.history.lacks_memory) = (disk, lacks_memory);
    }

    /// A compaction was applied. A physical one ends the holds on every member, whichever has its caller.
    pub(super) fn keep_after_compaction(&self, revision: i64, is_physical: bool) {
        match is_physical {
            true => _ = self.hub.end_compaction_holds(),
            false => self.hub.hold_compacted(revision),
        }
    }

    /// A defragmentation was requested. Returns whether history can be removed now that it would otherwise copy.
    pub(super) fn release_for_defragmentation(&self) -> bool {
        self.hub.end_compaction_holds()
    }

    pub(super) fn before_removal(&mut self) {
        let history = &mut self.history;
        let is_awaited = self.physical_compactions.iter().any(Reply::is_wanted);
        let since_ms = history.awaited_since_ms.unwrap_or(self.now_ms);
        history.awaited_since_ms = is_awaited.then_some(since_ms);
        match history.disk.is_short() || history.lacks_memory {
            true => _ = self.hub.end_compaction_holds(),
            false => self.hub.update_hold(),
        }
    }

    /// The removal has finished, and its callers are answered.
    pub(super) fn after_removal(&mut self) {
        self.history.awaited_since_ms = None;
    }

    /// The removal waits for a hold or a pin. Returns whether the size of the kept history is to be published.
    pub(super) fn while_blocked(&mut self, max_records: usize) -> bool {
        // Other pins, such as that of the compaction's hash, end soon by themselves.
        if self.hub.holds().oldest().is_none() && !self.machine.store().has_slow_readers() {
            return false;
        }
        let keys_max = max_records.saturating_mul(COUNTED_PER_REMOVED);
        let has_counted = count(&mut self.machine, keys_max);
        let (kept_bytes, quota_bytes) = (
            self.machine.sizes().kept_bytes,
            self.hub.holds().quota_bytes(),
        );
        if let Some(cause) = self.history.cause(kept_bytes, quota_bytes, self.now_ms)
            && !self.hub.end_compaction_holds()
            && let Some(reader) = self.machine.store_mut().end_slow_reader()
        {
            tracing::warn!(
                ?reader,
                kept_bytes,
                cause,
                "ended a slow reader to remove the compacted history that it kept; it must start again"
            );
        }
        has_counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_are_ended_for_the_disk_only_if_it_is_short_and_their_history_outgrows_its_room() {
        let ends = |(is_short, room_bytes, kept_bytes): (bool, u64, u64)| {
            let disk = DiskPlan {
                retained_bytes_max: is_short.then_some(1),
                room_bytes: Some(room_bytes),
                ..DiskPlan::default()
            };
            let history = History {
                disk,
                ..History::default()
            };
            history.cause(kept_bytes, None, 0).is_some()
        };
        let cases = [
            (false, 10, 11),
            (true, 10, 10),
            (true, 10, 11),
            (true, 0, 0),
        ];
        assert_eq!(cases.map(ends), [false, false, true, false]);
    }

    #[test]
    fn readers_are_ended_for_memory_only_if_it_is_short_and_their_history_matters() {
        let ends = |(lacks_memory, kept_bytes)| {
            let history = History {
                lacks_memory,
                ..History::default()
            };
            history.cause(kept_bytes, None, 0).is_some()
        };
        let cases = [(false, 1 << 30), (true, 1 << 20), (true, 8 << 20)];
        assert_eq!(cases.map(ends), [false, false, true]);
    }
}
