//! Finds the end of the newest timeline, and whether it is restorable.

use super::Worker;
use crate::brief::{Brief, Facts, News, Overview, Reading};
use crate::job::Head;
use rusd_archive::{Claim, Inventory, Kind, LogObject, Result, Shape, Tip, log_name_prefix};

impl Worker<'_> {
    pub(super) fn survey(
        &self,
        (since, is_full): (Option<(u32, Tip)>, bool),
        brief: &Brief,
        facts: &mut Facts,
    ) -> Result<Head> {
        if let Some(lineage) = brief.lineage {
            self.member.remember(lineage);
        }
        if brief.asks_commit {
            let asked_ms = self.member.now_ms();
            facts.commit = self.member.commit_index().map(|index| (asked_ms, index));
        }
        if let Some((note, claim)) = brief.announces.zip(brief.claim)
            && self.has_claim(&claim)?
        {
            note.write(self.objects)?;
        }
        let tail = since.filter(|_| !is_full).map(|it| self.tail(it, brief));
        let tail = tail.transpose()?.flatten();
        let is_tail = tail.is_some();
        let inventory = tail.map_or_else(|| self.whole(facts), Ok)?;
        let store_ms = self.objects.clock();
        facts.store_clock = store_ms.map(|it| Reading::new(self.member.now_ms(), it));
        let Some((&number, timeline)) = inventory.catalog.timelines.last_key_value() else {
            return Ok(Head::default());
        };
        facts.news = Some(News::of(&inventory, number));
        let claim = match Claim::read(self.objects, number) {
            Err(error) if error.kind == Kind::Missing => None,
            claim => Some(claim?),
        };
        let tips = timeline.logs.iter().map(|it| it.tip);
        let mut tips = tips.chain(claim.map(|it| it.start));
        facts.is_of_former_log = tips.any(|it| self.member.had_anchor(it.anchor));
        let tip = timeline.tip().max(claim.map(|it| it.start));
        let (tip, trusted) = (tip.unwrap_or_default(), inventory.trusted());
        let mut uploads = timeline.logs.iter().filter(|it| it.shape != Shape::Pack);
        let window_end_ms = || trusted.windows().last().map(|window| window.end.time_ms);
        Ok(Head {
            timeline: number,
            claim,
            tip,
            is_restorable: is_tail || trusted.timeline(number).is_restorable(),
            newest_ms: is_tail.then_some(tip.point.time_ms).or_else(window_end_ms),
            has_rival: uploads.any(|it| it.writer != self.id && Some((number, it.tip)) > since),
        })
    }

    /// The objects from a tip on. None unless they continue it without a hole, and nothing else has happened.
    fn tail(&self, (number, tip): (u32, Tip), brief: &Brief) -> Result<Option<Inventory>> {
        let index = tip.point.index;
        let listed = Inventory::new(self.objects.list(Some(&log_name_prefix(number, index)))?);
        let (trusted, news) = (listed.trusted(), News::of(&listed, number));
        let end = listed.catalog.timeline(number).tip();
        let reached = (trusted.timeline(number).chain(index).last()).map_or(index, LogObject::last);
        let continues = trusted.timelines.len() == 1
            && end.is_some_and(|end| end >= tip && end.point.index == reached)
            && (news.keys, news.damages) == (brief.news.keys, brief.news.damages);
        Ok(continues.then_some(listed))
    }

    fn whole(&self, facts: &mut Facts) -> Result<Inventory> {
        let list = || {
            self.objects
                .list(None)
                .map(|it| (it.len(), Inventory::new(it)))
        };
        let newest = |it: &Inventory| it.catalog.timelines.values().next_back().cloned();
        let (mut objects, mut inventory) = list()?;
        // A listing is not atomic: it may have a new object and lack the one before.
        if newest(&inventory).is_some_and(|it| !it.bases.is_empty() && !it.is_restorable()) {
            (objects, inventory) = list()?;
        }
        let bases = newest(&inventory).unwrap_or_default().bases;
        facts.overview = Some(Overview {
            objects: objects as u64,
            has_data: inventory.catalog.timelines.values().any(|it| it.has_data()),
            is_encrypted: inventory.is_encrypted(),
            base_ms: bases.iter().map(|it| it.point.time_ms).max().unwrap_or(0),
        });
        Ok(inventory)
    }
}
