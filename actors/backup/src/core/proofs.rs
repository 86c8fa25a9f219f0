//! Decides when this member proves the backup.
//!
//! Proofs are due at fixed times after the start of a timeline. Each member waits for its turn: first the followers
//! that can replay the archive, then the leader, then those that can only verify checksums. A note that only one of
//! them can create says that the proof has begun.
//!
//! `rusdctl backup now --prove` orders a proof out of turn. It begins once that command's base snapshot is restorable.

use super::Core;
use crate::job::{Proof, Proved};
use rusd_backup_archive::Result;
use tracing::{info, warn};

/// The first proof of a timeline is due after one interval, or this time if that is shorter.
const FIRST_MS_MAX: u64 = 600_000;
/// A proof that has no result is tried this often in an interval.
const ATTEMPTS: u64 = 4;

/// How far the proof of `rusdctl backup now --prove` has come.
pub(super) enum Ordered {
    Waiting,
    Running,
    /// At this time.
    Passed(u64),
    Failed(String),
}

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
    pub ordered: Option<Ordered>,
}

impl Core {
    /// When a proof or a check of the newest timeline last succeeded.
    pub(super) fn proved_ms(&self) -> Option<u64> {
        self.news.check_ms.max(self.news.proof.map(|it| it.0))
    }

    fn is_fit_to_prove(&self) -> bool {
        !self.marks.is_behind() && !self.is_stopping && !self.proofs.is_running
    }

    /// The time of the attempt that is due, if no member has begun it.
    fn attempt_due_ms(&self) -> Option<u64> {
        let (interval_ms, head) = (
            self.options.verify_interval_ms?.max(ATTEMPTS),
            self.own_head()?,
        );
        let claim = head
            .claim
            .filter(|_| head.is_restorable && self.is_fit_to_prove())?;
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

    fn begin_proof(&mut self, timeline: u32, attempt_ms: u64) {
        (self.proofs.wanted, self.proofs.is_running) = (None, true);
        self.proofs.ready = Some(Proof {
            timeline,
            attempt_ms,
            belief: self.clock.belief,
            replays: self.can_replay(),
            interval_ms: self.config.policy.interval_ms,
        });
    }

    /// The result of the ordered proof. A success waits for the next survey, after which the metrics show it.
    pub(super) fn ordered_proof(&self) -> Option<std::result::Result<(), &str>> {
        match self.proofs.ordered.as_ref()? {
            Ordered::Passed(at_ms) if self.surveys.succeeded_ms >= Some(*at_ms) => Some(Ok(())),
            Ordered::Failed(reason) => Some(Err(reason)),
            _ => None,
        }
    }

    pub(super) fn plan_proof(&mut self) {
        if matches!(self.proofs.ordered, Some(Ordered::Waiting))
            && self.request().is_none()
            && self.is_fit_to_prove()
            && let Some(head) = self.own_head().filter(|it| it.is_restorable)
        {
            self.proofs.ordered = Some(Ordered::Running);
            return self.begin_proof(head.timeline, self.time_ms());
        }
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
            self.proofs.attempted_ms = Some(due_ms);
            self.begin_proof(head.timeline, attempt_ms);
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
        let next = match result {
            Ok(Proved::ByAnother) => Ordered::Waiting,
            Ok(Proved::Replayed { took_ms }) => {
                info!(took_ms, "a test restore proved the backup");
                Ordered::Passed(self.now_ms)
            }
            Ok(Proved::Checksums { reason }) => {
                warn!(reason, "verified only the checksums of the backup");
                Ordered::Failed(format!(
                    "the backup is complete, but only its checksums were verified: {reason}. Ask another member"
                ))
            }
            Err(error) => {
                // Programs match the second half, which is the whole line of 2.0.0.
                warn!(%error, "the test restore failed, so the proof of the backup failed");
                self.proofs.failed_ms = Some(self.time_ms());
                Ordered::Failed(format!(
                    "the test restore failed: {error}. Repeat the command, which uploads a new base snapshot"
                ))
            }
        };
        if let Some(ordered @ Ordered::Running) = &mut self.proofs.ordered {
            *ordered = next;
        }
        self.survey_all();
        self.drive();
    }
}
