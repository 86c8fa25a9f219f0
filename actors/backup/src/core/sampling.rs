//! Takes the samples of the member: what time it is, what it has applied, and whether it may be catching up.

use super::{Core, Reading, Sample};
use rusd_backup_archive::segment::Mark;
use tracing::{info, warn};

/// The member has stalled if two samples are further apart than this, or if Raft or a committed entry waits longer.
const STALL_MS: u64 = 2_000;

/// What the member knows besides its [`Sample`].
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// The last entry of its log, committed or not. 0 if that is unknown.
    pub last_index: u64,
    /// The last entry that it knows to be committed.
    pub committed: u64,
    /// Since when the Raft thread or a write of the log is waited for, by the monotonic clock.
    pub raft_waits_since_ms: Option<u64>,
    /// The clocks of the other members.
    pub clocks: Vec<Reading>,
    /// Its memory limit.
    pub memory: rusd_messages::MemoryLimit,
}

impl Core {
    /// Takes the time of a monotonic clock, and what the member knows.
    pub fn tick(&mut self, now_ms: u64, sample: Sample, around: Surroundings) {
        let has_stalled = self.started_ms.is_some() && now_ms > self.now_ms + STALL_MS;
        self.now_ms = self.now_ms.max(now_ms);
        self.started_ms.get_or_insert(self.now_ms);
        let before = std::mem::replace(&mut self.sample, sample);
        let lags = self.lags(&around);
        self.clock.peers = around.clocks;
        self.maintenance.memory = around.memory;
        self.vote();
        let is_elected = sample.leader != before.leader && sample.leader.is_some();
        if is_elected {
            // A new leader takes over at once, and the former uploader notices that soon.
            self.survey_in(if self.leads() { 0 } else { 2 });
        }
        if is_elected && !self.leads() {
            // The new leader knows the times of the first entries better.
            self.upload_due_ms = self.upload_due_ms.max(self.now_ms + self.paces_ms(2));
        }
        if has_stalled || lags || is_elected && !self.leads() {
            self.marks.fall_behind(self.now_ms);
            self.survey_in(2);
        } else if is_elected {
            self.marks.inherit(self.appended.0, self.appended.1);
        }
        if !self.is_stopping {
            let time_ms = self.time_ms();
            let mark = Mark {
                time_ms,
                ..sample.mark
            };
            self.marks.observe(mark, self.clock.belief.is_certain);
        }
        // After a stall, another member may have been elected.
        if self.leads() && (is_elected && !has_stalled || sample.members == 1) {
            self.marks
                .learn_end(self.now_ms, around.last_index.max(sample.mark.index));
        }
        if around.last_index != self.appended.0 {
            self.appended = (around.last_index, self.time_ms());
        }
        self.check_hold();
        self.expire_request();
        self.drive();
    }

    /// Whether the others may be acknowledging writes long before this member applies them, as when its disk hangs.
    fn lags(&mut self, around: &Surroundings) -> bool {
        let (now_ms, applied) = (self.now_ms, self.applied());
        let is_late = self
            .lag
            .exceeds(STALL_MS, now_ms, around.committed, applied);
        let hangs = (around.raft_waits_since_ms).is_some_and(|it| now_ms > it + STALL_MS);
        self.sample.members > 1 && (is_late || hangs)
    }

    /// The present time, as far as the clocks agree on it.
    pub(super) fn time_ms(&self) -> u64 {
        self.clock.belief.time_ms(self.now_ms)
    }

    pub(super) fn vote(&mut self) {
        let was_wrong = self.clock.is_wrong();
        let news = self.clock.tick(self.now_ms, self.sample.mark.time_ms);
        if news.has_stepped {
            self.survey_in(0);
        }
        if news.is_disputed {
            self.marks.doubt(self.time_ms());
        }
        match (was_wrong, self.clock.is_wrong()) {
            (false, true) => warn!(
                wall_clock_ms = self.sample.mark.time_ms,
                backup_clock_ms = self.time_ms(),
                "the wall clock has stepped, or disagrees with the store or the other members; the backup uses the \
                 time of the majority, and without one it refuses later restores to this period: check NTP"
            ),
            (true, false) => info!("the backup trusts the wall clock again"),
            _ => {}
        }
    }

    fn check_hold(&mut self) {
        let log_begins_after = self.sample.log_begins_after;
        let is_broken = self.hold.take_if(|hold| *hold < log_begins_after).is_some();
        if is_broken && self.failures.current().is_some() {
            warn!(
                log_begins_after,
                "the backup is too far behind, and the Raft log no longer retains entries for it; unless another \
                 member has them, it resumes with a new base snapshot and a gap"
            );
        }
    }
}
