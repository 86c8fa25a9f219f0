//! The core: decides when this member uploads, and on which timeline.
//!
//! # Who uploads
//!
//! Members coordinate through the archive alone, so the others may be etcd. Every member surveys its timeline
//! and compares its tip with the local log. The leader continues it at once. Another member continues it when the tip
//! has stalled, each after a different delay, and stops when it sees that another member uploads.
//!
//! Safety does not depend on there being one uploader. Objects are never modified, and all members upload the same
//! committed entries, so overlapping segments are harmless.
//!
//! # Timelines
//!
//! A member continues a timeline only if it can show that it has its newest write, by its log or by its provenance. If
//! its log cannot continue the timeline, it claims the next number. So does a member that shares only a past with the
//! timeline, and the archive then has two lines. Any other member needs an operator's command.

mod clock;
mod encryption;
mod failures;
mod health;
mod lag;
mod maintenance;
mod marks;
mod ownership;
mod proofs;
mod reach;
mod request;
mod sampling;

pub(crate) use clock::Belief;
pub use health::Health;
pub use sampling::Surroundings;

use crate::brief::{Brief, Facts, News, Overview};
use crate::job::{Head, Job, Outcome, Uploaded};
use crate::lineage::Lineage;
use clock::Clock;
use failures::{Activity, Failures};
use lag::Lag;
use maintenance::Maintenance;
use marks::Marks;
use ownership::State;
use proofs::Proofs;
use reach::Reach;
use request::Request;
use rusd_archive::plan::Policy;
use rusd_archive::segment::Mark;
use rusd_archive::{Claim, Kind, Result, Shape, Tip};

/// An active member surveys the archive once in this many upload intervals.
const SURVEY_INTERVALS: u64 = 5;
/// An idle cluster records that it is alive once in this many upload intervals, and at least once a minute.
const HEARTBEAT_INTERVALS: u64 = 60;
const HEARTBEAT_MS_MAX: u64 = 60_000;
/// A survey lists the whole archive after this many upload intervals for each page of the listing.
const FULL_SURVEY_INTERVALS: u64 = 15;
const PAGE_OBJECTS: u64 = 1_000;
/// Waits that need not last an upload interval are counted in *paces*: an interval, but at most this.
const PACE_MS_MAX: u64 = 1_000;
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

/// The settings that [`Config`] lacks.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The fingerprint of the recipients. 0: none.
    pub recipients: u32,
    /// Whether the member has a private key for them.
    pub has_identity: bool,
    /// The time between proofs. None: never.
    pub verify_interval_ms: Option<u64>,
    /// What the member has stored. None if it has stored nothing.
    pub lineage: Option<Lineage>,
    /// Identifies the URL of the archive.
    pub archive: u32,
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
    /// The member's timeline, or the newest one if it has none.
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

/// See the module.
pub struct Core {
    config: Config,
    options: Options,
    state: State,
    /// When the state began, or a survey or a claim last failed. The others may have been unable to act until then.
    waiting_ms: u64,
    now_ms: u64,
    sample: Sample,
    /// The monotonic clock's time at the first sample.
    started_ms: Option<u64>,
    clock: Clock,
    marks: Marks,
    lag: Lag,
    /// The last entry of the member's log, and the time when it appeared.
    appended: (u64, u64),
    news: News,
    overview: Overview,
    /// When to list the whole archive again.
    full_due_ms: u64,
    /// When the last survey that succeeded had started.
    surveyed_ms: Option<u64>,
    /// When another member was last seen to upload, or this one began to.
    rival_ms: u64,
    /// The time of the newest restorable point, and when that changed.
    newest: (Option<u64>, u64),
    /// When a sign of life may follow, if the interval is longer than a heartbeat.
    alive_due_ms: u64,
    request: Option<Request>,
    proofs: Proofs,
    reach: Reach,
    /// As of the last survey and the uploads after it.
    head: Option<Head>,
    /// The timeline and the tip that the last survey found.
    surveyed: Option<(u32, Tip)>,
    /// The last timeline that was known to be of this member's log, and its last entry then.
    accepted: Option<(Claim, u64)>,
    /// When the last survey started.
    survey_started_ms: u64,
    /// When to survey earlier than usual.
    survey_due_ms: Option<u64>,
    /// When the tip was last seen to change.
    changed_ms: u64,
    /// Since when, after that, the member has been at another index than the tip.
    behind_ms: Option<u64>,
    upload_due_ms: u64,
    /// The index that the running upload should reach.
    upload_goal: u64,
    /// An idle object follows the last segment, so that a reader notices if that segment is lost.
    needs_idle: bool,
    /// Another uploader, or another cluster, has to learn that this member uploads.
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
        Self::with_options(config, Options::default(), log_begins_after)
    }

    /// As [`new`](Self::new), with all settings.
    pub fn with_options(config: Config, options: Options, log_begins_after: u64) -> Self {
        Self {
            config,
            options,
            state: State::Unsurveyed,
            waiting_ms: 0,
            now_ms: 0,
            sample: Sample::default(),
            started_ms: None,
            clock: Clock::new(heartbeat_ms(config.policy.interval_ms)),
            marks: Marks::new(),
            lag: Lag::default(),
            appended: (0, 0),
            news: News::default(),
            overview: Overview::default(),
            full_due_ms: 0,
            surveyed_ms: None,
            rival_ms: 0,
            newest: (None, 0),
            alive_due_ms: 0,
            request: None,
            proofs: Proofs::default(),
            reach: Reach::default(),
            head: None,
            surveyed: None,
            accepted: None,
            survey_started_ms: 0,
            survey_due_ms: Some(0),
            changed_ms: 0,
            behind_ms: None,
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

    /// What goes with the jobs of the last [`effects`](Self::effects).
    pub fn brief(&self) -> Brief {
        Brief {
            belief: Some(self.clock.belief),
            claim: self.head.and_then(|head| head.claim),
            is_own: self.own_head().is_some(),
            accepted: self.accepted,
            config: Some(self.config),
            options: self.options,
            lines: self.overview.lines.clone(),
            surveyed_ms: self.surveyed_ms,
            takes_over: self.takes_over(),
            asks_commit: self.marks.needs_end() && self.sample.leader.is_some(),
            announces: self.announcement(),
            notes_after: self.notes_after(),
            news: self.news,
            pieces: self.maintenance.pieces.clone(),
            has_backup: self.status.newest_ms.is_some(),
        }
    }

    /// Takes the outcome of a job that was performed without a brief.
    pub fn done(&mut self, outcome: Outcome) {
        let facts = Facts {
            commit: Some((self.now_ms, self.applied())),
            ..Facts::default()
        };
        self.report(outcome, facts);
    }

    /// Takes the outcome of a job.
    pub fn report(&mut self, outcome: Outcome, facts: Facts) {
        let is_slow = matches!(outcome, Outcome::Listed(_) | Outcome::Maintained(_));
        self.is_busy &= is_slow;
        if let Some(reading) = facts.store_clock {
            self.clock.store = Some(reading);
            self.vote();
        }
        if let Some((asked_ms, index)) = facts.commit {
            self.marks.learn_end(asked_ms, index);
        }
        if let Some(position) = facts.noted {
            self.take_noted(position);
        }
        match outcome {
            Outcome::Surveyed(head) => self.take_survey(head, facts),
            Outcome::Compared(verdict) => self.take_verdict(verdict),
            Outcome::Claimed(claim) => self.take_claim(claim),
            Outcome::Uploaded(uploaded) => self.take_upload(uploaded),
            Outcome::Listed(catalog) => self.take_catalog(catalog, facts),
            Outcome::Maintained(maintained) => self.take_maintained(maintained, &facts),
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
        self.is_stopping && !(self.is_busy && self.state == State::Uploading)
    }

    /// The effects since the last call.
    pub fn effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// The values of the metrics.
    pub fn status(&self) -> Status {
        Status {
            is_uploading: self.state == State::Uploading,
            timeline: self.head.map_or(0, |head| head.timeline),
            failure: self.failures.current(),
            ..self.status
        }
    }

    fn applied(&self) -> u64 {
        self.marks.applied()
    }

    /// The entries after this index may become the anchor of a new timeline.
    fn recent(&self) -> u64 {
        self.applied().saturating_sub(ANCHOR_ENTRIES)
    }

    fn intervals_ms(&self, count: u64) -> u64 {
        self.config.policy.interval_ms.saturating_mul(count)
    }

    fn paces_ms(&self, count: u64) -> u64 {
        self.intervals_ms(count).min(PACE_MS_MAX * count)
    }

    fn heartbeat_ms(&self) -> u64 {
        heartbeat_ms(self.config.policy.interval_ms)
    }

    fn survey_in(&mut self, paces: u64) {
        let due_ms = self.now_ms + self.paces_ms(paces);
        self.survey_due_ms = Some(self.survey_due_ms.map_or(due_ms, |it| it.min(due_ms)));
    }

    /// Lists the whole archive at once.
    fn survey_all(&mut self) {
        self.full_due_ms = 0;
        self.survey_in(0);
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
        if self.newest.0 != self.status.newest_ms {
            self.newest = (self.status.newest_ms, self.now_ms);
        }
        self.plan_proof();
        if !self.is_busy {
            if self.is_survey_due() && !self.is_stopping {
                self.survey();
            } else if self.state == State::Uploading && self.announcement().is_none() {
                self.upload();
            }
        }
        self.maintain();
        let hold = self.hold.unwrap_or(self.recent());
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
        let period_ms = self.intervals_ms(SURVEY_INTERVALS);
        let pause_ms = match self.state {
            _ if self.request().is_some() && self.failures.has(Activity::Survey) => {
                self.paces_ms(2)
            }
            State::Unsurveyed | State::Comparing | State::WaitingToClaim => {
                self.paces_ms(SURVEY_INTERVALS)
            }
            State::Foreign => period_ms.min(self.heartbeat_ms()),
            State::Uploading if self.marks.needs_end() => self.paces_ms(2),
            State::Following | State::Uploading if is_quiet => period_ms.max(self.heartbeat_ms()),
            State::Following | State::Uploading => period_ms,
        };
        let due_ms = self.survey_started_ms + pause_ms;
        self.now_ms >= self.survey_due_ms.map_or(due_ms, |it| it.min(due_ms))
    }

    fn survey(&mut self) {
        self.survey_due_ms.take_if(|due_ms| *due_ms <= self.now_ms);
        self.survey_started_ms = self.now_ms;
        let is_full = self.now_ms >= self.full_due_ms
            || !self.own_head().is_some_and(|head| head.is_restorable);
        if is_full {
            let pages = 1 + self.overview.objects / PAGE_OBJECTS;
            self.full_due_ms = self.now_ms + self.intervals_ms(FULL_SURVEY_INTERVALS * pages);
        }
        self.run(Job::Survey {
            since: self.surveyed,
            is_full,
        });
    }

    fn upload(&mut self) {
        let Some((head, claim)) = self.head.and_then(|head| Some((head, head.claim?))) else {
            return;
        };
        let (timeline, tip) = (head.timeline, head.tip);
        if self.now_ms < self.upload_due_ms && !self.is_stopping {
            return self.show_life(timeline, tip);
        }
        let is_heartbeat = (self.needs_heartbeat
            || self.now_ms >= self.changed_ms + self.heartbeat_ms())
            && self.sample.leader.is_some()
            && !self.is_stopping;
        self.upload_goal = self.applied();
        if self.applied() > tip.point.index {
            let (from, marks) = (tip, self.marks.pending(self.time_ms(), PACE_MS_MAX));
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

    /// Between two uploads that are far apart, tells an unattended restore that this cluster still runs.
    fn show_life(&mut self, timeline: u32, mut tip: Tip) {
        let due_ms = self.alive_due_ms.max(self.changed_ms + self.heartbeat_ms());
        let is_needed = self.intervals_ms(1) > self.heartbeat_ms() && self.sample.leader.is_some();
        if is_needed && self.now_ms >= due_ms {
            self.alive_due_ms = self.now_ms + self.paces_ms(SURVEY_INTERVALS);
            let is_heartbeat = self.applied() == tip.point.index;
            tip.point.time_ms += 1;
            self.run(Job::Idle {
                timeline,
                tip,
                is_heartbeat,
            });
        }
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
                    if head.is_restorable && !self.failures.has(Activity::Keeping) {
                        head.newest_ms = head.newest_ms.max(Some(object.tip.point.time_ms));
                    }
                    self.set_head(head);
                    self.accept_head();
                }
            }
            Some(Uploaded::Gone) => {
                self.enter(State::Comparing);
                self.upload_due_ms = self.now_ms + self.paces_ms(1);
                self.survey_in(0);
            }
            _ if self.is_stopping => self.follow(),
            Some(Uploaded::Unconfirmed) | None => {}
        }
    }

    fn set_head(&mut self, head: Head) {
        let end = |head: &Head| (head.timeline, head.tip);
        if self.head.as_ref().map(end) != Some(end(&head)) {
            (self.changed_ms, self.behind_ms) = (self.now_ms, None);
        }
        self.head = Some(head);
    }

    /// Has the log retain what it takes to compare and to continue a tip.
    fn hold_for(&mut self, tip: Tip) {
        let needed = tip.anchor.index.checked_sub(1).unwrap_or(tip.point.index);
        self.hold = Some(needed.min(self.recent()).max(self.sample.log_begins_after));
    }

    /// The head is known to be of this member's log.
    fn accept_head(&mut self) {
        let Some(head) = self.head else { return };
        self.accepted = head.claim.map(|it| (it, head.tip.point.index));
        self.status.newest_ms = head.newest_ms;
        self.failures.clear(Activity::Ownership);
        self.marks.forget_through(head.tip.point.index);
        self.hold_for(head.tip);
    }
}

fn heartbeat_ms(interval_ms: u64) -> u64 {
    interval_ms
        .saturating_mul(HEARTBEAT_INTERVALS)
        .min(HEARTBEAT_MS_MAX)
}

/// A running cluster with this upload interval changes its archive within this time, even if it is idle.
pub fn silence_ms(interval_ms: u64) -> u64 {
    2 * heartbeat_ms(interval_ms) + interval_ms.min(PACE_MS_MAX) * SURVEY_INTERVALS
}
