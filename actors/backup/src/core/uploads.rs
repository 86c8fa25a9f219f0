//! Decides when the uploader writes a segment or a heartbeat.

use super::{Activity, Core, PACE_MS_MAX, SURVEY_INTERVALS, State};
use crate::job::{Task, Uploaded};
use rusd_backup_archive::{Result, Shape, Tip};

impl Core {
    pub(super) fn upload(&mut self) {
        let Some((head, claim)) = self.head.and_then(|head| Some((head, head.claim?))) else {
            return;
        };
        let (timeline, tip) = (head.timeline, head.tip);
        if self.now_ms < self.upload_due_ms && !self.is_stopping {
            return self.show_life(timeline, tip);
        }
        let is_silent = self.now_ms >= self.changed_ms + self.promised_heartbeat_ms(timeline);
        let State::Uploading(uploader) = &mut self.state else {
            return;
        };
        let is_heartbeat = (uploader.needs_heartbeat || is_silent)
            && self.sample.leader.is_some()
            && !self.is_stopping;
        uploader.goal = self.marks.applied();
        if uploader.goal > tip.point.index {
            let (from, marks) = (tip, self.marks.pending(self.time_ms(), PACE_MS_MAX));
            self.run(Task::Upload { claim, from, marks });
        } else if is_heartbeat || uploader.needs_idle {
            let is_heartbeat = !uploader.needs_idle;
            self.run(Task::Idle {
                timeline,
                tip,
                is_heartbeat,
            });
        } else {
            return;
        }
        self.upload_due_ms = self.now_ms + self.intervals_ms(1);
    }

    /// Others judge whether a timeline is live by the interval in its claim. So a member with a longer interval keeps
    /// to the heartbeat of that one.
    fn promised_heartbeat_ms(&self, timeline: u32) -> u64 {
        let claimed_ms = self.overview.lines.interval_ms(timeline);
        super::heartbeat_ms(claimed_ms.unwrap_or(u64::MAX)).min(self.heartbeat_ms())
    }

    /// Between two uploads that are far apart, tells an unattended restore that this cluster still runs.
    fn show_life(&mut self, timeline: u32, mut tip: Tip) {
        let is_needed = self.intervals_ms(1) > self.promised_heartbeat_ms(timeline)
            && self.sample.leader.is_some()
            && self.now_ms >= self.changed_ms + self.promised_heartbeat_ms(timeline);
        let next_ms = self.now_ms + self.paces_ms(SURVEY_INTERVALS);
        if let State::Uploading(uploader) = &mut self.state
            && is_needed
            && self.now_ms >= uploader.alive_due_ms
        {
            uploader.alive_due_ms = next_ms;
            let is_heartbeat = self.applied() == tip.point.index;
            tip.point.time_ms += 1;
            self.run(Task::Idle {
                timeline,
                tip,
                is_heartbeat,
            });
        }
    }

    pub(super) fn take_upload(&mut self, uploaded: Result<Uploaded>) {
        match self.failures.note(Activity::Upload, uploaded, self.now_ms) {
            Some(Uploaded::Object { object, is_noted }) => {
                if is_noted {
                    self.take_noted((object.timeline, object.last()));
                }
                self.status.uploaded_bytes += object.bytes;
                if let State::Uploading(uploader) = &mut self.state {
                    uploader.needs_idle = object.shape == Shape::Segment;
                    uploader.needs_heartbeat = false;
                    if object.last() < uploader.goal {
                        self.upload_due_ms = self.now_ms;
                    }
                }
                if let Some(mut head) = self.head {
                    head.tip = object.tip;
                    if head.is_restorable && !self.failures.has(Activity::Keeping) {
                        head.newest_ms = head.newest_ms.max(Some(object.tip.point.time_ms));
                    }
                    self.set_head(head);
                    self.accept_head();
                }
            }
            Some(Uploaded::Gone) => {
                self.wait_in(State::Comparing);
                self.upload_due_ms = self.now_ms + self.paces_ms(1);
                self.survey_in(0);
            }
            _ if self.is_stopping => self.follow(),
            Some(Uploaded::Unconfirmed) | None => {}
        }
    }
}
