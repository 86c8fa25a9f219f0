//! Taking over a timeline, giving it up, and starting a new one.

use super::{Activity, Core, Role, SURVEY_INTERVALS};
use crate::brief::{Facts, News, Overview};
use crate::job::{Head, Job, Verdict};
use crate::lineage::{Lineage, history};
use rusd_archive::{ArchiveError, Claim, Kind, Point, Result, Tip};
use tracing::{info, warn};

/// The part of a claim's ID that identifies the process. The rest identifies the history.
const PROCESS_BITS: u64 = u32::MAX as u64;

const TAKE_OVER: &str =
    "To replace that backup by this cluster's data, run `rusdctl backup now --take-over`";

impl Core {
    pub(super) fn leads(&self) -> bool {
        self.sample.leader == Some(self.config.member)
    }

    /// Whether the last survey found the tip overdue by this member's delay and `more_ms`.
    fn has_stalled(&self, more_ms: u64) -> bool {
        let period_ms = self.intervals_ms(SURVEY_INTERVALS);
        let heartbeat_due_ms = self.changed_ms + self.heartbeat_ms() + period_ms;
        let since_ms = self
            .behind_ms
            .map_or(heartbeat_due_ms, |it| it.min(heartbeat_due_ms));
        let since_ms = since_ms.max(if more_ms > 0 { self.outage_ms } else { 0 });
        let delay = if self.leads() {
            0
        } else {
            2 + self.sample.rank
        };
        let (surveyed_ms, _) = self.survey_started;
        surveyed_ms.saturating_sub(since_ms) >= period_ms.saturating_mul(delay) + more_ms
    }

    /// Whether the head may be that of another running cluster. If that is idle, it uploads only heartbeats.
    fn may_have_owner(&self, head: &Head) -> bool {
        let (surveyed_ms, _) = self.survey_started;
        let watched_ms = surveyed_ms.saturating_sub(self.changed_ms.max(self.outage_ms));
        let last_ms = head.tip.point.time_ms.max(self.news.stored_ms);
        let age_ms = match self.clock.belief.is_certain {
            true => self
                .clock
                .belief
                .time_ms(surveyed_ms)
                .saturating_sub(last_ms),
            false => 0,
        };
        let silence_ms = super::silence_ms(self.config.policy.interval_ms);
        let is_own = self.own_timeline == Some(head.timeline);
        head.claim.is_some() && !is_own && watched_ms.max(age_ms) < silence_ms
    }

    fn wants_to_upload(&self) -> bool {
        self.role == Role::Uploading || self.has_stalled(0) || self.request().is_some()
    }

    fn takes_over(&self) -> bool {
        self.request().is_some_and(|it| it.takes_over)
    }

    /// Whether a wrong clock has dated the tip so far ahead that later times would stay unknown for long.
    fn is_dated_ahead(&self, head: &Head) -> bool {
        // A machine may boot with a clock that is behind, until NTP sets it.
        let is_booting = self.now_ms < self.started_ms.unwrap_or(0) + self.heartbeat_ms();
        let has_settled = !is_booting && !self.clock.has_stepped_recently(self.now_ms);
        let is_sure = self.clock.belief.is_certain && has_settled;
        is_sure && head.tip.point.time_ms > self.time_ms() + self.heartbeat_ms().max(10_000)
    }

    pub(super) fn follow(&mut self) {
        if self.role == Role::Uploading {
            info!("this member has stopped uploading the backup");
            self.role = Role::Following;
        }
    }

    pub(super) fn take_survey(&mut self, head: Result<Head>, facts: &Facts) {
        if head.as_ref().is_err_and(|it| it.kind == Kind::Damaged) {
            self.distrust_head();
        }
        let Some(head) = self.failures.note(Activity::Survey, head, self.now_ms) else {
            self.outage_ms = self.now_ms;
            if self.request().is_some() {
                self.survey_in(2);
            }
            return;
        };
        if self.is_replaced(&head) {
            return self.forget_archive();
        }
        if self.head.is_none() && head.timeline > 0 {
            self.clock.resume(self.now_ms, head.tip.point.time_ms);
        }
        self.surveyed_ms = Some(self.survey_started.0);
        self.news = facts.news.unwrap_or_default();
        match (facts.overview, facts.news) {
            (Some(overview), _) => self.overview = overview,
            (None, None) => self.overview.has_data = head.timeline > 0,
            (None, Some(_)) => {}
        }
        self.check_encryption();
        self.needs_heartbeat = head.has_rival && self.leads();
        if head.has_rival {
            self.rival_ms = self.now_ms;
        }
        if head.has_rival && !self.leads() && self.request().is_none() {
            self.follow();
            self.failures.clear(Activity::Upload);
            self.failures.clear(Activity::Maintenance);
        }
        let is_known = self
            .head
            .is_some_and(|it| (it.claim, it.tip) == (head.claim, head.tip));
        self.check_kept(&head);
        self.surveyed = Some((head.timeline, head.tip));
        self.set_head(head, self.survey_started.1);
        self.status.newest_ms = self.status.newest_ms.min(head.newest_ms);
        if facts.overview.is_some() {
            self.confirm_request();
        }
        self.maintain_soon_if_needed();
        if let Some(claim) = head.claim.filter(|_| facts.is_of_former_log)
            && self.lineage == Lineage::Unknown
        {
            self.set_lineage(Lineage::Forced(history(&claim)));
        }
        self.judge(&head, is_known);
        if self.marks.needs_end() && self.role == Role::Uploading {
            self.survey_in(2);
        }
    }

    /// The claim is damaged, so the owner of the timeline is unknown until the operator removes the claim.
    fn distrust_head(&mut self) {
        self.status.newest_ms = None;
        if let Some(head) = &mut self.head {
            (head.is_restorable, head.newest_ms) = (false, None);
        }
    }

    /// Whether the URL now leads to another archive, as after a volume was mounted there.
    fn is_replaced(&self, head: &Head) -> bool {
        self.head.is_some_and(|known| {
            let is_other = known.claim.zip(head.claim).is_some_and(|it| it.0 != it.1);
            head.timeline < known.timeline || head.timeline == known.timeline && is_other
        })
    }

    fn forget_archive(&mut self) {
        warn!("the archive has been replaced, or has lost its newest timeline");
        self.follow();
        (self.head, self.surveyed, self.status.newest_ms) = (None, None, None);
        (self.own_timeline, self.other_timeline) = (None, None);
        (self.news, self.overview, self.reach) = Default::default();
        self.survey_all();
    }

    /// Notes a failure if the surveyed head ends before an object that the store has acknowledged or listed.
    fn check_kept(&mut self, head: &Head) {
        let known = (self.head)
            .filter(|it| it.timeline == head.timeline && self.own_timeline == Some(head.timeline));
        let kept = match known {
            Some(known) if head.tip < known.tip => {
                let text = format!(
                    "the store has lost objects that it had acknowledged: timeline {} had reached {}, and ends at {}. \
                     Check the store, and any proxy or lifecycle rule",
                    head.timeline, known.tip.point, head.tip.point
                );
                Err(ArchiveError::new(Kind::Damaged, text))
            }
            Some(_) if self.surveyed == Some((head.timeline, head.tip)) => return,
            _ => Ok(()),
        };
        self.failures.note(Activity::Keeping, kept, self.now_ms);
    }

    /// Decides what the surveyed head is to this member, or has it compared with the log.
    fn judge(&mut self, head: &Head, is_known: bool) {
        let is_claimed_here = |claim: Claim| {
            (claim.id ^ self.config.claim_id) & PROCESS_BITS == 0
                && claim.member == self.config.member
        };
        match head.claim {
            _ if self.is_stopping && !is_known => self.follow(),
            None => self.succeed(false, 0),
            Some(claim) if claim.cluster != self.config.cluster => self.meet_other_cluster(claim),
            Some(_) if is_known && self.role == Role::Uploading => self.continue_timeline(),
            // An anchor would prove no more.
            Some(claim) if is_claimed_here(claim) && head.tip == claim.start => {
                self.accept_head();
                self.take_verdict(match self.sample.log_begins_after > head.tip.point.index {
                    true => Verdict::Gone,
                    false => Verdict::Same,
                });
            }
            Some(_) => self.run(Job::Compare {
                tip: head.tip,
                applied: self.applied(),
                asks_leader: self.wants_to_upload() && self.sample.leader.is_some(),
            }),
        }
    }

    fn meet_other_cluster(&mut self, claim: Claim) {
        let is_origin = self.config.restored_from == Some(claim.cluster);
        if is_origin && self.lineage == Lineage::Restored || self.takes_over() {
            return self.take_verdict(Verdict::Differs);
        }
        self.refuse(format!(
            "the archive belongs to cluster {:x}, and this is cluster {:x}: give this cluster a --backup-url of its \
             own. {TAKE_OVER}",
            claim.cluster, self.config.cluster
        ));
    }

    /// The archive has no backup of this cluster, and gets none.
    fn refuse(&mut self, text: String) {
        self.follow();
        (self.hold, self.own_timeline, self.status.newest_ms) = (None, None, None);
        // A survey that was under way when the operator asked does not decide.
        if !self.takes_over() {
            let error = Err::<(), _>(ArchiveError::new(Kind::Foreign, text));
            self.failures.note(Activity::Ownership, error, self.now_ms);
        }
    }

    pub(super) fn take_verdict(&mut self, verdict: Verdict) {
        let Some(claim) = self.head.and_then(|head| head.claim) else {
            return;
        };
        let wants_to_upload = self.wants_to_upload();
        let period_ms = self.paces_ms(SURVEY_INTERVALS);
        match verdict {
            Verdict::Same if wants_to_upload => self.continue_timeline(),
            Verdict::Same => self.accept_head(),
            Verdict::Behind => {
                self.follow();
                if wants_to_upload {
                    self.survey_in(1);
                }
            }
            Verdict::Gone => {
                // Every other member gets its turn first. It may still have the entries.
                let others = self.sample.members.saturating_sub(1);
                let wait_ms = match others == 0 || self.lineage == Lineage::Restored {
                    true => period_ms,
                    false => self.intervals_ms(SURVEY_INTERVALS * (4 + others)),
                };
                self.succeed(false, wait_ms);
            }
            Verdict::Differs => {
                self.succeed(true, period_ms);
                let has_moved = self.changed_ms >= self.survey_started.0;
                let is_known = self.other_timeline.replace(claim.timeline) == Some(claim.timeline);
                if is_known && has_moved && !self.failures.has(Activity::Ownership) {
                    self.refuse(format!(
                        "another running cluster uploads to timeline {} of the archive: stop it, or give this \
                         cluster a --backup-url of its own",
                        claim.timeline
                    ));
                }
            }
        }
    }

    /// The member cannot continue the head. It starts a timeline if it may, once the tip has stalled for `wait_ms`.
    fn succeed(&mut self, differs: bool, wait_ms: u64) {
        self.follow();
        let Some(head) = self.head else { return };
        if self.takes_over() {
            return self.claim(&head, None);
        }
        if self.overview.has_data && !self.lineage.may_succeed(head.claim.as_ref(), differs) {
            if differs {
                // The log that proves it may be truncated later.
                self.set_lineage(Lineage::Unknown);
            }
            // A member that has just joined cannot compare its log yet.
            if differs || self.has_stalled(wait_ms) || self.failures.has(Activity::Ownership) {
                return self.refuse(format!(
                    "this cluster has no backup: its data does not continue the archive, whose timeline {} ends at {}. \
                     If the cluster has lost its data, stop it and run `rusdutl backup restore`. {TAKE_OVER}",
                    head.timeline, head.tip.point
                ));
            }
        } else if self.has_stalled(wait_ms) && !self.may_have_owner(&head) {
            let is_gap = |claim: &Claim| self.lineage == Lineage::Own(history(claim));
            return self.claim(&head, head.claim.filter(is_gap));
        }
        if self.leads() {
            self.survey_in(SURVEY_INTERVALS);
        }
    }

    /// Claims the timeline after the head. It continues the history of `previous`, if that is given.
    fn claim(&mut self, head: &Head, previous: Option<Claim>) {
        let is_able = self.sample.leader.is_some() && !self.is_stopping && !self.lacks_recipients();
        let Some(mark) = self.marks.last().filter(|_| is_able) else {
            return;
        };
        let floor_ms = match self.is_dated_ahead(head) {
            true => 0,
            false => head.tip.point.time_ms + 1,
        };
        let point = Point {
            index: mark.index,
            time_ms: self.time_ms().max(floor_ms),
            revision: mark.revision,
        };
        let own = self.config.claim_id;
        self.run(Job::Claim(Claim {
            timeline: head.timeline + 1,
            id: previous.map_or(own, |it| it.id & !PROCESS_BITS | own & PROCESS_BITS),
            cluster: self.config.cluster,
            member: self.config.member,
            is_restored: false,
            start: Tip {
                point,
                ..Tip::default()
            },
        }));
    }

    pub(super) fn take_claim(&mut self, claim: Result<Option<Claim>>) {
        let claim = match self.failures.note(Activity::Upload, claim, self.now_ms) {
            Some(Some(claim)) => claim,
            Some(None) => return self.survey_in(1),
            None => {
                self.outage_ms = self.now_ms;
                return;
            }
        };
        let (timeline, start) = (claim.timeline, claim.start.point);
        let previous = self.head.filter(|head| head.timeline > 0);
        match previous.map(|head| head.tip.point) {
            None => info!(timeline, %start, "started a backup timeline"),
            Some(previous_end) if previous_end.time_ms > start.time_ms => warn!(
                timeline, %start, %previous_end,
                "started a new backup timeline: a wrong clock has dated the previous one ahead"
            ),
            Some(previous_end) => warn!(
                timeline, %start, %previous_end,
                "started a new backup timeline: the Raft log does not continue the previous one"
            ),
        }
        self.status.claims += 1;
        let head = Head {
            timeline,
            claim: Some(claim),
            tip: claim.start,
            newest_ms: self.status.newest_ms,
            ..Head::default()
        };
        self.news = News::default();
        self.overview = Overview {
            base_ms: 0,
            ..self.overview
        };
        self.set_head(head, start.index);
        self.maintenance.due_ms = self.now_ms;
        self.continue_timeline();
    }

    /// The head is of this member's log, and it is this member's turn to upload.
    fn continue_timeline(&mut self) {
        self.accept_head();
        let Some(head) = self.head.filter(|_| !self.lacks_recipients()) else {
            return;
        };
        if std::mem::replace(&mut self.role, Role::Uploading) != Role::Uploading {
            let (timeline, after_index) = (head.timeline, head.tip.point.index);
            info!(timeline, after_index, "this member now uploads the backup");
            (self.maintenance.due_ms, self.rival_ms) = (self.now_ms, self.now_ms);
        } else if self.is_dated_ahead(&head) && self.applied() >= head.tip.point.index {
            return self.claim(&head, head.claim);
        }
        if self.announcement().is_some() {
            // The next survey writes it. Two uploaders with different recipients take turns at a bounded rate.
            self.survey_in(u64::from(head.has_rival));
            self.maintenance.due_ms = self.now_ms;
        }
    }
}
