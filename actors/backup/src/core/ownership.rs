//! Taking over a timeline, giving it up, and starting a new one.

use super::{Activity, Core, Role, SURVEY_INTERVALS};
use crate::job::{Head, Job, Verdict};
use rusd_archive::{ArchiveError, Claim, Kind, Point, Result, Tip};
use tracing::{info, warn};

/// A clock that is behind the archive by more than this is reported.
const SKEW_MS_MAX: u64 = 10_000;

impl Core {
    fn leads(&self) -> bool {
        self.sample.leader == Some(self.config.member)
    }

    /// Whether the last survey found the tip overdue by this member's delay and `surveys` more survey periods.
    fn has_stalled(&self, surveys: u64) -> bool {
        let period_ms = self.intervals_ms(SURVEY_INTERVALS);
        let heartbeat_due_ms = self.changed_ms + self.heartbeat_ms() + period_ms;
        let since_ms = self
            .behind_ms
            .map_or(heartbeat_due_ms, |it| it.min(heartbeat_due_ms));
        let since_ms = since_ms.max(if surveys > 0 { self.outage_ms } else { 0 });
        let delay = if self.leads() {
            0
        } else {
            2 + self.sample.rank
        };
        let (surveyed_ms, _) = self.survey_started;
        surveyed_ms.saturating_sub(since_ms) >= period_ms.saturating_mul(delay + surveys)
    }

    /// Whether the head may be that of another running cluster. If that is idle, it uploads only heartbeats.
    fn may_have_owner(&self, head: &Head) -> bool {
        let (surveyed_ms, _) = self.survey_started;
        let watched_ms = surveyed_ms.saturating_sub(self.changed_ms.max(self.outage_ms));
        let wall_ms = self.sample.mark.time_ms;
        let age_ms = wall_ms.saturating_sub(head.tip.point.time_ms + (self.now_ms - surveyed_ms));
        let silence_ms = 2 * self.heartbeat_ms() + self.intervals_ms(SURVEY_INTERVALS);
        let is_own = self.own_timeline == Some(head.timeline);
        head.claim.is_some() && !is_own && watched_ms.max(age_ms) < silence_ms
    }

    fn wants_to_upload(&self) -> bool {
        self.role == Role::Uploading || self.has_stalled(0)
    }

    pub(super) fn follow(&mut self) {
        if self.role == Role::Uploading {
            info!("this member has stopped uploading the backup");
            self.role = Role::Following;
        }
    }

    pub(super) fn take_survey(&mut self, head: Result<Head>) {
        let Some(head) = self.failures.note(Activity::Survey, head, self.now_ms) else {
            self.outage_ms = self.now_ms;
            return;
        };
        self.needs_heartbeat = head.has_rival && self.leads();
        if head.has_rival && !self.leads() {
            self.follow();
            self.failures.clear(Activity::Upload);
            self.failures.clear(Activity::Maintenance);
        }
        let is_known = self
            .head
            .is_some_and(|it| (it.claim, it.tip) == (head.claim, head.tip));
        self.surveyed = Some((head.timeline, head.tip));
        self.set_head(head, self.survey_started.1);
        match head.claim {
            _ if self.is_stopping && !is_known => self.follow(),
            None => {
                self.follow();
                self.claim_after(0);
            }
            Some(claim) if claim.cluster != self.config.cluster => self.meet_other_cluster(claim),
            Some(_) if is_known && self.role == Role::Uploading => self.accept_head(),
            // An anchor would prove no more.
            Some(claim) if claim.id == self.config.claim_id && head.tip == claim.start => {
                self.take_verdict(Verdict::Same);
            }
            Some(_) => self.run(Job::Compare {
                tip: head.tip,
                applied: self.applied(),
                asks_leader: self.wants_to_upload() && self.sample.leader.is_some(),
            }),
        }
    }

    fn meet_other_cluster(&mut self, claim: Claim) {
        if self.config.restored_from == Some(claim.cluster) && self.own_timeline.is_none() {
            return self.take_verdict(Verdict::Differs);
        }
        self.follow();
        self.hold = None;
        self.refuse(format!(
            "the archive belongs to cluster {:x}, and this is cluster {:x}: give this cluster a --backup-url of its \
             own",
            claim.cluster, self.config.cluster
        ));
    }

    fn refuse(&mut self, text: String) {
        let error = Err::<(), _>(ArchiveError::new(Kind::Foreign, text));
        self.failures.note(Activity::Ownership, error, self.now_ms);
    }

    pub(super) fn take_verdict(&mut self, verdict: Verdict) {
        let Some(claim) = self.head.and_then(|head| head.claim) else {
            return;
        };
        let wants_to_upload = self.wants_to_upload();
        if verdict != Verdict::Same {
            self.follow();
        }
        let is_superseded = self.own_timeline.is_some_and(|own| own < claim.timeline);
        let is_of_twin = claim.member == self.config.member && claim.id != self.config.claim_id;
        match verdict {
            Verdict::Same if wants_to_upload => self.start_uploading(),
            Verdict::Same => self.accept_head(),
            Verdict::Behind if wants_to_upload => self.survey_in(1),
            Verdict::Behind => {}
            Verdict::Gone if !(is_superseded && is_of_twin) => {
                // Every other member gets its turn first. It may still have the entries.
                let others = self.sample.members.saturating_sub(1);
                self.claim_after(if others == 0 { 1 } else { 4 + others });
            }
            _ if is_superseded => {
                (self.role, self.hold) = (Role::Fenced, None);
                self.refuse(format!(
                    "a restored or second cluster has started timeline {} in the archive, so this member has stopped \
                     its backup: stop one of the two clusters, or restart this one with another --backup-url",
                    claim.timeline
                ));
            }
            _ => {
                let has_moved = self.changed_ms >= self.survey_started.0;
                if self.other_timeline.replace(claim.timeline) == Some(claim.timeline) && has_moved
                {
                    self.refuse(format!(
                        "another running cluster uploads to timeline {} of the archive: stop it, or give this \
                         cluster a --backup-url of its own",
                        claim.timeline
                    ));
                }
                self.claim_after(1);
            }
        }
    }

    /// Claims the next timeline if the tip has stalled for this many more survey periods.
    fn claim_after(&mut self, surveys: u64) {
        let (Some(head), Some(mark)) = (self.head, self.marks.back()) else {
            return;
        };
        let is_abandoned = self.has_stalled(surveys) && !self.may_have_owner(&head);
        if !is_abandoned || self.sample.leader.is_none() || self.is_stopping {
            return;
        }
        let point = Point {
            index: mark.index,
            time_ms: self.sample.mark.time_ms.max(head.tip.point.time_ms + 1),
            revision: mark.revision,
        };
        self.run(Job::Claim(Claim {
            timeline: head.timeline + 1,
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
            None => {
                self.outage_ms = self.now_ms;
                return;
            }
        };
        let (timeline, start) = (claim.timeline, claim.start.point);
        let previous = self.head.filter(|head| head.timeline > 0);
        match previous.map(|head| head.tip.point) {
            None => info!(timeline, %start, "started a backup timeline"),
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
        self.set_head(head, start.index);
        self.start_uploading();
    }

    fn start_uploading(&mut self) {
        self.accept_head();
        if std::mem::replace(&mut self.role, Role::Uploading) == Role::Uploading {
            return;
        }
        let Head { timeline, tip, .. } = self.head.unwrap_or_default();
        info!(
            timeline,
            after_index = tip.point.index,
            "this member now uploads the backup"
        );
        let behind_ms = tip.point.time_ms.saturating_sub(self.sample.mark.time_ms);
        if behind_ms > SKEW_MS_MAX {
            warn!(
                behind_ms,
                "the clock is behind the archive; changes are stamped with the archive's last time"
            );
        }
        self.maintenance.due_ms = self.now_ms;
    }
}
