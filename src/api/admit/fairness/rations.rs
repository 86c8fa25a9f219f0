//! Which writes a member admits near its memory limit.

use super::scheduler::SMALL_COST_MAX;
use crate::api::ConnectionId;
use crate::process::{MemoryUse, Pressure};
use rusd_messages::{MemoryLimit, Seldom};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, PoisonError};

/// The ration of a connection is one small write in this time.
const RATION_US: u64 = 100_000;
/// Connections that get a ration in that time.
const RATIONS_MAX: usize = 64;

/// See the module.
#[derive(Debug)]
pub(super) struct Rations {
    limit: MemoryLimit,
    pressure: AtomicU8,
    /// Who has had a ration, and when it may have the next.
    rationed: Mutex<Vec<(ConnectionId, u64)>>,
    logged: Seldom,
}

impl Rations {
    pub(super) fn new(limit: MemoryLimit) -> Self {
        Self {
            limit,
            pressure: AtomicU8::new(Pressure::None as u8),
            rationed: Mutex::default(),
            logged: Seldom::default(),
        }
    }

    /// Whether the last [`refresh`](Self::refresh) has found more pressure than `level`.
    pub(super) fn is_above(&self, level: Pressure) -> bool {
        self.pressure.load(Ordering::Relaxed) > level as u8
    }

    /// Whether there is memory for a write that adds data.
    pub(super) fn admits(
        &self,
        pressure: Pressure,
        connection: ConnectionId,
        cost: u64,
        now_us: u64,
    ) -> bool {
        if pressure < Pressure::Rationed {
            return true;
        }
        if pressure > Pressure::Rationed || cost > SMALL_COST_MAX {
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
            Pressure::None => return pressure,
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
    fn near_the_limit_each_connection_gets_a_few_small_writes_and_at_it_none() {
        let rations = Rations::new(MemoryLimit::NONE);
        let admits = |connection, cost, now_us| {
            rations.admits(Pressure::Rationed, ConnectionId(connection), cost, now_us)
        };
        assert!(admits(1, 100, 0) && !admits(1, 100, RATION_US - 1));
        assert!(!admits(2, SMALL_COST_MAX + 1, 0) && admits(2, 100, 0));
        assert!(admits(1, 100, RATION_US));
        assert!(!rations.admits(Pressure::Full, ConnectionId(3), 100, RATION_US));
    }
}
