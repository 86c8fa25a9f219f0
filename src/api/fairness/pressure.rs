//! How close the process is to its memory limit.
//!
//! Pools and queues have bounds, but the key index grows with every write until history is compacted. So near the
//! limit, writes that add data are slowed down and then rejected.

use crate::process;
use rusd_messages::{MemoryLimit, Seldom};
use std::sync::atomic::{AtomicU64, Ordering};

/// From this share of the limit on, only the express lane is open.
const HOLD_PERCENT: u64 = 90;
/// From this share on, writes that add data are rejected.
const REFUSE_PERCENT: u64 = 95;
/// Memory use is read at most this often, and only while writes arrive.
const READ_INTERVAL_US: u64 = 100_000;

/// See the module.
#[derive(Debug)]
pub(super) struct Pressure {
    limit_bytes: Option<u64>,
    used_percent: AtomicU64,
    next_read_us: AtomicU64,
    logged: Seldom,
}

impl Pressure {
    pub(super) fn new(limit: MemoryLimit) -> Self {
        Self {
            limit_bytes: limit.bytes(),
            used_percent: AtomicU64::new(0),
            next_read_us: AtomicU64::new(0),
            logged: Seldom::default(),
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.used_percent.load(Ordering::Relaxed) >= HOLD_PERCENT
    }

    pub(super) fn refuses_writes(&self) -> bool {
        self.used_percent.load(Ordering::Relaxed) >= REFUSE_PERCENT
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
            REFUSE_PERCENT.. => "rejecting",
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
