//! Decides when this member proves the backup.
//!
//! Proofs are due at fixed times after the start of a timeline. Each member waits for its turn: first the followers
//! that can replay the archive, then the leader, then those that can only verify checksums. A note that only one of
//! them can create says that the proof has begun.

use super::Core;
use crate::job::{Proof, Proved};
use rusd_backup_archive::Result;
use tracing::{info, warn};

/// The first proof of a timeline is due after one interval, or this time if that is shorter.
const FIRST_MS_MAX: u64 = 600_000;
/// A proof that has no result is tried this often in an interval.
const ATTEMPTS: u64 = 4;

#[derive(Default)]
pub(super) struct Proofs {
    /// The time of the attempt that is due, and when it is this member's turn.
    wanted: Option<(u64, u64)>,
    /// The time of this member's last attempt.
    attempted_ms: Option<u64>,
    ready: Option<Proof>,
    is_running: bool,
    /// When a proof of this member last failed.
    pub failed_ms: Option<u64>,
}

impl Core {
    /// When a proof or a check of the newest timeline last succeeded.
    pub(super) fn proved_ms(&self) -> Option<u64> {
        self.news.check_ms.max(self.news.proof.map(|it| it.0))
    }

    /// The time of the attempt that is due, if no member has begun it.
    fn attempt_due_ms(&self) -> Option<u64> {
        let (interval_ms, head) = (
            self.options.verify_interval_ms?.max(ATTEMPTS),
            self.own_head()?,
        );
        let is_fit = !self.marks.is_behind() && !self.is_stopping && !self.proofs.is_running;
        let claim = head.claim.filter(|_| head.is_restorable && is_fit)?;
        let first_ms = claim.start.point.time_ms + interval_ms.min(FIRST_MS_MAX);
        let time_ms = self.time_ms();
        let passed_ms = time_ms.checked_sub(first_ms)?;
        let attempt_ms = time_ms - passed_ms % interval_ms % (interval_ms / ATTEMPTS);
        // A note that is dated ahead must not put off the proofs.
        let is_after = |noted: Option<u64>, due_ms| {
            noted.is_some_and(|it| (due_ms..=time_ms.saturating_add(interval_ms)).contains(&it))
        };
        let is_done = is_after(self.proved_ms(), time_ms - passed_ms % interval_ms)
            || is_after(self.news.attempt_ms, attempt_ms)
            || is_after(self.proofs.attempted_ms, attempt_ms);
        (!is_done).then_some(attempt_ms)
    }

    fn can_replay(&self) -> bool {
        self.options.has_identity || !self.overview.is_encrypted
    }

    fn turn_paces(&self) -> u64 {
        let (members, rank) = (self.sample.members, self.sample.rank);
        let group = 2 * u64::from(!self.can_replay()) + u64::from(self.leads());
        u64::from(members > 1) * (group * (2 * members + 5) + 2 * rank)
    }

    pub(super) fn plan_proof(&mut self) {
        let due_ms = self.attempt_due_ms();
        let is_taken = |(attempt_ms, _): &mut (u64, u64)| {
            let noted = self.news.attempt_ms;
            due_ms.is_none_or(|due| noted.is_some_and(|it| (*attempt_ms..=due).contains(&it)))
        };
        self.proofs.wanted.take_if(is_taken);
        let (Some(due_ms), Some(head)) = (due_ms, self.head) else {
            return;
        };
        let turn_ms = self.now_ms + self.paces_ms(self.turn_paces());
        let (attempt_ms, turn_ms) = *self.proofs.wanted.get_or_insert((due_ms, turn_ms));
        if self.surveys.succeeded_ms >= Some(turn_ms) {
            self.proofs.wanted = None;
            (self.proofs.attempted_ms, self.proofs.is_running) = (Some(due_ms), true);
            self.proofs.ready = Some(Proof {
                timeline: head.timeline,
                attempt_ms,
                belief: self.clock.belief,
                replays: self.can_replay(),
                interval_ms: self.config.policy.interval_ms,
            });
        } else if self.now_ms >= turn_ms && self.surveys.started_ms < turn_ms {
            self.survey_in(0);
        }
    }

    /// The proof to perform, once. One runs at a time, beside the jobs.
    pub fn proof(&mut self) -> Option<Proof> {
        self.proofs.ready.take()
    }

    /// Takes the result of a proof.
    pub fn proved(&mut self, result: Result<Proved>) {
        self.proofs.is_running = false;
        match result {
            Ok(Proved::ByAnother) => {}
            Ok(Proved::Replayed { took_ms }) => {
                info!(took_ms, "proved the backup: a restore matches this member");
            }
            Ok(Proved::Checksums { reason }) => {
                warn!(reason, "verified only the checksums of the backup");
            }
            Err(error) => {
                warn!(%error, "the proof of the backup failed");
                self.proofs.failed_ms = Some(self.time_ms());
            }
        }
        self.survey_all();
        self.drive();
    }
}
