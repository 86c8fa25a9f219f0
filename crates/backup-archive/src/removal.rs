//! Removes a line of history on an operator's command. The past that another line shares with it stays.

use crate::listing::Pages;
use crate::names::Named;
use crate::{
    ArchiveError, Catalog, Claim, Identities, Intent, Kind, Lines, Listed, Lister, LogObject, Note,
    Objects, Remark, Result, Shape, Timeline, Window, intent, segment, time,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The objects of one request to delete.
const BATCH_OBJECTS: usize = 1_000;
/// A plan keeps the names of so many objects. If more go, they are listed again for their deletion.
const NAMES_MAX: usize = 100_000;
/// The starts of names, in the order of deletion. The log goes late, so that an interrupted removal looks incomplete.
const PARTS: [&str; 5] = ["intent/", "note/", "base/", "log/", "timeline."];

/// What the removal of a timeline deletes, and what it leaves.
#[derive(Clone, Debug)]
pub struct Removal {
    /// The timeline, in words.
    pub description: String,
    /// The objects that go, in the order of their deletion. It has the first 100,000.
    pub objects: Vec<Listed>,
    /// The number and the size of all objects that go.
    pub total: (u64, u64),
    /// The points that go. The first point of one stays if a window in `kept` ends there.
    pub lost: Vec<Window>,
    /// The windows that the archive has afterwards.
    pub kept: Vec<Window>,
    /// The timelines that are open afterwards.
    pub open: Vec<u32>,
    timeline: u32,
    /// For how much longer the timeline counts as live.
    live_for_ms: Option<u64>,
    /// The last entry that stays, if any does.
    shared: Option<u64>,
    /// The last entry of its log.
    tip: u64,
    /// The last index and time that a later timeline follows.
    followed: Option<(u64, u64)>,
    /// When the newest object that goes was written.
    stored_ms: u64,
    /// The shared part of a pack that goes.
    prefix: Option<(LogObject, Bytes)>,
}

/// The last entry that an object other than an intent has or tells of.
fn position(name: &str) -> Option<u64> {
    if let Some(note) = Note::parse(name) {
        return Some(match note.remark {
            Remark::Sum { index, .. } | Remark::Damage { index } | Remark::Reach { index } => index,
            _ => 0,
        });
    }
    Some(match Named::parse(name, 0)? {
        Named::Claim(_) => 0,
        Named::Base(base) => base.point.index,
        Named::Log(object) => object.last(),
    })
}

/// Whether `later` has a shorter retention than `earlier`, and has been restorable for that long.
fn has_outlived(catalog: &Catalog, lines: &Lines, later: u32, earlier: u32) -> bool {
    let timeline = catalog.timeline(later);
    let age_ms = catalog
        .stored_ms
        .saturating_sub(crate::plan::start_ms(timeline));
    let is_over = |ms| ms <= age_ms && Some(ms) < lines.retention_ms(earlier);
    timeline.is_restorable() && lines.retention_ms(later).is_some_and(is_over)
}

/// The last entry of a timeline that a later one has too. Fails if the timeline must stay as it is.
fn shared_past(catalog: &Catalog, lines: &Lines, timeline: u32) -> Result<Option<u64>> {
    let refused = |reason: &str| {
        Err(ArchiveError::new(
            Kind::Target,
            format!("timeline {timeline} {reason}"),
        ))
    };
    let others = || catalog.timelines.iter().filter(|it| *it.0 != timeline);
    if !catalog.timelines.contains_key(&timeline) {
        return refused("does not exist: `rusdutl backup list` shows the numbers");
    }
    if catalog.timeline(timeline).has_data() && !others().any(|it| it.1.is_restorable()) {
        return refused(
            "is the only backup in the archive: wait until another timeline is restorable",
        );
    }
    let later = others().filter(|it| *it.0 > timeline && it.1.has_data());
    if catalog.timeline(timeline).has_data()
        && later
            .clone()
            .any(|it| lines.is_past_of(catalog, *it.0, timeline))
    {
        let mut heirs = later.filter(|it| lines.contained(catalog, *it.0, timeline) > 0);
        if heirs.all(|it| has_outlived(catalog, lines, *it.0, timeline)) {
            return Ok(None);
        }
        return refused(
            "has only the past of a later timeline: it stays for that one's --backup-retention",
        );
    }
    Ok(later
        .map(|it| lines.contained(catalog, *it.0, timeline))
        .max())
}

/// The shared part of a pack that also has entries after `contained`, unless other objects have that part.
fn shared_prefix(
    store: &dyn Objects,
    keys: &Identities,
    (claim, timeline): (Claim, &Timeline),
    contained: u64,
) -> Result<Option<(LogObject, Bytes)>> {
    let mut common = timeline.clone();
    common.logs.retain(|it| it.last() <= contained);
    let is_needed = |pack: &&LogObject| {
        pack.shape == Shape::Pack
            && (pack.after + 1..pack.last()).contains(&contained)
            && timeline.bases.iter().any(|it| it.point.index < contained)
            && common.chain(pack.after).last().map(LogObject::last) != Some(contained)
    };
    let Some(pack) = timeline.logs.iter().find(is_needed) else {
        return Ok(None);
    };
    match segment::prefix(store, keys, (claim, *pack), contained) {
        // Its points are lost already, and the plan shows that they go.
        Err(error) if error.kind == Kind::Damaged => Ok(None),
        prefix => prefix
            .map_err(|it| it.and("It has writes that a later timeline shares, which must stay")),
    }
}

/// The last restorable entry that needs no object beyond `contained`.
fn restorable_through(mut timeline: Timeline, contained: u64) -> Option<u64> {
    timeline.bases.retain(|it| it.point.index <= contained);
    timeline.logs.retain(|it| it.last() <= contained);
    timeline.windows().last().map(|it| it.end.index)
}

/// Visits one of the [`PARTS`] of a timeline.
fn scan(
    store: &dyn Objects,
    (timeline, part): (u32, &str),
    mut visit: impl FnMut(&[Listed]) -> Result<()>,
) -> Result<()> {
    let prefix = format!("{timeline:08}/{part}");
    Pages::new(store).scan(&prefix, &format!("{prefix}0"), &mut |rows, _| {
        visit(rows).map(|()| true)
    })
}

fn delete<'a>(
    store: &dyn Objects,
    objects: impl Iterator<Item = &'a Listed>,
    progress: &dyn Fn(u64),
) -> Result<()> {
    for batch in Vec::from_iter(objects).chunks(BATCH_OBJECTS) {
        store.delete(&Vec::from_iter(batch.iter().map(|it| it.name.clone())))?;
        progress(batch.iter().map(|it| it.bytes).sum());
    }
    Ok(())
}

impl Removal {
    /// Reads the archive, and changes nothing. It needs a key only to split an encrypted pack.
    pub fn plan(store: &dyn Objects, keys: &Identities, timeline: u32) -> Result<Self> {
        let mut lister = Lister::new(store);
        let mut inventory = lister.outline(&BTreeMap::new())?;
        // A long listing must not make the uploads at its start look old.
        let now_ms = store.clock().unwrap_or_else(time::now_ms);
        lister.add_all(&mut inventory)?;
        let before = inventory.catalog;
        let lines = Lines::read(store, &before, &Lines::default())?;
        let contained = shared_past(&before, &lines, timeline)?.unwrap_or(0);
        let (claim, own) = (lines.claim(timeline), before.timeline(timeline));
        let prefix = claim.map_or(Ok(None), |it| {
            shared_prefix(store, keys, (it, own), contained)
        })?;
        let mut rest = own.clone();
        rest.logs.extend(prefix.iter().map(|it| it.0));
        rest.sort();
        let shared = restorable_through(rest.clone(), contained);
        let tip = own.tip().max(claim.map(|it| it.start));
        let mut plan = Self {
            description: lines.describe(&before, timeline),
            objects: Vec::new(),
            total: (0, 0),
            lost: own.windows(),
            kept: Vec::new(),
            open: Vec::new(),
            timeline,
            live_for_ms: lines.live_for_ms(&before, timeline, now_ms),
            shared,
            tip: tip.map_or(0, |it| it.point.index),
            followed: lines.followed(&before, timeline),
            stored_ms: 0,
            prefix: prefix.filter(|it| Some(it.0.last()) <= shared),
        };
        for part in PARTS {
            scan(store, (timeline, part), |rows| {
                rows.iter().for_each(|it| plan.count(it));
                Ok(())
            })?;
        }
        rest.bases.retain(|it| !plan.goes(&it.name()));
        rest.logs.retain(|it| !plan.goes(&it.name()));
        let mut after = before;
        after.timelines.insert(timeline, rest);
        (plan.kept, plan.open) = (after.windows(), lines.open(&after));
        plan.lost.retain(|it| !plan.kept.contains(it));
        if let Some((first, last)) = plan
            .lost
            .first_mut()
            .zip(after.timeline(timeline).windows().last())
        {
            first.start = first.start.max(last.end);
        }
        Ok(plan)
    }

    /// Fails if a cluster may still upload to the timeline. That cluster would lose its backup.
    pub fn check_not_live(&self) -> Result<()> {
        let Some(left_ms) = self.live_for_ms else {
            return Ok(());
        };
        let text = format!(
            "nothing was deleted, because timeline {} is live: a cluster has just uploaded to it. Check the number. If \
             that cluster's backup should go, stop the cluster or give it another --backup-url. Without a further \
             upload, the timeline can be removed in {} s",
            self.timeline,
            left_ms / 1_000 + 1
        );
        Err(ArchiveError::new(Kind::Target, text))
    }

    /// Whether an object of the timeline goes.
    fn goes(&self, name: &str) -> bool {
        if let Some((_, index)) = intent::parse(name) {
            return index < self.tip || Some(index) <= self.shared;
        }
        // A copy that has made no write has gone on only by its heartbeats.
        let point = match Named::parse(name, 0) {
            Some(Named::Base(base)) => Some(base.point),
            Some(Named::Log(object)) if object.after == object.last() => Some(object.tip.point),
            _ => None,
        };
        position(name) > self.shared || point.map(|it| (it.index, it.time_ms)) > self.followed
    }

    fn count(&mut self, listed: &Listed) {
        if self.goes(&listed.name) {
            self.total = (self.total.0 + 1, self.total.1.saturating_add(listed.bytes));
            self.stored_ms = self.stored_ms.max(listed.stored_ms);
            if self.objects.len() < NAMES_MAX {
                self.objects.push(listed.clone());
            }
        }
    }

    /// Deletes the planned objects of one of the [`PARTS`].
    fn delete_part(&self, store: &dyn Objects, part: &str, progress: &dyn Fn(u64)) -> Result<()> {
        if self.total.0 <= NAMES_MAX as u64 {
            return delete(
                store,
                self.objects.iter().filter(|it| it.name.contains(part)),
                progress,
            );
        }
        let is_planned = |it: &&Listed| it.stored_ms <= self.stored_ms && self.goes(&it.name);
        scan(store, (self.timeline, part), |rows| {
            delete(store, rows.iter().filter(is_planned), progress)
        })
    }

    /// Seals the timeline, and deletes the planned data and no other. `progress` is told the bytes deleted. After an
    /// interruption, a new plan has the rest.
    pub fn perform(&self, store: &dyn Objects, progress: &dyn Fn(u64)) -> Result<()> {
        let number = self.timeline;
        let [intents, data @ .., claim] = PARTS;
        // A store that is full takes no seal, and no upload either. A timeline that goes whole needs none later.
        let sealed = Intent::seal(store, number, self.tip);
        if self.shared.is_some() {
            sealed?;
        }
        if Lister::new(store).has_log_after(number, self.tip)? {
            let text = format!(
                "nothing was deleted, because timeline {number} has got new writes: stop the cluster that uploads to \
                 it, and check `rusdutl backup list`"
            );
            return Err(ArchiveError::new(Kind::Unavailable, text));
        }
        if let Some((object, bytes)) = &self.prefix {
            store.create_once(&object.name(), bytes.clone())?;
        }
        self.delete_part(store, intents, progress)?;
        // Members have recorded how far they share this timeline, so it must not get other entries at those indexes.
        if let Some(index) = self.shared {
            Intent::seal(store, number, index)?;
        }
        for part in data {
            self.delete_part(store, part, progress)?;
        }
        // The number of a timeline that goes whole can be claimed again, so its seal goes too.
        if self.shared.is_none() {
            let is_intent = |it: &&Listed| intent::parse(&it.name).is_some();
            scan(store, (number, intents), |rows| {
                delete(store, rows.iter().filter(is_intent), &|_| {})
            })?;
        }
        self.delete_part(store, claim, progress)?;
        let catalog = Lister::new(store).outline(&BTreeMap::new())?.catalog;
        let end = Lines::default().end(&catalog, number).index;
        if catalog.timelines.contains_key(&number) && Some(end) > self.shared {
            let text = format!(
                "timeline {number} still has objects: stop the cluster that uploads to it, or wait until the store's \
                 locks have expired, and repeat the command"
            );
            return Err(ArchiveError::new(Kind::Unavailable, text));
        }
        Ok(())
    }
}
