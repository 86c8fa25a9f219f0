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
mod state;
mod surveys;
#[cfg(test)]
mod tests;
mod uploads;

pub(crate) use clock::Belief;
pub use clock::Reading;
pub use health::Health;
pub use rusd_backup_archive::silence_ms;
pub use sampling::Surroundings;

use crate::job::{Head, Job, News, Outcome, Overview, Task};
use crate::lineage::Lineage;
use clock::Clock;
use failures::{Activity, Failures};
use lag::Lag;
use maintenance::Maintenance;
use marks::Marks;
use proofs::Proofs;
use reach::Reach;
use request::Request;
use rusd_backup_archive::plan::Policy;
use rusd_backup_archive::segment::Mark;
use rusd_backup_archive::{Claim, Kind, Tip};
use state::State;
use surveys::Surveys;

/// An active member surveys the archive once in this many upload intervals.
const SURVEY_INTERVALS: u64 = 5;
/// An idle cluster records that it is alive once in this many upload intervals, and at least once a minute.
const HEARTBEAT_INTERVALS: u64 = 60;
const HEARTBEAT_MS_MAX: u64 = 60_000;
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
    Run(Box<Job>),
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
    surveys: Surveys,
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
    /// The time of the newest restorable point, and when that changed.
    newest: (Option<u64>, u64),
    request: Option<Request>,
    proofs: Proofs,
    reach: Reach,
    /// As of the last survey and the uploads after it.
    head: Option<Head>,
    /// The last timeline that was known to be of this member's log, and its last entry then.
    accepted: Option<(Claim, u64)>,
    /// When the tip was last seen to change.
    changed_ms: u64,
    /// Since when, after that, the member has been at another index than the tip.
    behind_ms: Option<u64>,
    /// It outlasts the state, so that a change of state does not raise the rate of uploads.
    upload_due_ms: u64,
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
    /// The tasks since the last call of `effects`.
    tasks: Vec<Task>,
}

impl Core {
    /// A core that retains the whole log until its first survey.
    pub fn new(config: Config, options: Options, log_begins_after: u64) -> Self {
        Self {
            config,
            options,
            state: State::Unsurveyed,
            surveys: Surveys::new(),
            now_ms: 0,
            sample: Sample::default(),
            started_ms: None,
            clock: Clock::new(heartbeat_ms(config.policy.interval_ms)),
            marks: Marks::new(),
            lag: Lag::default(),
            appended: (0, 0),
            news: News::default(),
            overview: Overview::default(),
            newest: (None, 0),
            request: None,
            proofs: Proofs::default(),
            reach: Reach::default(),
            head: None,
            accepted: None,
            changed_ms: 0,
            behind_ms: None,
            upload_due_ms: 0,
            is_busy: false,
            is_stopping: false,
            hold: Some(log_begins_after),
            hold_given: None,
            maintenance: Maintenance::default(),
            failures: Failures::default(),
            status: Status::default(),
            tasks: Vec::new(),
        }
    }

    fn job(&self, task: Task) -> Job {
        Job {
            task,
            belief: self.clock.belief,
            claim: self.head.and_then(|head| head.claim),
            is_own: self.own_head().is_some(),
            accepted: self.accepted,
            config: self.config,
            options: self.options,
            lines: self.overview.lines.clone(),
            ends: self.overview.ends.clone(),
            is_maintained: self.state.uploads() && self.surveys.is_routine,
            sweep: self.maintenance.sweep.clone(),
            surveyed_ms: self.surveys.succeeded_ms,
            takes_over: self.takes_over(),
            asks_commit: self.marks.needs_end() && self.sample.leader.is_some(),
            announces: self.announcement(),
            notes_after: self.notes_after(),
            news: self.news,
            pieces: self.maintenance.pieces.clone(),
            has_backup: self.status.newest_ms.is_some(),
        }
    }

    /// Takes the outcome of a job.
    pub fn done(&mut self, outcome: Outcome) {
        self.is_busy &= matches!(outcome, Outcome::Listed { .. } | Outcome::Maintained(_));
        match outcome {
            Outcome::Surveyed {
                survey,
                commit,
                pages,
            } => {
                if let Some(reading) = survey.as_ref().ok().and_then(|it| it.store_clock) {
                    self.clock.store = Some(reading);
                    self.vote();
                }
                if let Some((asked_ms, index)) = commit {
                    self.marks.learn_end(asked_ms, index);
                }
                let is_full = survey.as_ref().is_ok_and(|it| it.overview.is_some());
                self.surveys.finish(pages, is_full, self.now_ms);
                self.take_survey(survey.map(|it| *it));
            }
            Outcome::Claimed(claim) => self.take_claim(claim),
            Outcome::Uploaded(uploaded) => self.take_upload(uploaded),
            Outcome::Listed {
                listing,
                sweep,
                pages,
            } => {
                (self.maintenance.sweep, self.maintenance.pages) = (sweep, pages);
                match listing {
                    Ok(listing) => self.take_listing(*listing),
                    Err(error) => self.end_maintenance(Err(error)),
                }
            }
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
        self.is_stopping && !(self.is_busy && self.state.uploads())
    }

    /// The effects since the last call.
    pub fn effects(&mut self) -> Vec<Effect> {
        let hold = self.hold.unwrap_or(self.recent());
        let hold = (self.hold_given.replace(hold) != Some(hold)).then_some(Effect::Hold(hold));
        let tasks = std::mem::take(&mut self.tasks).into_iter();
        let jobs = tasks.map(|task| Effect::Run(Box::new(self.job(task))));
        jobs.chain(hold).collect()
    }

    /// The values of the metrics.
    pub fn status(&self) -> Status {
        Status {
            is_uploading: self.state.uploads(),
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

    fn run(&mut self, task: Task) {
        self.is_busy |= !task.is_slow();
        self.tasks.push(task);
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
            } else if self.state.uploads() && self.announcement().is_none() {
                self.upload();
            }
        }
        self.maintain();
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

// Others take a timeline for abandoned after this silence. It must cover two heartbeats and a takeover by a follower.
const _: () = assert!(silence_ms(1) >= 2 * HEARTBEAT_INTERVALS + SURVEY_INTERVALS);
const _: () =
    assert!(silence_ms(u64::MAX) >= 2 * HEARTBEAT_MS_MAX + PACE_MS_MAX * SURVEY_INTERVALS);
