//! How close the process is to its memory limit.
//!
//! Pools and queues have bounds, but the key index grows with every write until history is compacted. So near the
//! limit, writes that add data are slowed down and then rejected.

use super::scheduler::SMALL_COST_MAX;
use crate::api::ConnectionId;
use crate::process::{self, HOLD_PERCENT, RATION_PERCENT, REFUSE_PERCENT};
use rusd_messages::{MemoryLimit, Seldom};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The ration of a connection is one small write in this time.
const RATION_US: u64 = 100_000;
/// Connections that get a ration in that time.
const RATIONS_MAX: usize = 64;
/// Memory use is read at most this often, and only while writes arrive.
const READ_INTERVAL_US: u64 = 100_000;

/// See the module.
#[derive(Debug)]
pub(super) struct Pressure {
    limit_bytes: Option<u64>,
    used_percent: AtomicU64,
    next_read_us: AtomicU64,
    /// Who has had a ration, and when it may have the next.
    rationed: Mutex<Vec<(ConnectionId, u64)>>,
    logged: Seldom,
}

impl Pressure {
    pub(super) fn new(limit: MemoryLimit) -> Self {
        Self {
            limit_bytes: limit.bytes(),
            used_percent: AtomicU64::new(0),
            next_read_us: AtomicU64::new(0),
            rationed: Mutex::default(),
            logged: Seldom::default(),
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.used_percent.load(Ordering::Relaxed) >= HOLD_PERCENT
    }

    /// Whether there is memory for a write that adds data.
    pub(super) fn admits(&self, connection: ConnectionId, cost: u64, now_us: u64) -> bool {
        let percent = self.used_percent.load(Ordering::Relaxed);
        if percent < RATION_PERCENT {
            return true;
        }
        if percent >= REFUSE_PERCENT || cost > SMALL_COST_MAX {
            return false;
        }
        let mut rationed = self.rationed.lock().unwrap_or_else(PoisonError::into_inner);
        rationed.retain(|(_, next_us)| now_us < *next_us);
        let is_due =
            rationed.len() < RATIONS_MAX && rationed.iter().all(|(it, _)| *it != connection);
        rationed.extend(is_due.then_some((connection, now_us + RATION_US)));
        is_due
    }

    /// Reads the memory use, if that is due.
    pub(super) fn refresh(&self, now_us: u64) {
        if now_us < self.next_read_us.load(Ordering::Relaxed) {
            return;
        }
        self.next_read_us
            .store(now_us + READ_INTERVAL_US, Ordering::Relaxed);
        let Some((limit_bytes, used_bytes)) = self.limit_bytes.zip(process::anonymous_bytes())
        else {
            return;
        };
        let percent = used_bytes.saturating_mul(100) / limit_bytes.max(1);
        self.used_percent.store(percent, Ordering::Relaxed);
        let action = match percent {
            RATION_PERCENT.. => "rejecting",
            HOLD_PERCENT.. => "slowing down",
            _ => return,
        };
        if self.logged.due(action, 1).is_some() {
            tracing::warn!(
                used_bytes,
                limit_bytes,
                "memory use is near the limit; {action} writes. Delete keys and compact, or raise the memory limit"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_the_limit_each_connection_gets_a_few_small_writes_and_at_it_none() {
        let pressure = Pressure::new(MemoryLimit::NONE);
        let admits =
            |connection, cost, now_us| pressure.admits(ConnectionId(connection), cost, now_us);
        pressure
            .used_percent
            .store(RATION_PERCENT, Ordering::Relaxed);
        assert!(admits(1, 100, 0) && !admits(1, 100, RATION_US - 1));
        assert!(!admits(2, SMALL_COST_MAX + 1, 0) && admits(2, 100, 0));
        assert!(admits(1, 100, RATION_US));
        pressure
            .used_percent
            .store(REFUSE_PERCENT, Ordering::Relaxed);
        assert!(!admits(3, 100, RATION_US));
    }
}
