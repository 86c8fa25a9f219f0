//! The retention of the cluster is the longest among its members. They exchange their settings through the archive.

use rusd_backup_archive::{Result, Store};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use tracing::{info, warn};

/// A member checks this often that the archive still has its record.
const REFRESH_MS: u64 = 600_000;
/// The first and the longest pause after a failure to write it.
const RETRY_MS: (u64, u64) = (1_000, 30_000);
/// A shorter retention applies after its own length, or after this time. A member that is being replaced has no record.
const SHORTENING_DELAY_MS_MAX: u64 = 3_600_000;
const FOR_EVER: u64 = u64::MAX;

pub(crate) struct Retention {
    member: u64,
    own_ms: Option<u64>,
    record_due_ms: AtomicU64,
    retry_ms: AtomicU64,
    /// The retention in force, and when a member last asked for it.
    applied: Mutex<(u64, u64)>,
}

impl Retention {
    pub fn new(member: u64, own_ms: Option<u64>) -> Self {
        Self {
            member,
            own_ms,
            record_due_ms: AtomicU64::new(0),
            retry_ms: AtomicU64::new(0),
            applied: Mutex::new((own_ms.unwrap_or(FOR_EVER), 0)),
        }
    }

    /// Records this member's setting, if that is due.
    pub fn record(&self, store: &Store, now_ms: u64) {
        if now_ms < self.record_due_ms.load(Relaxed) {
            return;
        }
        let mut pause_ms = REFRESH_MS;
        if let Err(error) = store.record_retention(self.member, self.own_ms) {
            warn!(%error, "cannot record this member's --backup-retention in the archive");
            pause_ms = (2 * self.retry_ms.load(Relaxed)).clamp(RETRY_MS.0, RETRY_MS.1);
            self.retry_ms.store(pause_ms, Relaxed);
        }
        self.record_due_ms.store(now_ms + pause_ms, Relaxed);
    }

    /// The retention to apply now. None: for ever.
    pub fn longest(&self, store: &Store, members: &[u64], now_ms: u64) -> Result<Option<u64>> {
        Ok(self.choose(&store.retentions()?, members, now_ms))
    }

    fn choose(&self, records: &[(u64, Option<u64>)], members: &[u64], now_ms: u64) -> Option<u64> {
        let others = records
            .iter()
            .filter(|it| it.0 != self.member && members.contains(&it.0));
        let others = others.map(|it| it.1.unwrap_or(FOR_EVER));
        let wanted = others.fold(self.own_ms.unwrap_or(FOR_EVER), u64::max);
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        let (before, asked_ms) = *applied;
        if wanted >= before || now_ms >= asked_ms + wanted.min(SHORTENING_DELAY_MS_MAX) {
            *applied = (wanted, now_ms);
        }
        let retention_ms = Some(applied.0).filter(|it| *it != FOR_EVER);
        if applied.0 != before {
            let seconds = retention_ms.map_or(0, |it| it.div_ceil(1_000));
            info!(
                seconds,
                "applying the longest --backup-retention among the members"
            );
        }
        retention_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_retention_of_the_present_members_applies() {
        let retention = Retention::new(1, Some(10));
        let records = [(1, None), (2, Some(5)), (3, Some(20)), (4, None)];
        assert_eq!(retention.choose(&records, &[1, 2], 0), Some(10));
        assert_eq!(retention.choose(&records, &[1, 2, 3], 1), Some(20));
        assert_eq!(retention.choose(&records, &[1, 3, 4], 100), None);
        assert_eq!(retention.choose(&records, &[1, 3], 119), None);
        assert_eq!(retention.choose(&records, &[1, 3], 120), Some(20));
    }
}
