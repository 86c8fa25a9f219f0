//! Adds entries to a timeline. Every segment and base snapshot needs the [`Intent`]s for its entries first.

use super::evidence::tip_of;
use super::{SEGMENT_ENTRIES_MAX, Worker};
use crate::job::{Job, Uploaded, Verdict};
use crate::relation::Bond;
use rusd_backup_archive::segment::{Entry, Mark, Segment, last_anchor};
use rusd_backup_archive::{Claim, Intent, Lister, Result, Tie, Tip};

/// A base snapshot races with the member's segments, so it is tried with this many listings.
const LISTINGS_MAX: usize = 4;

enum Reserved {
    /// These entries are the timeline's next segment.
    Entries(Vec<Entry>),
    /// The next segment may be of this log, but it ends beyond the given entries.
    Ahead,
    /// The timeline has gone on without them, or they are truncated.
    Refused,
}

impl Worker<'_> {
    /// Reserves the next entries, at most through `goal`. A listing at `listed_ms` had no entry after `from`.
    fn reserve(
        &self,
        claim: &Claim,
        (from, goal): (Tip, u64),
        listed_ms: Option<u64>,
    ) -> Result<Reserved> {
        let (after, timeline) = (from.point.index, claim.timeline);
        let read = |after, through| {
            self.member
                .entries(after, through, self.segment_bytes_max())
        };
        let intent_of = |entries: &[Entry]| Intent::Append {
            through: after + entries.len() as u64,
            anchor: last_anchor(after, entries).unwrap_or(from.anchor),
        };
        let Some(mut entries) = read(after, goal.min(after + SEGMENT_ENTRIES_MAX))? else {
            return Ok(Reserved::Refused);
        };
        let intent = intent_of(&entries).propose(self.objects, timeline, after)?;
        let Intent::Append { through, anchor } = intent else {
            return Ok(Reserved::Refused);
        };
        if intent != intent_of(&entries) && self.compare_end(through, anchor) == Verdict::Differs {
            return Ok(Reserved::Refused);
        }
        if through > goal {
            return Ok(Reserved::Ahead);
        }
        // Another member, or an earlier attempt, has chosen where the segment ends.
        entries.truncate((through - after) as usize);
        while after + (entries.len() as u64) < through
            && let Some(more) =
                read(after + entries.len() as u64, through)?.filter(|it| !it.is_empty())
        {
            entries.extend(more);
        }
        let is_recent =
            listed_ms.is_some_and(|it| self.member.now_ms() <= it + Intent::LISTING_VALID_MS);
        if intent != intent_of(&entries)
            || !is_recent && Lister::new(self.objects).has_log_after(timeline, after)?
        {
            return Ok(Reserved::Refused);
        }
        // Before the upload, because that may take effect although it fails.
        self.member.amend(&|it| it.note(Tie::Own, claim, through));
        Ok(Reserved::Entries(entries))
    }

    pub(super) fn upload(
        &self,
        claim: &Claim,
        from: Tip,
        marks: &[Mark],
        job: &Job,
    ) -> Result<Uploaded> {
        let goal = marks.last().map_or(from.point.index, |mark| mark.index);
        let mut segment = match self.reserve(claim, (from, goal), job.surveyed_ms)? {
            Reserved::Entries(entries) => Segment::new(claim, from, entries, marks),
            Reserved::Ahead => return Ok(Uploaded::Unconfirmed),
            Reserved::Refused => return Ok(Uploaded::Gone),
        };
        self.member.describe(&mut segment);
        let written = segment.write(self.objects, self.recipients, from, self.id);
        written.map(|it| self.note_reach(it, job))
    }

    /// Whether the timeline has this member's entries through `index`, or is now bound to get them.
    pub(super) fn reserve_through(&self, claim: &Claim, index: u64, job: &Job) -> Result<bool> {
        for _ in 0..LISTINGS_MAX {
            if self
                .member
                .provenance()
                .through(Tie::Own, claim)
                .max(job.proven(claim))
                >= Some(index)
            {
                return Ok(true);
            }
            let (listed_ms, guess) = (self.member.now_ms(), job.proven(claim).unwrap_or(0));
            let timeline = Lister::new(self.objects).log_end(claim.timeline, guess)?;
            if self
                .bond((claim.timeline, &timeline), Some(*claim), job, false)?
                .0
                != Bond::Same
            {
                continue;
            }
            let mut tip = tip_of(&timeline, Some(*claim));
            while tip.point.index < index {
                self.check_running()?;
                let goal = index.max(self.member.sample().mark.index);
                let Reserved::Entries(entries) =
                    self.reserve(claim, (tip, goal), Some(listed_ms))?
                else {
                    break;
                };
                tip.anchor = last_anchor(tip.point.index, &entries).unwrap_or(tip.anchor);
                tip.point.index += entries.len() as u64;
            }
            if tip.point.index >= index {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
