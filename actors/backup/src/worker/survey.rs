//! Finds this member's timeline, its end, and whether that is restorable.

use super::Worker;
use super::evidence::tip_of;
use crate::core::Reading;
use crate::job::{Head, Job, News, Overview, Survey};
use crate::lineage::Lineage;
use crate::relation::{Bond, Candidate, Relation, Search};
use rusd_backup_archive::{
    Catalog, Claim, Inventory, Lines, Lister, LogObject, Result, Shape, Tie, Tip,
};
use std::sync::Arc;

/// The timeline that a survey reports, in a listing without the later ones.
struct Found {
    inventory: Inventory,
    number: u32,
    claim: Option<Claim>,
    relation: Relation,
    /// Whether the listing has only what follows a restorable tip.
    is_tail: bool,
    overview: Option<Overview>,
}

fn last_timeline(inventory: &Inventory) -> u32 {
    inventory
        .catalog
        .timelines
        .keys()
        .next_back()
        .map_or(0, |it| *it)
}

impl Worker<'_> {
    pub(super) fn survey(
        &self,
        lister: &mut Lister<'_>,
        (since, is_full): (Option<(u32, Tip)>, bool),
        job: &Job,
    ) -> Result<Survey> {
        if let Some((note, claim)) = job.announces.zip(job.claim)
            && self.has_claim(&claim)?
        {
            note.write(self.objects)?;
        }
        let tail = since
            .filter(|_| !is_full)
            .map(|it| self.tail(lister, it, job));
        let tail = tail.transpose()?.flatten();
        let checked = since.filter(|_| is_full && job.is_maintained);
        let Found {
            inventory,
            number,
            claim,
            relation,
            is_tail,
            overview,
        } = tail.map_or_else(|| self.full(lister, checked, job), Ok)?;
        let store_ms = self.objects.clock();
        let store_clock = store_ms.map(|it| Reading::new(self.member.now_ms(), it));
        let timeline = inventory.catalog.timeline(number);
        let (tip, trusted) = (tip_of(timeline, claim), inventory.trusted());
        if let Some(claim) = claim.filter(|_| relation == Relation::Own) {
            self.record(&claim, tip.point.index, job);
        }
        let mut uploads = timeline.logs.iter().filter(|it| it.shape != Shape::Pack);
        let window_end_ms = || trusted.windows().last().map(|window| window.end.time_ms);
        let head = Head {
            timeline: number,
            claim,
            tip,
            is_restorable: is_tail || trusted.timeline(number).is_restorable(),
            newest_ms: is_tail.then_some(tip.point.time_ms).or_else(window_end_ms),
            has_rival: uploads.any(|it| it.writer != self.id && Some((number, it.tip)) > since),
        };
        Ok(Survey {
            head,
            relation,
            news: News::of(&inventory, number),
            store_clock,
            overview,
        })
    }

    /// The objects from a tip on. None unless they continue it without a hole, and nothing else has happened.
    fn tail(
        &self,
        lister: &mut Lister<'_>,
        (number, tip): (u32, Tip),
        job: &Job,
    ) -> Result<Option<Found>> {
        let Some(claim) = job.claim.filter(|it| it.timeline == number) else {
            return Ok(None);
        };
        let index = tip.point.index;
        let listed = lister.tail(number, tip.point, &job.ends)?;
        let (trusted, news) = (listed.trusted(), News::of(&listed, number));
        let timeline = listed.catalog.timeline(number);
        let reached = (trusted.timeline(number).chain(index).last()).map_or(index, LogObject::last);
        let continues = trusted.timelines.len() == 1
            && timeline
                .tip()
                .is_some_and(|end| end >= tip && end.point.index == reached)
            && (news.keys, news.damages) == (job.news.keys, job.news.damages)
            && self.has_claim(&claim)?
            && self.bond((number, timeline), Some(claim), job, false)?.0 == Bond::Same;
        Ok(continues.then_some(Found {
            inventory: listed,
            number,
            claim: Some(claim),
            relation: Relation::Own,
            is_tail: true,
            overview: None,
        }))
    }

    /// Lists all timelines, and the log of the head's newest point. That is known to be complete through `checked`.
    fn full(
        &self,
        lister: &mut Lister<'_>,
        checked: Option<(u32, Tip)>,
        job: &Job,
    ) -> Result<Found> {
        let mut inventory = lister.outline(&job.ends)?;
        let expected = job
            .claim
            .map_or(last_timeline(&inventory), |it| it.timeline);
        if let Some(since) = checked.filter(|_| !inventory.has_newest(expected)) {
            let found = self.identify(&inventory, expected, job)?;
            if (found.number, found.relation) == (expected, Relation::Own)
                && let Some(tail) = self.tail(lister, since, job)?
            {
                return Ok(Found {
                    overview: found.overview,
                    ..tail
                });
            }
        }
        lister.add_newest(&mut inventory, expected)?;
        let timeline = inventory.catalog.timeline(expected);
        // A listing is not atomic: it may have a new object and lack the one before.
        if !timeline.bases.is_empty() && !timeline.is_restorable() {
            inventory = lister.outline(&job.ends)?;
            lister.add_newest(&mut inventory, expected)?;
        }
        let mut found = self.identify(&inventory, expected, job)?;
        if (found.number, found.relation) == (0, Relation::Successor) {
            match self.member.peer_had_archive(job.options.archive) {
                None => found.relation = Relation::Unconfirmed,
                Some(false) => {}
                Some(true) => {
                    // That member may have started the archive after the listing.
                    inventory = lister.outline(&job.ends)?;
                    found = self.identify(&inventory, expected, job)?;
                    if found.number == 0 {
                        found.relation = Relation::Vanished;
                    }
                }
            }
        }
        // Each timeline is added once. Its log may have grown, and the new end needs its own evidence.
        while lister.add_newest(&mut inventory, found.number)? {
            found = self.identify(&inventory, expected, job)?;
        }
        Ok(found)
    }

    /// Finds the member's timeline in a listing of all timelines.
    fn identify(&self, inventory: &Inventory, expected: u32, job: &Job) -> Result<Found> {
        let (catalog, last_timeline, mut known) = (
            &inventory.catalog,
            last_timeline(inventory),
            Lines::clone(&job.lines),
        );
        known.forget(expected);
        let lines = Arc::new(Lines::read(self.objects, catalog, &known)?);
        let open = lines.open(catalog);
        let found = match self.search(catalog, (&lines, &open), job)? {
            Some(_) if self.is_substitute(&lines, last_timeline, job) => {
                Some((last_timeline, Relation::Vanished))
            }
            found => found,
        };
        let (number, relation) =
            found.unwrap_or_else(|| (last_timeline, self.without_bond(catalog, &lines, job)));
        lines.check_claim(number)?;
        let (timeline, is_own) = (catalog.timeline(number), relation == Relation::Own);
        let forks = if is_own {
            lines.forks(catalog, number)
        } else {
            0
        };
        // Without the store's clock, the newest object tells the time: this cluster uploads too.
        let now_ms = (forks > 0).then(|| self.objects.clock().unwrap_or(catalog.stored_ms));
        let other_line = now_ms.and_then(|it| lines.other_line(catalog, number, it));
        let own = inventory.only(|it| it == number || lines.is_past_of(catalog, number, it));
        let overview = Some(Overview {
            ends: Arc::new(inventory.ends()),
            last_timeline,
            forks,
            other_line,
            is_replaced: is_own && timeline.has_data() && !open.contains(&number),
            had_archive: !self.member.provenance().archives().is_empty(),
            is_encrypted: inventory.only(|it| it <= number).is_encrypted(),
            base_ms: timeline
                .bases
                .iter()
                .map(|it| it.point.time_ms)
                .max()
                .unwrap_or(0),
            lines: lines.clone(),
        });
        Ok(Found {
            inventory: own,
            number,
            claim: lines.claim(number),
            relation,
            is_tail: false,
            overview,
        })
    }

    /// Whether the archive has begun, without a command, after the one that the member has had at this URL. A new
    /// member that hears of no archive from its peers starts one below a mount point that is not mounted.
    fn is_substitute(&self, lines: &Lines, last_timeline: u32, job: &Job) -> bool {
        let provenance = self.member.provenance();
        let is_new = |it: Claim| {
            lines.is_automatic(it.timeline)
                && !provenance.knows(&it)
                && Some(it.start.point.index) >= provenance.last_own()
        };
        // A timeline that has expired may have been the member's.
        provenance.archives().contains(&job.options.archive)
            && (1..=last_timeline).all(|it| lines.claim(it).is_some_and(is_new))
    }

    fn search(
        &self,
        catalog: &Catalog,
        (lines, open): (&Lines, &[u32]),
        job: &Job,
    ) -> Result<Option<(u32, Relation)>> {
        let (mut search, has_peers) = (Search::default(), self.member.sample().members > 1);
        for (&number, timeline) in catalog.timelines.iter().rev() {
            let (claim, has_data, is_open) = (
                lines.claim(number),
                timeline.has_data(),
                open.contains(&number),
            );
            // In the steady state, the next upload finds an intent of another cluster.
            let is_steady = job.is_own && job.claim == claim && is_open;
            let (bond, through) = self.bond((number, timeline), claim, job, !is_steady)?;
            // The line of an idle original is a prefix of its copy's log. The copy stays on its own, longer line.
            let end = |it| lines.end(catalog, it).index;
            for &longer in open
                .iter()
                .filter(|it| bond == Bond::Same && **it < number && end(**it) > end(number))
            {
                match self
                    .bond(
                        (longer, catalog.timeline(longer)),
                        lines.claim(longer),
                        job,
                        true,
                    )?
                    .0
                {
                    Bond::Same => return Ok(Some((longer, Relation::Own))),
                    Bond::Behind if !is_steady => return Ok(Some((longer, Relation::Behind))),
                    _ => {}
                }
            }
            let candidate = Candidate {
                number,
                has_data,
                is_open,
                is_recorded: through > 0,
                has_peers,
            };
            if let Some(found) = search.visit(&candidate, bond) {
                return Ok(Some(found));
            }
        }
        Ok(search.end())
    }

    /// The relation to an archive of which the member's data has no part.
    fn without_bond(&self, catalog: &Catalog, lines: &Lines, job: &Job) -> Relation {
        let (provenance, lineage) = (self.member.provenance(), job.options.lineage);
        let mut claims = catalog.timelines.keys().filter_map(|it| lines.claim(*it));
        // A restore or a forced start may begin a line of its own.
        let is_origin = |it: Claim| match lineage {
            Some(Lineage::Restored) | None => {
                job.config.restored_from == Some(it.cluster)
                    || provenance.through(Tie::Replaced, &it).is_some()
            }
            Some(lineage) => lineage == Lineage::of(&it).forced(),
        };
        if claims.clone().any(is_origin) {
            return Relation::Successor;
        }
        let is_other = |it: Claim| job.config.cluster != it.cluster;
        if catalog.timelines.values().any(|it| it.has_data()) || claims.any(is_other) {
            return Relation::Foreign;
        }
        let was_here = match provenance.archives() {
            // Release 1.0.0 did not record the URL.
            [] => matches!(lineage, Some(Lineage::Own(_) | Lineage::Forced(_))),
            archives => archives.contains(&job.options.archive),
        };
        match catalog.timelines.is_empty() {
            _ if was_here => Relation::Vanished,
            true => Relation::Successor,
            false => Relation::Gap,
        }
    }
}
