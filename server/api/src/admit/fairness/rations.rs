//! Which writes a member admits near its memory limit.

use super::scheduler::SMALL_COST_MAX;
use crate::ConnectionId;
use rusd_messages::{MemoryBudget, MemoryLimit, Seldom};
use rusd_process::{MemoryUse, Pressure, Work};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, PoisonError};

/// The ration of a connection is one small write in this time.
const RATION_US: u64 = 100_000;
/// Connections that get a ration in that time.
const RATIONS_MAX: usize = 64;

/// See the module.
#[derive(Debug)]
pub(super) struct Rations {
    limit: MemoryLimit,
    index_bytes_max: u64,
    pressure: AtomicU8,
    is_transient: AtomicBool,
    /// Who has had a ration, and when it may have the next.
    rationed: Mutex<Vec<(ConnectionId, u64)>>,
    logged: Seldom,
}

impl Rations {
    pub(super) fn new(budget: &MemoryBudget) -> Self {
        Self {
            limit: budget.limit,
            index_bytes_max: budget.index as u64,
            is_transient: AtomicBool::new(false),
            pressure: AtomicU8::new(Pressure::None as u8),
            rationed: Mutex::default(),
            logged: Seldom::default(),
        }
    }

    /// Whether the last [`refresh`](Self::refresh) has found too much pressure for `work`.
    pub(super) fn stops(&self, work: Work) -> bool {
        self.pressure.load(Ordering::Relaxed) > work.last_level() as u8
    }

    /// Decides what causes the present pressure.
    pub(super) fn attribute(&self, index_bytes: u64, had_large_message: bool) {
        let is_transient = had_large_message && index_bytes < self.index_bytes_max;
        self.is_transient.store(is_transient, Ordering::Relaxed);
    }

    /// Whether the pressure comes from large messages, and not from the keys. Rejecting small writes would not end it.
    pub(super) fn is_transient(&self) -> bool {
        self.is_transient.load(Ordering::Relaxed)
    }

    /// Whether there is memory for a write that adds data.
    pub(super) fn admits(
        &self,
        pressure: Pressure,
        connection: ConnectionId,
        cost: u64,
        now_us: u64,
    ) -> bool {
        if pressure.allows(Work::GrowingWrite) {
            return true;
        }
        if pressure.allows(Work::SmallWriteBesideLargeMessages)
            && cost <= SMALL_COST_MAX
            && self.is_transient()
        {
            return true;
        }
        if !pressure.allows(Work::RationedWrite) || cost > SMALL_COST_MAX {
            return false;
        }
        let mut rationed = self.rationed.lock().unwrap_or_else(PoisonError::into_inner);
        rationed.retain(|(_, next_us)| now_us < *next_us);
        let is_due =
            rationed.len() < RATIONS_MAX && rationed.iter().all(|(it, _)| *it != connection);
        rationed.extend(is_due.then_some((connection, now_us + RATION_US)));
        is_due
    }

    /// Reads the memory use.
    pub(super) fn refresh(&self) -> Pressure {
        let memory = MemoryUse::within(self.limit);
        let pressure = memory.pressure();
        self.pressure.store(pressure as u8, Ordering::Relaxed);
        let action = match pressure {
            Pressure::Ample | Pressure::None => return pressure,
            Pressure::Slowed => "slowing down",
            _ => "rejecting",
        };
        if self.logged.due(action, 1).is_some() {
            tracing::warn!(
                used_bytes = memory.used_bytes,
                limit_bytes = memory.limit_bytes,
                "memory use is near the limit; {action} writes. Delete keys and compact, or raise the memory limit"
            );
        }
        pressure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_writes_pass_while_large_messages_cause_the_pressure() {
        let budget = MemoryBudget::of(MemoryLimit::of_bytes(128 << 20));
        let (rations, full_index) = (Rations::new(&budget), budget.index as u64);
        let admits = |pressure, cost| rations.admits(pressure, ConnectionId(1), cost, 0);
        rations.attribute(full_index - 1, true);
        assert!((0..100).all(|_| admits(Pressure::Rationed, 100) && admits(Pressure::Full, 100)));
        assert!(!admits(Pressure::Full, SMALL_COST_MAX + 1) && !admits(Pressure::Critical, 100));
        for (index_bytes, had_large_message) in [(full_index, true), (0, false)] {
            rations.attribute(index_bytes, had_large_message);
            assert!(!admits(Pressure::Full, 100));
        }
    }

    #[test]
    fn near_the_limit_each_connection_gets_a_few_small_writes_and_at_it_none() {
        let rations = Rations::new(&MemoryBudget::AMPLE);
        let admits = |connection, cost, now_us| {
            rations.admits(Pressure::Rationed, ConnectionId(connection), cost, now_us)
        };
        assert!(admits(1, 100, 0) && !admits(1, 100, RATION_US - 1));
        assert!(!admits(2, SMALL_COST_MAX + 1, 0) && admits(2, 100, 0));
        assert!(admits(1, 100, RATION_US));
        assert!(!rations.admits(Pressure::Full, ConnectionId(3), 100, RATION_US));
    }
}
