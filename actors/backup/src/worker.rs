//! Performs jobs on the member and the store. It decides nothing about timing or ownership.

use crate::core::{ANCHOR_ENTRIES, Sample};
use crate::job::{Head, Job, Maintained, Outcome, Uploaded, Verdict};
use rusd_archive::plan::Plan;
use rusd_archive::segment::{self, Entry, Mark, Segment, last_anchor};
use rusd_archive::{
    Anchor, ArchiveError, Base, Catalog, Claim, Kind, Objects, Recipients, Result, Shape, Tip,
    base, log_name_prefix,
};

/// The bounds of a segment before compression. A larger entry is a segment by itself.
const SEGMENT_BYTES_MAX: u64 = 8 << 20;
const SEGMENT_ENTRIES_MAX: u64 = 1 << 16;
/// A base snapshot delays the removal of compacted history. It is aborted after this time plus 1 s for each MB.
const BASE_TIMEOUT_MS: u64 = 600_000;

/// The member that is backed up. Only `sample` and `hold` are called on the actor's thread, and must not block.
pub trait Member {
    /// Its present state.
    fn sample(&self) -> Sample;

    /// Has its log retain the entries after an index.
    fn hold(&self, index: u64);

    /// The applied entries after `after` and through `through`: at least one, and about `bytes_max` at most. None if
    /// the log no longer has the first.
    fn entries(&self, after: u64, through: u64, bytes_max: u64) -> Result<Option<Vec<Entry>>>;

    /// The cluster's commit index, confirmed by a quorum.
    fn commit_index(&self) -> Option<u64>;

    /// Adds the member's settings and hashes to a segment.
    fn describe(&self, segment: &mut Segment);

    /// Pins its state.
    fn pin(&self) -> Result<base::Source>;

    /// A monotonic clock.
    fn now_ms(&self) -> u64;
}

/// Everything that a job needs.
pub struct Worker<'a> {
    /// The member's ID.
    pub id: u64,
    /// The member.
    pub member: &'a dyn Member,
    /// The store.
    pub objects: &'a dyn Objects,
    /// The keys to encrypt to.
    pub recipients: &'a Recipients,
    /// Whether the member is stopping, which aborts maintenance.
    pub is_canceled: &'a dyn Fn() -> bool,
}

impl Worker<'_> {
    /// Performs a job.
    pub fn perform(&self, job: Job) -> Outcome {
        match job {
            Job::Survey { since, is_full } => Outcome::Surveyed(self.survey(since, is_full)),
            Job::Compare {
                tip,
                applied,
                asks_leader,
            } => Outcome::Compared(self.compare(tip, applied, asks_leader)),
            Job::Claim(claim) => Outcome::Claimed(self.claim(claim)),
            Job::Upload { claim, from, marks } => {
                Outcome::Uploaded(self.upload(&claim, from, &marks))
            }
            Job::Idle {
                timeline,
                tip,
                is_heartbeat,
            } => Outcome::Uploaded(self.idle(timeline, tip, is_heartbeat)),
            Job::List => Outcome::Listed(self.objects.list(None).map(Catalog::new)),
            Job::Maintain {
                claim,
                base_from_ms,
                plan,
            } => Outcome::Maintained(self.maintain(&claim, base_from_ms, &plan)),
        }
    }

    fn survey(&self, since: Option<(u32, Tip)>, is_full: bool) -> Result<Head> {
        let mut tail = None;
        if let Some((number, tip)) = since.filter(|_| !is_full) {
            let after = log_name_prefix(number, tip.point.index);
            let listed = Catalog::new(self.objects.list(Some(&after))?);
            let continues =
                listed.timelines.len() == 1 && listed.timeline(number).tip() >= Some(tip);
            tail = continues.then_some(listed);
        }
        let is_tail = tail.is_some();
        let catalog = tail.map_or_else(|| self.objects.list(None).map(Catalog::new), Ok)?;
        let Some((&number, timeline)) = catalog.timelines.last_key_value() else {
            return Ok(Head::default());
        };
        let claim = match Claim::read(self.objects, number) {
            Err(error) if error.kind == Kind::Missing => None,
            claim => Some(claim?),
        };
        let tip = timeline
            .tip()
            .max(claim.map(|it| it.start))
            .unwrap_or_default();
        let mut uploads = timeline.logs.iter().filter(|it| it.shape != Shape::Pack);
        let window_end_ms = || catalog.windows().last().map(|window| window.end.time_ms);
        Ok(Head {
            timeline: number,
            claim,
            tip,
            is_restorable: is_tail || timeline.is_restorable(),
            newest_ms: is_tail.then_some(tip.point.time_ms).or_else(window_end_ms),
            has_rival: uploads.any(|it| it.writer != self.id && Some((number, it.tip)) > since),
        })
    }

    /// The last anchor among the entries after `after` and through `through`. The outer None: they are truncated.
    fn anchor_in(&self, mut after: u64, through: u64) -> Result<Option<Option<Anchor>>> {
        let mut anchor = None;
        while after < through {
            let end = through.min(after + SEGMENT_ENTRIES_MAX);
            let Some(entries) = self.member.entries(after, end, SEGMENT_BYTES_MAX)? else {
                return Ok(None);
            };
            anchor = last_anchor(after, &entries).or(anchor);
            after += entries.len().max(1) as u64;
        }
        Ok(Some(anchor))
    }

    fn compare(&self, tip: Tip, applied: u64, asks_leader: bool) -> Verdict {
        if tip.point.index > applied {
            // The tip was listed before the leader is asked. If it is of this log, the leader has committed it.
            let committed = asks_leader.then(|| self.member.commit_index()).flatten();
            return match committed.is_some_and(|it| it < tip.point.index) {
                true => Verdict::Differs,
                false => Verdict::Behind,
            };
        }
        let Some(after) = tip.anchor.index.checked_sub(1) else {
            return Verdict::Gone;
        };
        match self.anchor_in(after, tip.point.index) {
            Ok(Some(anchor)) if anchor == Some(tip.anchor) => Verdict::Same,
            Ok(Some(_)) => Verdict::Differs,
            Ok(None) | Err(_) => Verdict::Gone,
        }
    }

    fn claim(&self, mut claim: Claim) -> Result<Option<Claim>> {
        // A member that is cut off must not supersede the timeline of the majority.
        if self.member.commit_index().is_none() {
            return Ok(None);
        }
        let index = claim.start.point.index;
        let after = index.saturating_sub(ANCHOR_ENTRIES);
        let after = after.max(self.member.sample().log_begins_after);
        claim.start.anchor = self.anchor_in(after, index)?.flatten().unwrap_or_default();
        match claim.write(self.objects) {
            Err(error) if error.kind == Kind::Exists => Ok(None),
            written => written.map(|()| Some(claim)),
        }
    }

    fn upload(&self, claim: &Claim, from: Tip, marks: &[Mark]) -> Result<Uploaded> {
        let after = from.point.index;
        let through = marks.last().map_or(after, |mark| mark.index);
        let through = through.min(after + SEGMENT_ENTRIES_MAX);
        let Some(entries) = self.member.entries(after, through, SEGMENT_BYTES_MAX)? else {
            return Ok(Uploaded::Gone);
        };
        let mut segment = Segment::new(claim, from, entries, marks);
        self.member.describe(&mut segment);
        let written = segment.write(self.objects, self.recipients, from, self.id);
        written.map(Uploaded::Object)
    }

    fn idle(&self, timeline: u32, mut tip: Tip, is_heartbeat: bool) -> Result<Uploaded> {
        if is_heartbeat {
            let now_ms = self.member.sample().mark.time_ms;
            if self.member.commit_index() != Some(tip.point.index) {
                return Ok(Uploaded::Unconfirmed);
            }
            tip.point.time_ms = now_ms.max(tip.point.time_ms + 1);
        }
        segment::write_idle(self.objects, timeline, tip, self.id).map(Uploaded::Object)
    }

    fn base(&self, claim: &Claim, from_ms: u64) -> Result<Base> {
        let mut source = self.member.pin()?;
        source.time_ms = source.time_ms.max(from_ms);
        let timeout_ms = BASE_TIMEOUT_MS + source.snapshot.sizes().used_bytes() / 1_000;
        let deadline_ms = self.member.now_ms() + timeout_ms;
        let check = || match self.member.now_ms() {
            _ if (self.is_canceled)() => Err(ArchiveError::local("the member is stopping")),
            now_ms if now_ms > deadline_ms => Err(ArchiveError::new(
                Kind::Unavailable,
                format!(
                    "the upload of a base snapshot took more than {} s",
                    timeout_ms / 1_000
                ),
            )),
            _ => Ok(()),
        };
        base::write(self.objects, self.recipients, claim, source, &check)
    }

    fn maintain(&self, claim: &Claim, base_from_ms: Option<u64>, plan: &Plan) -> Maintained {
        let mut done = Maintained::default();
        // A member that is cut off would stamp an old state with the present time.
        let base_from_ms = base_from_ms.filter(|_| self.member.commit_index().is_some());
        match base_from_ms
            .map(|from_ms| self.base(claim, from_ms))
            .transpose()
        {
            Ok(base) => done.base = base,
            Err(error) => done.error = Some(error),
        }
        for parts in plan.merges.iter().take_while(|_| !(self.is_canceled)()) {
            // A part is missing if another member has merged it.
            let error = segment::merge(self.objects, parts).err();
            let Some(error) = error.filter(|error| error.kind != Kind::Missing) else {
                continue;
            };
            let is_damaged = error.kind == Kind::Damaged;
            done.error.get_or_insert(error);
            match parts.last() {
                _ if !is_damaged => break,
                Some(last) if last.timeline == claim.timeline => done.damaged_through = last.last(),
                _ => {}
            }
        }
        let mut deletions = [&plan.bases, &plan.logs, &plan.claims].into_iter();
        let deleted = deletions.try_for_each(|names| self.objects.delete(names));
        done.error = done.error.or(deleted.err());
        done
    }
}
