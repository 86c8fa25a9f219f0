//! Base snapshots, reading back, merging and retention. Only an uploader does them.

use super::{Activity, Core, SURVEY_INTERVALS, State};
use crate::job::{Head, Listing, Maintained, Task};
use rusd_backup_archive::plan::{MERGE_INTERVALS, Policy};
use rusd_backup_archive::{Catalog, Claim, Intent, Inventory, Kind, Piece, Result, Sweep};
use rusd_messages::{MemoryBudget, MemoryLimit};
use tracing::info;

/// The longest pause between two runs.
const PAUSE_MS_MAX: u64 = 600_000;
/// The pause has this many upload intervals for each page of the last listing, within these bounds. One run must be
/// able to merge the segments of the longest pause.
const INTERVALS_PER_PAGE: u64 = 5;
const PAUSE_INTERVALS: (u64, u64) = (MERGE_INTERVALS, 10 * MERGE_INTERVALS);
/// While the store is unavailable, the pause may exceed a minute only up to this multiple of the failed task's time.
const PAUSE_PER_TASK: u64 = 10;
/// The longest wait of a new cluster's first base snapshot for an anchor.
const ANCHOR_WAIT_MS: u64 = 5_000;
/// A run reads back at most so many objects, and on average so many bytes.
const PIECES_MAX: usize = 8;
const CREDIT_BYTES: u64 = 512 << 10;
/// Larger objects are read back only after their upload, and by a proof.
const CREDIT_BYTES_MAX: u64 = 32 << 20;

#[derive(Default)]
pub(super) struct Maintenance {
    pub due_ms: u64,
    pub memory: MemoryLimit,
    /// The head, if it was claimed with a longer retention than the cluster has now. A new timeline must follow it.
    pub outdated: Option<Claim>,
    is_running: bool,
    /// When the running `List` or `Maintain` began.
    begun_ms: u64,
    /// Runs in a row that have failed.
    failures: u32,
    /// The base snapshots that those runs have written. Each stays in the archive for the retention period.
    written_bases: u32,
    /// A timeline, and the index through which its log has a damaged object.
    damaged: (u32, u64),
    /// What the running `Maintain` reads back.
    pub pieces: Vec<Piece>,
    /// The index through which this round has read back, and that at which it ends.
    round: (u64, u64),
    credit_bytes: u64,
    /// The head of an earlier run, and the time of that run.
    passed: (Head, u64),
    /// The index through which the intents of that head are spent.
    spent: u64,
    pub sweep: Sweep,
    /// Of the last listing.
    pub pages: u64,
}

impl Maintenance {
    /// The intents that the log had passed long enough ago.
    fn spent_intents(&mut self, inventory: &Inventory, head: Head, now_ms: u64) -> Vec<String> {
        let (earlier, since_ms) = self.passed;
        let is_same = earlier.claim == head.claim && earlier.tip <= head.tip;
        if !is_same || now_ms >= since_ms + Intent::KEPT_MS {
            self.passed = (head, now_ms);
            self.spent = if is_same { earlier.tip.point.index } else { 0 };
        }
        inventory.intents_through(head.timeline, self.spent)
    }

    /// Chooses the next objects of the newest point's chain, which are in log order.
    fn choose(&mut self, mut pieces: Vec<Piece>) {
        self.credit_bytes = (self.credit_bytes + CREDIT_BYTES).min(CREDIT_BYTES_MAX);
        pieces.retain(|it| it.bytes() <= CREDIT_BYTES_MAX);
        let (read, end) = self.round;
        if !pieces
            .iter()
            .any(|it| (read + 1..=end).contains(&it.index()))
        {
            self.round = (0, pieces.last().map_or(0, Piece::index));
        }
        pieces.retain(|it| it.index() > self.round.0);
        self.pieces.clear();
        for piece in pieces.into_iter().take(PIECES_MAX) {
            let Some(left) = self.credit_bytes.checked_sub(piece.bytes()) else {
                return;
            };
            (self.credit_bytes, self.round.0) = (left, piece.index());
            self.pieces.push(piece);
        }
    }
}

impl Core {
    fn may_maintain(&self) -> bool {
        self.state.uploads() && !self.is_stopping && self.announcement().is_none()
    }

    /// A new cluster may claim a timeline before its first request. Until the timeline has an anchor, no member could
    /// prove after a crash that a base snapshot there is its own.
    fn awaits_anchor(&self) -> bool {
        self.head.is_some_and(|head| head.tip.anchor.index == 0)
            && self.sample.log_begins_after == 0
            && matches!(self.state, State::Uploading(it) if self.now_ms < it.sole_since_ms + ANCHOR_WAIT_MS)
    }

    pub(super) fn maintain(&mut self) {
        // A base snapshot reads the whole store, which is wasted while the archive is unreachable.
        let is_reachable = !self.failures.has(Activity::Survey);
        let may_start =
            self.may_maintain() && is_reachable && !self.marks.is_behind() && !self.awaits_anchor();
        if may_start && !self.maintenance.is_running && self.now_ms >= self.maintenance.due_ms {
            self.maintenance.is_running = true;
            let intervals = (INTERVALS_PER_PAGE * self.maintenance.pages)
                .clamp(PAUSE_INTERVALS.0, PAUSE_INTERVALS.1);
            self.maintenance.due_ms = self.now_ms + self.intervals_ms(intervals).min(PAUSE_MS_MAX);
            self.maintenance.begun_ms = self.now_ms;
            self.run(Task::List);
        }
    }

    /// Brings the next run forward if a base snapshot is missing, unless runs fail.
    pub(super) fn maintain_soon_if_needed(&mut self) {
        let is_needed = self.head.is_some_and(|it| !it.is_restorable) || self.is_base_requested();
        if is_needed && self.maintenance.failures == 0 {
            let soon_ms = self.now_ms + self.paces_ms(1);
            self.maintenance.due_ms = self.maintenance.due_ms.min(soon_ms);
        }
    }

    /// The retention with which a timeline was claimed, if that is longer than the cluster's.
    fn longer_retention_ms(&self, timeline: u32, policy: &Policy) -> Option<u64> {
        let claimed_ms = self.overview.lines.retention_ms(timeline);
        claimed_ms.filter(|it| *it > policy.retention_ms.unwrap_or(u64::MAX))
    }

    /// This cluster may be a copy, so a shorter retention applies only to a new timeline. The retention of a removed
    /// member does not count.
    fn check_retention(&mut self, claim: Claim, policy: &Policy, members: &[u64]) {
        let counts = members.is_empty() || members.contains(&claim.member);
        let is_longer = self.longer_retention_ms(claim.timeline, policy).is_some();
        let outdated = (counts && is_longer).then_some(claim);
        if outdated.is_some() && outdated != self.maintenance.outdated {
            info!(
                timeline = claim.timeline,
                "the shorter --backup-retention applies from the next timeline; this one keeps its own, unless \
                 `rusdutl backup remove` deletes it"
            );
            self.survey_in(0);
        }
        self.maintenance.outdated = outdated;
    }

    /// Whether an ended timeline stays for a longer retention of its own, which counts from the next claim.
    fn is_retained(&self, catalog: &Catalog, timeline: u32, policy: &Policy) -> bool {
        let Some(retention_ms) = self.longer_retention_ms(timeline, policy) else {
            return false;
        };
        let mut later = catalog.timelines.range(timeline + 1..);
        let ended_ms = later.find_map(|it| it.1.claimed_ms).unwrap_or(u64::MAX);
        let ended_ms = ended_ms.max(self.overview.lines.end(catalog, timeline).time_ms);
        let age_ms = |now_ms: u64| now_ms.saturating_sub(ended_ms);
        catalog.timeline(timeline).has_data()
            && (age_ms(catalog.stored_ms) <= retention_ms
                || age_ms(self.clock.expiry_ms(self.now_ms, retention_ms)) <= retention_ms)
    }

    /// The timelines that this member may change, and the time after which none of their points may expire.
    fn own_past(&self, listed: &Inventory, head: &Head, policy: &Policy) -> (Inventory, u64) {
        let (catalog, lines, own) = (&listed.catalog, &self.overview.lines, head.timeline);
        // A copy of the cluster may have continued the head since the last survey.
        let bases = catalog.timeline(own).bases.iter().map(|it| it.point);
        let unproven = bases.filter(|it| it.index > head.tip.point.index);
        let unproven = unproven.map(|it| it.time_ms.saturating_sub(1));
        // If this is the copy, the original needs time to start its line.
        let running_ms = self.now_ms - self.started_ms.unwrap_or(0);
        let is_new = running_ms < super::silence_ms(self.config.policy.interval_ms);
        let needed_ms = match is_new || self.maintenance.outdated.is_some() {
            true => Some(0),
            false => lines.needed_from_ms(catalog, own, self.time_ms()),
        };
        let is_past =
            |it| lines.is_past_of(catalog, own, it) && !self.is_retained(catalog, it, policy);
        let past = listed.only(|it| it == own || is_past(it));
        (past, unproven.chain(needed_ms).min().unwrap_or(u64::MAX))
    }

    pub(super) fn take_listing(&mut self, listing: Listing) {
        let mut inventory = listing.inventory;
        // Points also expire while the store is too full for a new object.
        let store_ms =
            (self.clock.store).map(|it| self.now_ms.saturating_add_signed(it.offset_ms()));
        inventory.catalog.stored_ms = inventory.catalog.stored_ms.max(store_ms.unwrap_or(0));
        let is_listed = |it: &Head| inventory.catalog.timelines.contains_key(&it.timeline);
        let head = (self.head).filter(|head| self.may_maintain() && is_listed(head));
        let Some((head, claim)) = head.and_then(|head| Some((head, head.claim?))) else {
            self.maintenance.is_running = false;
            return;
        };
        let policy = listing.policy;
        self.check_retention(claim, &policy, &listing.members);
        let (inventory, kept_ms) = self.own_past(&inventory, &head, &policy);
        let (time_ms, trusted) = (self.time_ms(), inventory.trusted());
        let timeline = trusted.timeline(claim.timeline);
        let base = timeline.bases.last();
        let rekeying = self.rekeying(timeline);
        let is_due = policy.is_base_due(timeline, time_ms)
            || self.maintenance.damaged > (claim.timeline, base.map_or(0, |it| it.point.index))
            || base.is_some_and(|it| inventory.sum(it).is_none())
            || rekeying.is_some_and(|(due_ms, _)| due_ms <= self.now_ms)
            || self.is_base_requested();
        if let Some((due_ms, _)) = rekeying.filter(|_| !is_due) {
            self.maintenance.due_ms = self.maintenance.due_ms.min(due_ms);
        }
        if head.is_restorable != timeline.is_restorable() {
            self.survey_all();
        }
        // A new base snapshot gets a name of its own, also if the member has applied nothing since the last one.
        let bases = inventory.catalog.timeline(claim.timeline).bases.iter();
        let times = bases.map(|it| it.point.time_ms + 1);
        let times = times.chain(rekeying.map(|(_, time_ms)| time_ms));
        let retention_ms = policy.retention_ms.unwrap_or(0);
        self.maintenance.choose(match is_due {
            true => Vec::new(),
            false => Piece::of_newest(&inventory, claim.timeline),
        });
        self.maintenance.begun_ms = self.now_ms;
        let expiry_ms = self.clock.expiry_ms(self.now_ms, retention_ms);
        let expiry_ms = expiry_ms.min(kept_ms.saturating_add(retention_ms));
        let pack_bytes = MemoryBudget::of(self.maintenance.memory).background.pack as u64;
        let mut plan = inventory.plan(&policy, time_ms, expiry_ms, pack_bytes);
        let spent = self
            .maintenance
            .spent_intents(&inventory, head, self.now_ms);
        plan.logs.extend(spent);
        self.run(Task::Maintain {
            claim,
            base_from_ms: is_due.then(|| times.fold(head.tip.point.time_ms, u64::max)),
            plan,
        });
        self.maintenance.damaged = (claim.timeline, 0);
    }

    pub(super) fn take_maintained(&mut self, maintained: Maintained) {
        self.maintenance.damaged.1 = maintained.damaged_through;
        let written = u32::from(maintained.has_written_base);
        self.maintenance.written_bases = self.maintenance.written_bases.saturating_add(written);
        if let Some(base) = maintained.base {
            info!(
                object = base.name(),
                revision = base.point.revision,
                "uploaded a base snapshot"
            );
            self.status.bases += 1;
            self.note_after_base(base);
            self.overview.base_ms = self.overview.base_ms.max(base.point.time_ms);
            if let Some(head) = (self.head.as_mut()).filter(|it| it.timeline == base.timeline) {
                head.is_restorable = true;
                head.newest_ms = Some(head.tip.point.time_ms.max(base.point.time_ms));
                self.status.newest_ms = head.newest_ms;
            }
            if maintained.is_read_back {
                self.serve_request(base, self.maintenance.begun_ms);
            }
        }
        if maintained.damaged_through > 0 {
            self.survey_all();
        }
        self.end_maintenance(maintained.error.map_or(Ok(()), Err));
    }

    pub(super) fn end_maintenance(&mut self, result: Result<()>) {
        self.maintenance.is_running = false;
        let failure = result.as_ref().err().map(|it| it.kind);
        (self.failures).note(Activity::Maintenance, result, self.now_ms);
        let Some(kind) = failure else {
            (self.maintenance.failures, self.maintenance.written_bases) = (0, 0);
            return self.maintain_soon_if_needed();
        };
        self.maintenance.due_ms = self.now_ms + self.pause_after_failure_ms(kind);
        self.maintenance.failures = self.maintenance.failures.saturating_add(1);
    }

    /// The pause doubles with each failure. An outage ends without notice, so its pause stops growing sooner.
    /// Otherwise base snapshots would wait for minutes after the store works again. That does not apply to runs that
    /// are costly, in time or in stored base snapshots.
    fn pause_after_failure_ms(&self, kind: Kind) -> u64 {
        let doubled_ms = |times: u32| self.paces_ms(SURVEY_INTERVALS << times.min(7));
        let took_ms = self.now_ms.saturating_sub(self.maintenance.begun_ms);
        let longest_ms = match kind {
            Kind::Unavailable => (self.paces_ms(MERGE_INTERVALS))
                .max(PAUSE_PER_TASK * took_ms)
                .max(doubled_ms(self.maintenance.written_bases)),
            _ => PAUSE_MS_MAX,
        };
        doubled_ms(self.maintenance.failures)
            .min(longest_ms)
            .min(PAUSE_MS_MAX)
    }
}
