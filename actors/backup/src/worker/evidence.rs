//! Gathers what the member's log and its provenance prove about each timeline.

use super::Worker;
use crate::job::{Job, Verdict};
use crate::relation::Bond;
use rusd_backup_archive::{
    Anchor, Claim, Descent, Intent, Kind, Lines, Lister, Result, Tie, Timeline, Tip,
};

/// The end of a timeline's log, or its start if it has none.
pub(super) fn tip_of(timeline: &Timeline, claim: Option<Claim>) -> Tip {
    timeline
        .tip()
        .max(claim.map(|it| it.start))
        .unwrap_or_default()
}

/// The last entry of an intended segment, and its anchor.
fn end_of(intent: &Intent) -> Option<(u64, Anchor)> {
    match *intent {
        Intent::Append { through, anchor } => Some((through, anchor)),
        _ => None,
    }
}

impl Worker<'_> {
    /// Compares the member's log with one that ends at this index and anchor.
    pub(super) fn compare_end(&self, index: u64, anchor: Anchor) -> Verdict {
        let (sample, mut tip) = (self.member.sample(), Tip::default());
        (tip.point.index, tip.anchor) = (index, anchor);
        self.compare(tip, sample.mark.index, sample.leader.is_some())
    }

    /// How the member relates to a timeline, and the index through which its data is known to have that timeline.
    pub(super) fn bond(
        &self,
        (number, timeline): (u32, &Timeline),
        claim: Option<Claim>,
        job: &Job,
        reads_intents: bool,
    ) -> Result<(Bond, u64)> {
        let (tip, provenance) = (tip_of(timeline, claim), self.member.provenance());
        let recorded = |tie| claim.and_then(|it| provenance.through(tie, &it));
        let pending = || match reads_intents {
            true => Intent::pending(self.objects, number, tip.point.index),
            false => Ok(Vec::new()),
        };
        let former = |(index, anchor)| self.member.had_anchor(anchor).then_some(index);
        let tips = timeline
            .logs
            .iter()
            .map(|it| it.tip)
            .chain(claim.map(|it| it.start));
        let forced = tips
            .filter_map(|it| former((it.point.index, it.anchor)))
            .max();
        if let Some(through) = forced.max(recorded(Tie::Inherited)) {
            let pending = pending()?;
            let intended = pending.iter().filter_map(end_of).filter_map(former);
            return Ok((Bond::Ancestor, intended.fold(through, u64::max)));
        }
        if recorded(Tie::Replaced).is_some()
            || claim.is_some_and(|it| it.cluster != job.config.cluster)
        {
            return Ok((Bond::Other, 0));
        }
        let own = recorded(Tie::Own).max(claim.and_then(|it| job.proven(&it)));
        let mut through = own.unwrap_or(0);
        let has_tip = own >= Some(tip.point.index);
        match self.compare_end(tip.point.index, tip.anchor) {
            Verdict::Differs if own.is_none() => return Ok((Bond::Other, 0)),
            // A record that the log contradicts proves nothing.
            Verdict::Differs => return Ok((Bond::Ancestor, if has_tip { 0 } else { through })),
            Verdict::Behind => return Ok((Bond::Behind, through)),
            Verdict::Gone if !has_tip => return Ok((Bond::Unknown, through)),
            Verdict::Same | Verdict::Gone => through = through.max(tip.point.index),
        }
        let pending = pending()?;
        for (index, anchor) in pending.iter().filter_map(end_of) {
            match self.compare_end(index, anchor) {
                Verdict::Differs => return Ok((Bond::Ancestor, through)),
                Verdict::Same => through = through.max(index),
                Verdict::Behind | Verdict::Gone => {}
            }
        }
        let is_closed = claim.is_none() || pending.first() == Some(&Intent::Seal);
        let has_entries = self.member.sample().log_begins_after <= tip.point.index;
        let bond = match timeline.bases.last() {
            _ if has_entries && !is_closed => Bond::Same,
            Some(base) if base.point.index > through => Bond::Unknown,
            _ if is_closed => Bond::Closed,
            _ => Bond::Truncated,
        };
        Ok((bond, through))
    }

    /// The links of a new timeline. None if the archive has changed, so that the number is not the next one.
    ///
    /// It seals the timelines that another member of this cluster may still continue, which would look like a fork.
    fn descent(&self, next: u32, job: &Job) -> Result<Option<Descent>> {
        let mut lister = Lister::new(self.objects);
        let mut inventory = lister.outline(&job.ends)?;
        lister.add_newest(&mut inventory, job.claim.map_or(0, |it| it.timeline))?;
        let catalog = inventory.catalog;
        if catalog.timelines.keys().next_back().map_or(1, |it| it + 1) != next {
            return Ok(None);
        }
        let lines = Lines::read(self.objects, &catalog, &job.lines)?;
        let (mut descent, open, provenance) = (
            Descent::new(
                job.config.policy.retention_ms,
                Some(job.config.policy.interval_ms),
            ),
            lines.open(&catalog),
            self.member.provenance(),
        );
        for (&number, timeline) in &catalog.timelines {
            let (claim, end) = (lines.claim(number), lines.end(&catalog, number));
            let (bond, through) = self.bond((number, timeline), claim, job, true)?;
            if through > 0 {
                descent.inherit(&lines, &catalog, number, through);
            }
            let restored = claim.and_then(|it| provenance.through(Tie::Replaced, &it));
            if let Some(index) = job.takes_over.then_some(end.index).or(restored) {
                descent.replace(number, (index, end.time_ms));
            }
            let seals = match bond {
                Bond::Same | Bond::Truncated | Bond::Closed => true,
                Bond::Unknown | Bond::Behind => {
                    job.takes_over && open.contains(&number) || !timeline.has_data()
                }
                Bond::Ancestor | Bond::Other => false,
            };
            if seals {
                let last = Intent::seal(self.objects, number, tip_of(timeline, claim).point.index)?;
                descent.replace(number, (last, u64::MAX));
            }
        }
        if job.takes_over {
            descent.replace_former_archive();
        }
        Ok(Some(descent))
    }

    pub(super) fn claim(&self, mut claim: Claim, job: &Job) -> Result<Option<Claim>> {
        // A member that is cut off must not supersede the timeline of the majority.
        if self.member.commit_index().is_none() {
            return Ok(None);
        }
        let index = claim.start.point.index;
        let after = index.saturating_sub(crate::core::ANCHOR_ENTRIES);
        let after = after.max(self.member.sample().log_begins_after);
        claim.start.anchor = self.anchor_in(after, index)?.flatten().unwrap_or_default();
        let Some(descent) = self.descent(claim.timeline, job)? else {
            return Ok(None);
        };
        match claim.write_with_descent(self.objects, &descent) {
            Err(error) if error.kind == Kind::Exists => return Ok(None),
            written => written?,
        }
        self.record(&claim, index, job);
        Ok(Some(claim))
    }

    /// Stores that the member's log equals a timeline through an index.
    pub(super) fn record(&self, claim: &Claim, through: u64, job: &Job) {
        self.member.amend(&|provenance| {
            provenance.note(Tie::Own, claim, through);
            provenance.note_archive(job.options.archive);
        });
        self.member.remember(crate::Lineage::of(claim));
    }
}
