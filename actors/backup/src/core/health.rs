//! What the member reports about its backup, beyond [`Status`](super::Status).

use super::Core;
use rusd_backup_archive::OtherLine;

/// See the module.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The age of the newest restorable point. Without one, the time since the member's start.
    pub age_ms: u64,
    /// Whether other clocks dispute the wall clock, or it has just stepped.
    pub is_clock_wrong: bool,
    /// Whether the archive's newest data is encrypted.
    pub is_encrypted: bool,
    /// The time and the duration of the last restore that matched the live cluster.
    pub proof: Option<(u64, u64)>,
    /// When only the checksums were last verified.
    pub check_ms: Option<u64>,
    /// The time since either succeeded, or since the timeline's start. It is 0 while the member knows neither.
    pub unproven_ms: u64,
    /// Whether a proof of this member has failed since then.
    pub has_proof_failed: bool,
    /// The number of lines in the archive beside this cluster's.
    pub forks: usize,
    /// The one of those lines that matters most to the operator.
    pub other_line: Option<OtherLine>,
}

impl Core {
    /// See [`Health`].
    pub fn health(&self) -> Health {
        let (time_ms, (newest_ms, changed_ms)) = (self.time_ms(), self.newest);
        let head = self.own_head();
        let start_ms = head
            .and_then(|it| it.claim)
            .map(|it| it.start.point.time_ms);
        let proved_ms = head.and(self.proved_ms());
        Health {
            // A point that is dated ahead still ages.
            age_ms: newest_ms.map_or(self.now_ms - self.started_ms.unwrap_or(0), |newest_ms| {
                (self.now_ms - changed_ms).max(time_ms.saturating_sub(newest_ms))
            }),
            forks: self.overview.forks,
            other_line: self.overview.other_line,
            is_clock_wrong: self.clock.is_wrong(),
            is_encrypted: self.overview.is_encrypted,
            proof: head.and(self.news.proof),
            check_ms: head.and(self.news.check_ms),
            unproven_ms: time_ms.saturating_sub(proved_ms.or(start_ms).unwrap_or(time_ms)),
            has_proof_failed: self.proofs.failed_ms > self.proved_ms(),
        }
    }
}
