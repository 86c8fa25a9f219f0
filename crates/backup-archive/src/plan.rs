//! Decides what to merge and what to delete, from a listing alone.
//!
//! A plan stays safe however old its listing is. An object is deleted only if the listing has another that replaces it,
//! or if it is outside the retention period. The parts of a new pack are therefore deleted by a later plan.
//!
//! A plan treats all timelines of its listing as one line. The caller leaves out those that are not its own past.

use crate::names::claim_name;
use crate::{Base, Catalog, LogObject, Shape, Timeline};

/// The size up to which objects are merged.
pub const PACK_BYTES_MAX: u64 = 16 << 20;
/// The objects that one merge reads.
const PACK_PARTS_MAX: usize = 256;
/// The merges of one plan.
const MERGES_MAX: usize = 16;
/// Segments are merged by periods of this many upload intervals, and later by the square of it.
pub const MERGE_INTERVALS: u64 = 60;
/// The longest time between base snapshots while the data changes.
const BASE_INTERVAL_MS_MAX: u64 = 24 * 3_600_000;
/// A base is due when the log after the last one has twice its size, and at least this size.
const BASE_LOG_BYTES_MIN: u64 = 64 << 20;

/// The settings that a plan depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The time between uploads.
    pub interval_ms: u64,
    /// How long a point stays restorable. None: for ever.
    pub retention_ms: Option<u64>,
}

/// Work on an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Runs of consecutive objects, each to become one pack.
    pub merges: Vec<Vec<LogObject>>,
    /// Base snapshots to delete. They go before the log that follows them.
    pub bases: Vec<String>,
    /// Log objects to delete.
    pub logs: Vec<String>,
    /// Claims of empty timelines to delete.
    pub claims: Vec<String>,
}

impl Policy {
    /// Whether a timeline needs a new base snapshot.
    pub fn is_base_due(&self, timeline: &Timeline, now_ms: u64) -> bool {
        let Some(base) = timeline.bases.last().filter(|_| timeline.is_restorable()) else {
            return true;
        };
        let chain = timeline.chain(base.point.index);
        let log_bytes: u64 = chain.iter().map(|object| object.bytes).sum();
        let period_ms = self.retention_ms.map_or(u64::MAX, |it| it / 4);
        let age_ms = now_ms.saturating_sub(base.point.time_ms);
        let is_old = age_ms >= period_ms.min(BASE_INTERVAL_MS_MAX) && !chain.is_empty();
        is_old || log_bytes >= BASE_LOG_BYTES_MIN.max(base.bytes.saturating_mul(2))
    }

    /// The time before which points have expired. Both clocks must agree on that.
    pub(crate) fn cutoff_ms(&self, catalog: &Catalog, now_ms: u64) -> Option<u64> {
        now_ms
            .min(catalog.stored_ms)
            .checked_sub(self.retention_ms?)
    }

    /// Plans the work that is due.
    pub fn plan(&self, catalog: &Catalog, now_ms: u64) -> Plan {
        self.plan_within(catalog, catalog, now_ms, PACK_BYTES_MAX)
    }

    /// Only a timeline that is restorable in `trusted` replaces the earlier ones.
    pub(crate) fn plan_within(
        &self,
        catalog: &Catalog,
        trusted: &Catalog,
        now_ms: u64,
        pack_bytes_max: u64,
    ) -> Plan {
        let cutoff_ms = self.cutoff_ms(catalog, now_ms);
        let timelines = trusted.timelines.iter();
        let restorable: Vec<_> = timelines.filter(|(_, it)| it.is_restorable()).collect();
        let mut plan = Plan::default();
        for (&number, timeline) in &catalog.timelines {
            // A timeline is the newest backup until a successor is restorable, however old its own objects are.
            let successors = restorable.iter().filter(|(later, _)| **later > number);
            let succeeded_ms = successors.map(|(_, it)| start_ms(it)).min();
            let ended_ms = succeeded_ms.map(|it| it.max(end_ms(timeline, now_ms)));
            if ended_ms.is_some_and(|ended_ms| Some(ended_ms) < cutoff_ms) {
                plan.bases.extend(timeline.bases.iter().map(Base::name));
                plan.logs.extend(timeline.logs.iter().map(LogObject::name));
                if timeline.bases.is_empty() && timeline.logs.is_empty() {
                    plan.claims.push(claim_name(number));
                }
                continue;
            }
            let floor = expire_bases(timeline, cutoff_ms, &mut plan);
            let kept = expire_logs(timeline, floor, &mut plan);
            self.merge(&kept, now_ms, pack_bytes_max.min(PACK_BYTES_MAX), &mut plan);
        }
        plan.merges.truncate(MERGES_MAX);
        plan
    }

    /// Whether a pack with `object` could end after `last`.
    pub(crate) fn may_pack_beyond(&self, object: &LogObject, last: &LogObject) -> bool {
        let longest_ms = self
            .interval_ms
            .max(1)
            .saturating_mul(MERGE_INTERVALS * MERGE_INTERVALS);
        let period = |it: &LogObject| (it.timeline, it.tip.point.time_ms / longest_ms);
        period(object) == period(last)
    }

    /// The longest period of an object that is over.
    fn period(&self, object: &LogObject, now_ms: u64) -> Option<(u64, u64)> {
        let short_ms = self.interval_ms.max(1).saturating_mul(MERGE_INTERVALS);
        let periods = [short_ms.saturating_mul(MERGE_INTERVALS), short_ms].into_iter();
        let mut periods = periods.map(|length| (length, object.tip.point.time_ms / length));
        periods.find(|(length, number)| *number < now_ms / length)
    }

    fn merge(&self, objects: &[LogObject], now_ms: u64, bytes_max: u64, plan: &mut Plan) {
        let period = |object: &LogObject| self.period(object, now_ms);
        let mut run: Vec<LogObject> = Vec::new();
        let mut end_run = |run: &mut Vec<LogObject>| {
            let run = std::mem::take(run);
            plan.merges.extend((run.len() > 1).then_some(run));
        };
        for object in objects {
            let bytes = run.iter().map(|part| part.bytes).sum::<u64>() + object.bytes;
            let fits = bytes <= bytes_max && run.len() < PACK_PARTS_MAX;
            let follows = |last: &LogObject| {
                (object.after..object.last()).contains(&last.last())
                    && period(last) == period(object)
            };
            if !(fits && run.last().is_some_and(follows)) {
                end_run(&mut run);
            }
            run.extend(period(object).map(|_| *object));
        }
        end_run(&mut run);
    }
}

/// The time since which a timeline is restorable, by the later of the two clocks.
pub(crate) fn start_ms(timeline: &Timeline) -> u64 {
    let first_ms = timeline.bases.first().map(|base| base.point.time_ms);
    first_ms.max(timeline.claimed_ms).unwrap_or(0)
}

/// The time of a timeline's newest object. Times in the future were stamped by a wrong clock, and do not count.
fn end_ms(timeline: &Timeline, now_ms: u64) -> u64 {
    let logs = timeline.logs.iter().map(|object| object.tip.point.time_ms);
    let bases = timeline.bases.iter().map(|base| base.point.time_ms);
    let times = logs.chain(bases).chain(timeline.claimed_ms);
    times
        .filter(|time_ms| *time_ms <= now_ms)
        .max()
        .unwrap_or(0)
}

/// Keeps the base that a restore to the cutoff needs, and all later ones. Returns its index, or 0.
fn expire_bases(timeline: &Timeline, cutoff_ms: Option<u64>, plan: &mut Plan) -> u64 {
    let points = timeline.bases.iter().map(|base| base.point);
    let old = points.filter(|point| Some(point.time_ms) <= cutoff_ms);
    let floor = old.max();
    let expired = timeline.bases.iter().filter(|it| Some(it.point) < floor);
    plan.bases.extend(expired.map(Base::name));
    floor.map_or(0, |point| point.index)
}

/// Deletes the objects through `floor`, and those that another contains. Returns the others that have entries.
fn expire_logs(timeline: &Timeline, floor: u64, plan: &mut Plan) -> Vec<LogObject> {
    let tip = timeline.tip();
    let mut kept: Vec<LogObject> = Vec::new();
    for object in &timeline.logs {
        let container = kept.last().filter(|it| it.rank() > object.rank());
        let is_wanted = object.shape != Shape::Idle && object.last() > floor;
        let tells_more =
            is_wanted && container.is_some_and(|it| has_last_revision(timeline, object, it));
        if is_wanted && container.is_none() {
            kept.push(*object);
        } else if Some(object.tip) != tip && !tells_more {
            // The next upload continues from the tip.
            plan.logs.push(object.name());
        }
    }
    kept
}

/// Whether only the name of `object` shows its revision. A container that ends between two marks names a lower one.
fn has_last_revision(timeline: &Timeline, object: &LogObject, container: &LogObject) -> bool {
    let revision = |it: &LogObject| it.tip.point.revision;
    revision(container) < revision(object)
        && (timeline.chain(container.last()).iter()).all(|it| revision(it) < revision(object))
}
