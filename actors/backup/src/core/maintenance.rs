//! Base snapshots, merging and retention. Only the uploader does them.

use super::{Activity, Core, Role, SURVEY_INTERVALS};
use crate::job::{Job, Maintained};
use rusd_archive::plan::MERGE_INTERVALS;
use rusd_archive::{Catalog, Result};
use tracing::info;

/// The longest pause between two runs.
const PAUSE_MS_MAX: u64 = 600_000;

#[derive(Default)]
pub(super) struct Maintenance {
    pub due_ms: u64,
    is_running: bool,
    /// Runs in a row that have failed.
    failures: u32,
    /// A timeline, and the index through which its log has a damaged object.
    damaged: (u32, u64),
}

impl Core {
    pub(super) fn maintain(&mut self) {
        // A base snapshot reads the whole store, which is wasted while the archive is unreachable.
        let is_reachable = !self.failures.has(Activity::Survey);
        let may_start = self.role == Role::Uploading && is_reachable && !self.is_stopping;
        if may_start && !self.maintenance.is_running && self.now_ms >= self.maintenance.due_ms {
            self.maintenance.is_running = true;
            self.maintenance.due_ms =
                self.now_ms + self.intervals_ms(MERGE_INTERVALS).min(PAUSE_MS_MAX);
            self.run(Job::List);
        }
    }

    pub(super) fn take_catalog(&mut self, catalog: Result<Catalog>) {
        let catalog = match catalog {
            Ok(catalog) => catalog,
            Err(error) => return self.end_maintenance(Err(error)),
        };
        let newest = catalog.timelines.keys().next_back().copied();
        let claim = self.head.and_then(|head| head.claim);
        let may_write = self.role == Role::Uploading && !self.is_stopping;
        let Some(claim) = claim.filter(|claim| may_write && Some(claim.timeline) == newest) else {
            self.maintenance.is_running = false;
            return;
        };
        let (policy, now_ms) = (self.config.policy, self.sample.mark.time_ms);
        let timeline = catalog.timeline(claim.timeline);
        let base_index = timeline.bases.last().map_or(0, |base| base.point.index);
        let is_due = policy.is_base_due(timeline, now_ms)
            || self.maintenance.damaged > (claim.timeline, base_index);
        if let Some(head) = &mut self.head {
            head.is_restorable = timeline.is_restorable();
        }
        self.run(Job::Maintain {
            claim,
            base_from_ms: self
                .head
                .filter(|_| is_due)
                .map(|head| head.tip.point.time_ms),
            plan: policy.plan(&catalog, now_ms),
        });
        self.maintenance.damaged = (claim.timeline, 0);
    }

    pub(super) fn take_maintained(&mut self, maintained: Maintained) {
        self.maintenance.damaged.1 = maintained.damaged_through;
        if let Some(base) = maintained.base {
            info!(
                object = base.name(),
                revision = base.point.revision,
                "uploaded a base snapshot"
            );
            self.status.bases += 1;
            if let Some(head) = self
                .head
                .as_mut()
                .filter(|head| head.timeline == base.timeline)
            {
                head.is_restorable = true;
                head.newest_ms = Some(head.tip.point.time_ms.max(base.point.time_ms));
                self.status.newest_ms = head.newest_ms;
            }
        }
        if self.head.is_some_and(|head| !head.is_restorable) {
            self.maintenance.due_ms = self.now_ms + self.intervals_ms(SURVEY_INTERVALS);
        }
        self.end_maintenance(maintained.error.map_or(Ok(()), Err));
    }

    fn end_maintenance(&mut self, result: Result<()>) {
        self.maintenance.is_running = false;
        if self
            .failures
            .note(Activity::Maintenance, result, self.now_ms)
            .is_some()
        {
            self.maintenance.failures = 0;
            return;
        }
        let pause_ms = self.intervals_ms(SURVEY_INTERVALS << self.maintenance.failures.min(7));
        self.maintenance.due_ms = self.now_ms + pause_ms.min(PAUSE_MS_MAX);
        self.maintenance.failures = self.maintenance.failures.saturating_add(1);
    }
}
