//! Changes of state: continuing a timeline, giving it up, and starting a new one.

use super::state::{State, Uploader};
use super::{Activity, Core, SURVEY_INTERVALS};
use crate::job::{Head, News, Survey, Task};
use crate::relation::Relation;
use rusd_backup_archive::{ArchiveError, Claim, Kind, Point, Result, Tip};
use tracing::{info, warn};

impl Core {
    pub(super) fn leads(&self) -> bool {
        self.sample.leader == Some(self.config.member)
    }

    /// The head, if it is known to be of this cluster.
    pub(super) fn own_head(&self) -> Option<Head> {
        self.head
            .filter(|_| matches!(self.state, State::Following | State::Uploading(_)))
    }

    pub(super) fn follow(&mut self) {
        if self.state.uploads() {
            self.enter(State::Following);
        }
    }

    /// The survey periods for which this member lets the others go first.
    fn turn(&self) -> u64 {
        if self.leads() {
            0
        } else {
            2 + self.sample.rank
        }
    }

    /// The survey periods after which every other member has had its turn.
    fn all_turns(&self) -> u64 {
        u64::from(self.sample.members > 1) * (3 + self.sample.members)
    }

    /// Whether the last survey found the tip overdue by this member's turn and `more` survey periods.
    fn has_stalled(&self, more: u64) -> bool {
        let period_ms = self.intervals_ms(SURVEY_INTERVALS);
        let heartbeat_due_ms = self.changed_ms + self.heartbeat_ms() + period_ms;
        let since_ms = self
            .behind_ms
            .map_or(heartbeat_due_ms, |it| it.min(heartbeat_due_ms));
        let stalled_ms = self.surveys.started_ms.saturating_sub(since_ms);
        let waited_ms = self.waited_ms().filter(|_| more > 0);
        stalled_ms.min(waited_ms.unwrap_or(u64::MAX))
            >= period_ms.saturating_mul(self.turn() + more)
    }

    fn has_waited(&self, periods: u64) -> bool {
        self.waited_ms() >= Some(self.paces_ms(SURVEY_INTERVALS * periods))
    }

    pub(super) fn takes_over(&self) -> bool {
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

    pub(super) fn take_survey(&mut self, survey: Result<Survey>) {
        if survey.as_ref().is_err_and(|it| it.kind == Kind::Damaged) {
            self.distrust_head();
        }
        let Some(survey) = self.failures.note(Activity::Survey, survey, self.now_ms) else {
            return self.restart_wait();
        };
        let head = survey.head;
        if matches!(self.state, State::Unsurveyed) && head.timeline > 0 {
            self.clock.resume(self.now_ms, head.tip.point.time_ms);
        }
        let last_timeline = survey
            .overview
            .as_ref()
            .map_or(head.timeline, |it| it.last_timeline);
        self.check_kept(&head, last_timeline);
        if self.head.is_none_or(|it| it.claim != head.claim) {
            self.wait_in(State::Comparing);
            self.reach = Default::default();
        }
        (self.surveys.found, self.surveys.succeeded_ms) = (
            Some((head.timeline, head.tip)),
            Some(self.surveys.started_ms),
        );
        self.news = survey.news;
        let (is_whole, forks) = (survey.overview.is_some(), self.overview.forks);
        if let Some(overview) = survey.overview {
            self.overview = overview;
        }
        if self.overview.forks > forks {
            warn!(
                own_timeline = head.timeline,
                "the backup archive has forked: another timeline has writes that this cluster lacks, or another \
                 cluster uses the archive. A restore needs --timeline; `rusdutl backup list` shows the timelines"
            );
        }
        self.check_encryption();
        if head.has_rival && !self.leads() && self.request().is_none() {
            self.follow();
            self.failures.clear(Activity::Upload);
            self.failures.clear(Activity::Maintenance);
        }
        self.set_head(head);
        self.status.newest_ms = self.status.newest_ms.min(head.newest_ms);
        self.judge(&head, survey.relation);
        self.note_rival(head.has_rival);
        if is_whole {
            self.confirm_request();
        }
        self.maintain_soon_if_needed();
    }

    fn note_rival(&mut self, has_rival: bool) {
        let needs_heartbeat = has_rival && self.leads() || self.overview.is_replaced;
        if let State::Uploading(uploader) = &mut self.state {
            uploader.needs_heartbeat = needs_heartbeat;
            if has_rival {
                uploader.sole_since_ms = self.now_ms;
            }
        }
    }

    /// The claim is damaged, so the owner of the timeline is unknown until the operator removes the claim.
    fn distrust_head(&mut self) {
        self.status.newest_ms = None;
        if let Some(head) = &mut self.head {
            (head.is_restorable, head.newest_ms) = (false, None);
        }
    }

    /// Notes a failure if the surveyed head ends before an object that the store has acknowledged or listed.
    fn check_kept(&mut self, head: &Head, last_timeline: u32) {
        let is_lost = |it: &Head| {
            it.timeline > last_timeline || it.timeline == head.timeline && it.tip > head.tip
        };
        let kept = match self.own_head() {
            Some(known) if is_lost(&known) => {
                let text = format!(
                    "the store has lost objects that it had acknowledged: timeline {} had reached {}. Check the store, \
                     its mount, and any proxy or lifecycle rule",
                    known.timeline, known.tip.point
                );
                Err(ArchiveError::new(Kind::Damaged, text))
            }
            _ if self.surveys.found == Some((head.timeline, head.tip)) => return,
            _ => Ok(()),
        };
        self.failures.note(Activity::Keeping, kept, self.now_ms);
    }

    /// Chooses the state. Time decides only which member acts, and when a failure is reported.
    fn judge(&mut self, head: &Head, relation: Relation) {
        let is_asked = self.request().is_some();
        let is_turn = self.state.uploads() || is_asked || self.has_stalled(0);
        // The next tip can be compared only if the log keeps its entries.
        if self.hold.is_none() || self.own_head().is_some() {
            self.hold_for(head.tip);
        }
        match relation {
            Relation::Behind if self.own_head().is_some() => self.follow(),
            Relation::Behind => self.wait_in(State::Comparing),
            _ if self.takes_over() && (relation != Relation::Own || self.overview.forks > 0) => {
                self.wait_in(State::WaitingToClaim);
                self.claim(head);
            }
            Relation::Own if is_turn => self.continue_timeline(),
            Relation::Own => {
                self.enter(State::Following);
                self.accept_head();
            }
            Relation::Gap | Relation::Successor => {
                self.wait_in(State::WaitingToClaim);
                let is_due = match relation {
                    // Another member may still have the entries.
                    Relation::Gap => self.has_waited(1) && self.has_stalled(self.all_turns()),
                    _ => is_asked || self.has_waited(self.turn()),
                };
                if is_due {
                    self.claim(head);
                }
            }
            // The other members of a new cluster may not have started yet.
            Relation::Unconfirmed if self.sample.leader.is_none() => self.restart_wait(),
            Relation::Unproven | Relation::Foreign | Relation::Vanished | Relation::Unconfirmed => {
                self.refuse(head, relation)
            }
        }
        let asks_again =
            relation == Relation::Unconfirmed && self.leads() && !self.state.is_foreign();
        if relation == Relation::Behind && is_turn || asks_again {
            self.survey_in(1);
        }
    }

    /// Reports that the member may not write, once any member with better evidence would have started a timeline.
    fn refuse(&mut self, head: &Head, relation: Relation) {
        if !self.state.is_foreign() {
            self.wait_in(State::Comparing);
        }
        self.status.newest_ms = None;
        let is_due = match relation {
            Relation::Unproven => self.has_stalled(2 * self.all_turns()),
            Relation::Foreign => self.has_waited(self.all_turns()),
            Relation::Unconfirmed => self.has_waited(self.all_turns() + 1),
            _ => true,
        };
        if !is_due && !self.state.is_foreign() {
            return;
        }
        self.wait_in(State::Foreign);
        // The entries are of use if the archive comes back, or another member continues it.
        let goes_on = relation == Relation::Unproven && self.changed_ms >= self.surveys.started_ms;
        self.hold = self
            .hold
            .filter(|_| goes_on || matches!(relation, Relation::Vanished | Relation::Unconfirmed));
        let error = Err::<(), _>(refusal(
            head,
            relation,
            self.leads() || self.request().is_some(),
        ));
        self.failures.note(Activity::Ownership, error, self.now_ms);
    }

    /// Claims the next timeline.
    fn claim(&mut self, head: &Head) {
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
        self.run(Task::Claim(Claim {
            timeline: head.timeline.max(self.overview.last_timeline) + 1,
            id: self.config.claim_id,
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
            None => return self.restart_wait(),
        };
        let (timeline, start) = (claim.timeline, claim.start.point);
        let previous = self.head.filter(|head| head.timeline > 0);
        let is_shortened = self.maintenance.outdated.take().is_some();
        match previous.map(|head| head.tip.point) {
            Some(_) if is_shortened => info!(timeline, %start, "started a backup timeline"),
            None if self.overview.had_archive => {
                warn!(timeline, %start, "started a new backup archive: it cannot restore the times before its start");
            }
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
        self.request.iter_mut().for_each(|it| it.takes_over = false);
        (self.news, self.overview.base_ms) = (News::default(), 0);
        self.set_head(Head {
            timeline,
            claim: Some(claim),
            tip: claim.start,
            newest_ms: self.status.newest_ms,
            ..Head::default()
        });
        self.maintenance.due_ms = self.now_ms;
        self.survey_all();
        self.continue_timeline();
    }

    /// The head is of this member's log, and it is this member's turn to upload.
    fn continue_timeline(&mut self) {
        self.accept_head();
        let Some(head) = self.head.filter(|_| !self.lacks_recipients()) else {
            return self.enter(State::Following);
        };
        let is_outdated = head.claim.is_some() && head.claim == self.maintenance.outdated;
        if !self.state.uploads() {
            self.enter(State::Uploading(Uploader {
                sole_since_ms: self.now_ms,
                ..Uploader::default()
            }));
            let (timeline, after_index) = (head.timeline, head.tip.point.index);
            info!(timeline, after_index, "this member now uploads the backup");
            self.maintenance.due_ms = self.now_ms;
        } else if (is_outdated || self.is_dated_ahead(&head))
            && self.applied() >= head.tip.point.index
        {
            return self.claim(&head);
        }
        if self.announcement().is_some() {
            // The next survey writes it. Two uploaders with different recipients take turns at a bounded rate.
            self.survey_in(u64::from(head.has_rival));
            self.maintenance.due_ms = self.now_ms;
        }
    }
}

/// A follower may only lack the evidence that its leader has, so it gives no advice.
fn refusal(head: &Head, relation: Relation, advises: bool) -> ArchiveError {
    if relation == Relation::Unconfirmed {
        let text = "the archive is empty, and some members do not say whether they have had one at this URL. Check \
                    their peer ports. If the location is new, `rusdctl backup now --take-over` starts the archive";
        return ArchiveError::new(Kind::Unavailable, text);
    }
    if relation == Relation::Vanished {
        let state = if head.timeline == 0 { "empty" } else { "new" };
        let text = format!(
            "the archive is {state}, but this cluster has had a backup there: mount its file system, or correct \
             --backup-url. If it is lost for good, start a new one with `rusdctl backup now --take-over` on this member"
        );
        return ArchiveError::new(Kind::Missing, text);
    }
    let owner = head.claim.map(|it| format!(" of cluster {:x}", it.cluster));
    let newest = format!(
        "the archive's newest write ({}, timeline {}{})",
        head.tip.point,
        head.timeline,
        owner.unwrap_or_default()
    );
    let text = match advises {
        true => format!(
            "this cluster has no backup, because it may lack {newest}. If its data is right, give it a \
             --backup-url of its own, or run `rusdctl backup now --take-over`, which deletes nothing. If it has lost \
             its data, stop it and run `rusdutl backup restore`, which lacks the writes since"
        ),
        false => format!(
            "this member uploads nothing, because it may lack {newest}. Run `rusdctl doctor`"
        ),
    };
    ArchiveError::new(Kind::Foreign, text)
}
