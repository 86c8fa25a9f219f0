//! The core: decides when this member uploads, and on which timeline.
//!
//! # Who uploads
//!
//! Members coordinate through the archive alone, so the others may be etcd. Every member surveys the newest timeline
//! and compares its tip with the local log. The leader continues it at once. Another member continues it when the tip
//! has stalled, each after a different delay, and stops when it sees that another member uploads.
//!
//! Safety does not depend on there being one uploader. Objects are never modified, and all members upload the same
//! committed entries, so overlapping segments are harmless.
//!
//! # Timelines
//!
//! A member continues a timeline only if its log contains the timeline's anchor. Otherwise it claims the next number,
//! once the tip has stalled for long enough that no other member will continue it. That one rule covers a gap, a
//! restore and `--force-new-cluster`. A timeline that may be of another running cluster must also have missed two
//! heartbeats. A process whose timeline is superseded by another log stops uploading for good.

mod failures;
mod maintenance;
mod ownership;

use crate::job::{Head, Job, Outcome, Uploaded};
use failures::{Activity, Failures};
use maintenance::Maintenance;
use rusd_archive::plan::Policy;
use rusd_archive::segment::Mark;
use rusd_archive::{Kind, Result, Shape, Tip};
use std::collections::VecDeque;
use tracing::warn;

/// An active member surveys the archive once in this many upload intervals.
const SURVEY_INTERVALS: u64 = 5;
/// An idle cluster records that it is alive once in this many upload intervals, and at least once a minute.
const HEARTBEAT_INTERVALS: u64 = 60;
const HEARTBEAT_MS_MAX: u64 = 60_000;
/// Marks that wait for an upload. At the bound they are thinned to half as many.
const MARKS_MAX: usize = 1 << 15;
/// The anchor of a new timeline is searched among this many entries, so the log retains them.
pub(crate) const ANCHOR_ENTRIES: u64 = 64;

/// The settings of the core.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// This member's ID.
    pub member: u64,
    /// Its cluster's ID.
    pub cluster: u64,
    /// A random number that identifies the claims of this process.
    pub claim_id: u64,
    /// The cluster whose archive this member was restored from.
    pub restored_from: Option<u64>,
    /// The interval and the retention period.
    pub policy: Policy,
}

/// An observation of the member.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample {
    /// What it has applied, with the wall clock's time. The index is 0 while that cannot be read from the log.
    pub mark: Mark,
    /// The last entry that its log no longer has.
    pub log_begins_after: u64,
    /// The leader.
    pub leader: Option<u64>,
    /// The number of members.
    pub members: u64,
    /// The number of members with a lower ID.
    pub rank: u64,
}

/// What the shell is to do.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Give this to a worker.
    Run(Job),
    /// Have the Raft log retain the entries after this index.
    Hold(u64),
}

/// What the metrics show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether this member uploads.
    pub is_uploading: bool,
    /// The newest timeline.
    pub timeline: u32,
    /// The time of this cluster's newest restorable point.
    pub newest_ms: Option<u64>,
    /// Why the backup fails now.
    pub failure: Option<Kind>,
    /// The bytes of segments uploaded.
    pub uploaded_bytes: u64,
    /// The base snapshots uploaded.
    pub bases: u64,
    /// The timelines that this member has started.
    pub claims: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Following,
    Uploading,
    /// Another log has taken over the archive.
    Fenced,
}

/// See the module.
pub struct Core {
    config: Config,
    role: Role,
    now_ms: u64,
    sample: Sample,
    /// The wall clock's time at the first sample. This process cannot date what was applied before it.
    started_ms: Option<u64>,
    /// Ascending. The newest one stays.
    marks: VecDeque<Mark>,
    /// As of the last survey and the uploads after it.
    head: Option<Head>,
    /// The timeline and the tip that the last survey found.
    surveyed: Option<(u32, Tip)>,
    /// The newest timeline that is known to be of this member's log.
    own_timeline: Option<u32>,
    /// The newest timeline that is known to be of another log.
    other_timeline: Option<u32>,
    /// When the last survey started, and the applied index then.
    survey_started: (u64, u64),
    /// When to survey earlier than usual.
    survey_due_ms: Option<u64>,
    /// When the tip was last seen to change.
    changed_ms: u64,
    /// Since when, after that, the member has been at another index than the tip.
    behind_ms: Option<u64>,
    /// When a survey or a claim last failed. The others may have been unable to upload until then.
    outage_ms: u64,
    upload_due_ms: u64,
    /// The index that the running upload should reach.
    upload_goal: u64,
    /// An idle object follows the last segment, so that a reader notices if that segment is lost.
    needs_idle: bool,
    /// The leader has seen another uploader, which stops only when it sees an object of the leader.
    needs_heartbeat: bool,
    /// Whether a job that is not slow is running.
    is_busy: bool,
    is_stopping: bool,
    /// The log retains the entries after it. None: only the most recent entries.
    hold: Option<u64>,
    /// The hold that the shell was last given.
    hold_given: Option<u64>,
    maintenance: Maintenance,
    failures: Failures,
    status: Status,
    effects: Vec<Effect>,
}

impl Core {
    /// A core that retains the whole log until its first survey.
    pub fn new(config: Config, log_begins_after: u64) -> Self {
        Self {
            config,
            role: Role::Following,
            now_ms: 0,
            sample: Sample::default(),
            started_ms: None,
            marks: VecDeque::new(),
            head: None,
            surveyed: None,
            own_timeline: None,
            other_timeline: None,
            survey_started: (0, 0),
            survey_due_ms: Some(0),
            changed_ms: 0,
            behind_ms: None,
            outage_ms: 0,
            upload_due_ms: 0,
            upload_goal: 0,
            needs_idle: false,
            needs_heartbeat: false,
            is_busy: false,
            is_stopping: false,
            hold: Some(log_begins_after),
            hold_given: None,
            maintenance: Maintenance::default(),
            failures: Failures::default(),
            status: Status::default(),
            effects: Vec::new(),
        }
    }

    /// Takes the time of a monotonic clock, and a sample.
    pub fn tick(&mut self, now_ms: u64, sample: Sample) {
        self.now_ms = self.now_ms.max(now_ms);
        if sample.leader != self.sample.leader && sample.leader.is_some() {
            // A new leader takes over at once, and the former uploader notices that soon.
            let is_own = sample.leader == Some(self.config.member);
            self.survey_in(if is_own { 0 } else { 2 });
        }
        self.sample = sample;
        self.started_ms.get_or_insert(sample.mark.time_ms);
        if sample.mark.index > self.applied() && !self.is_stopping {
            if self.marks.len() == MARKS_MAX {
                thin(&mut self.marks);
            }
            self.marks.push_back(sample.mark);
        }
        if self
            .hold
            .take_if(|hold| *hold < sample.log_begins_after)
            .is_some()
            && self.failures.current().is_some()
        {
            warn!(
                log_begins_after = sample.log_begins_after,
                "the backup is too far behind, and the Raft log no longer retains entries for it; unless another \
                 member has them, it resumes with a new base snapshot and a gap"
            );
        }
        self.drive();
    }

    /// Takes the outcome of a job.
    pub fn done(&mut self, outcome: Outcome) {
        let is_slow = matches!(outcome, Outcome::Listed(_) | Outcome::Maintained(_));
        self.is_busy &= is_slow;
        match outcome {
            Outcome::Surveyed(head) => self.take_survey(head),
            Outcome::Compared(verdict) => self.take_verdict(verdict),
            Outcome::Claimed(claim) => self.take_claim(claim),
            Outcome::Uploaded(uploaded) => self.take_upload(uploaded),
            Outcome::Listed(catalog) => self.take_catalog(catalog),
            Outcome::Maintained(maintained) => self.take_maintained(maintained),
        }
        self.drive();
    }

    /// Uploads what the member has applied so far, if this member is the uploader, and starts nothing else.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        self.drive();
    }

    /// Whether the uploads that [`stop`](Self::stop) waits for have ended.
    pub fn has_stopped(&self) -> bool {
        self.is_stopping && !(self.is_busy && self.role == Role::Uploading)
    }

    /// The effects since the last call.
    pub fn effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// The values of the metrics.
    pub fn status(&self) -> Status {
        Status {
            is_uploading: self.role == Role::Uploading,
            timeline: self.head.map_or(0, |head| head.timeline),
            failure: self.failures.current(),
            ..self.status
        }
    }

    fn applied(&self) -> u64 {
        self.marks.back().map_or(0, |mark| mark.index)
    }

    fn intervals_ms(&self, count: u64) -> u64 {
        self.config.policy.interval_ms.saturating_mul(count)
    }

    fn heartbeat_ms(&self) -> u64 {
        let usual_ms = self.intervals_ms(HEARTBEAT_INTERVALS).min(HEARTBEAT_MS_MAX);
        usual_ms.max(self.intervals_ms(1))
    }

    fn survey_in(&mut self, intervals: u64) {
        let due_ms = self.now_ms + self.intervals_ms(intervals);
        self.survey_due_ms = Some(self.survey_due_ms.map_or(due_ms, |it| it.min(due_ms)));
    }

    fn run(&mut self, job: Job) {
        self.is_busy |= !job.is_slow();
        self.effects.push(Effect::Run(job));
    }

    fn drive(&mut self) {
        if self
            .head
            .is_some_and(|head| head.tip.point.index != self.applied())
        {
            self.behind_ms.get_or_insert(self.now_ms);
        }
        if !self.is_busy && self.role != Role::Fenced {
            if self.is_survey_due() && !self.is_stopping {
                self.survey();
            } else if self.role == Role::Uploading {
                self.upload();
            }
        }
        self.maintain();
        let recent = self.applied().saturating_sub(ANCHOR_ENTRIES);
        let hold = self.hold.unwrap_or(recent);
        if self.hold_given.replace(hold) != Some(hold) {
            self.effects.push(Effect::Hold(hold));
        }
    }

    fn is_survey_due(&self) -> bool {
        let is_quiet = self.head.is_some_and(|head| {
            head.is_restorable
                && self.behind_ms.is_none()
                && self.surveyed == Some((head.timeline, head.tip))
                && self.now_ms <= self.changed_ms + self.heartbeat_ms() + self.intervals_ms(1)
        });
        let pause_ms = match is_quiet {
            true => self.heartbeat_ms().max(self.intervals_ms(SURVEY_INTERVALS)),
            false => self.intervals_ms(SURVEY_INTERVALS),
        };
        let due_ms = self.survey_started.0 + pause_ms;
        self.now_ms >= self.survey_due_ms.map_or(due_ms, |it| it.min(due_ms))
    }

    fn survey(&mut self) {
        self.survey_due_ms = None;
        self.survey_started = (self.now_ms, self.applied());
        self.run(Job::Survey {
            since: self.surveyed,
            is_full: !self.head.is_some_and(|head| head.is_restorable),
        });
    }

    fn upload(&mut self) {
        let Some((head, claim)) = self.head.and_then(|head| Some((head, head.claim?))) else {
            return;
        };
        if self.now_ms < self.upload_due_ms && !self.is_stopping {
            return;
        }
        let (timeline, tip) = (head.timeline, head.tip);
        let is_heartbeat = (self.needs_heartbeat
            || self.now_ms >= self.changed_ms + self.heartbeat_ms())
            && self.sample.leader.is_some()
            && !self.is_stopping;
        self.upload_goal = self.applied();
        if self.applied() > tip.point.index {
            let (from, mut marks) = (tip, Vec::from_iter(self.marks.iter().copied()));
            if Some(tip.point.time_ms) < self.started_ms
                && let Some(first) = marks.iter_mut().find(|it| it.index > tip.point.index)
            {
                first.since_ms = tip.point.time_ms;
            }
            self.run(Job::Upload { claim, from, marks });
        } else if is_heartbeat || self.needs_idle {
            let is_heartbeat = !self.needs_idle;
            self.run(Job::Idle {
                timeline,
                tip,
                is_heartbeat,
            });
        } else {
            return;
        }
        self.upload_due_ms = self.now_ms + self.intervals_ms(1);
    }

    fn take_upload(&mut self, uploaded: Result<Uploaded>) {
        match self.failures.note(Activity::Upload, uploaded, self.now_ms) {
            Some(Uploaded::Object(object)) => {
                self.needs_idle = object.shape == Shape::Segment;
                self.needs_heartbeat = false;
                self.status.uploaded_bytes += object.bytes;
                if object.last() < self.upload_goal {
                    self.upload_due_ms = self.now_ms;
                }
                if let Some(mut head) = self.head {
                    head.tip = object.tip;
                    if head.is_restorable {
                        head.newest_ms = head.newest_ms.max(Some(object.tip.point.time_ms));
                    }
                    self.set_head(head, self.applied());
                    self.accept_head();
                }
            }
            Some(Uploaded::Gone) => {
                self.follow();
                self.survey_in(0);
            }
            None if self.is_stopping => self.role = Role::Following,
            Some(Uploaded::Unconfirmed) | None => {}
        }
    }

    /// Adopts a head that was current when the member had applied through `applied`.
    fn set_head(&mut self, head: Head, applied: u64) {
        let end = |head: &Head| (head.timeline, head.tip);
        if self.head.as_ref().map(end) != Some(end(&head)) {
            (self.changed_ms, self.behind_ms) = (self.now_ms, None);
        }
        self.head = Some(head);
        // A timeline that is claimed later starts at about `applied`, or beyond.
        let recent = applied.saturating_sub(ANCHOR_ENTRIES);
        let needed = match (head.claim, head.tip.anchor.index) {
            (None, _) => recent,
            (_, 0) => head.tip.point.index,
            (_, anchor) => anchor - 1,
        };
        self.hold = Some(needed.min(recent).max(self.sample.log_begins_after));
    }

    /// The head is known to be of this member's log.
    fn accept_head(&mut self) {
        let Some(head) = self.head else { return };
        self.own_timeline = Some(head.timeline);
        self.status.newest_ms = head.newest_ms;
        self.failures.clear(Activity::Ownership);
        let archived = self
            .marks
            .partition_point(|mark| mark.index <= head.tip.point.index);
        self.marks
            .drain(..archived.min(self.marks.len().saturating_sub(1)));
    }
}

/// Keeps the last mark of each period. All periods have the shortest length that frees half of the room.
fn thin(marks: &mut VecDeque<Mark>) {
    for shift in 0..u64::BITS {
        if marks.len() <= MARKS_MAX / 2 {
            return;
        }
        for mut mark in std::mem::take(marks) {
            if let Some(&last) = marks.back()
                && last.time_ms >> shift == mark.time_ms >> shift
            {
                mark.since_ms = match last.since_ms {
                    0 => last.time_ms,
                    since_ms => since_ms,
                };
                marks.pop_back();
            }
            marks.push_back(mark);
        }
    }
}
