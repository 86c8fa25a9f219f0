//! Removes a line of history on an operator's command. The past that another line shares with it stays.

use crate::names::{Named, claim_name};
use crate::{
    ArchiveError, Catalog, Claim, Identities, Intent, Inventory, Kind, Lines, Listed, LogObject,
    Note, Objects, Remark, Result, Shape, Timeline, Window, intent, segment,
};
use bytes::Bytes;

/// The objects of one request to delete.
const BATCH_OBJECTS: usize = 1_000;

/// What the removal of a timeline deletes, and what it leaves.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Removal {
    /// The timeline, in words.
    pub description: String,
    /// The objects that go, in the order of their deletion.
    pub objects: Vec<Listed>,
    /// The points that go. The first point of one stays if a window in `kept` ends there.
    pub lost: Vec<Window>,
    /// The windows that the archive has afterwards.
    pub kept: Vec<Window>,
    /// The timelines that are open afterwards.
    pub open: Vec<u32>,
    timeline: u32,
    /// The last entry that stays, if any does.
    shared: Option<u64>,
    /// The last entry of its log.
    tip: u64,
    /// The shared part of a pack that goes.
    prefix: Option<(LogObject, Bytes)>,
}

/// The timeline of an object other than an intent, and the last entry that it has or tells of.
fn position(listed: &Listed) -> Option<(u32, u64)> {
    if let Some(note) = Note::parse(&listed.name) {
        return Some(match note.remark {
            Remark::Sum { index, .. } | Remark::Damage { index } | Remark::Reach { index } => {
                (note.timeline, index)
            }
            _ => (note.timeline, 0),
        });
    }
    match Named::parse(&listed.name, listed.bytes) {
        Some(Named::Claim(number)) => Some((number, 0)),
        Some(Named::Base(base)) => Some((base.timeline, base.point.index)),
        Some(Named::Log(object)) => Some((object.timeline, object.last())),
        None => None,
    }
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

/// The log goes late, so that an interrupted removal does not look complete.
fn deletion_order(listed: &Listed) -> (usize, String) {
    let kinds = ["/intent/", "/note/", "/base/", "/log/"];
    let kind = kinds.iter().position(|it| listed.name.contains(it));
    (kind.unwrap_or(kinds.len()), listed.name.clone())
}

impl Removal {
    /// Reads the archive, and changes nothing. It needs a key only to split an encrypted pack.
    pub fn plan(store: &dyn Objects, keys: &Identities, timeline: u32) -> Result<Self> {
        let mut listing = store.list(None)?;
        let before = Catalog::new(listing.clone());
        let lines = Lines::read(store, &before, &Lines::default())?;
        let contained = shared_past(&before, &lines, timeline)?.unwrap_or(0);
        let (claim, own) = (lines.claim(timeline), before.timeline(timeline));
        let prefix = claim.map_or(Ok(None), |it| {
            shared_prefix(store, keys, (it, own), contained)
        })?;
        listing.extend(prefix.iter().map(|(it, _)| Listed {
            name: it.name(),
            bytes: it.bytes,
            stored_ms: before.stored_ms,
        }));
        let shared = restorable_through(
            Catalog::new(listing.clone()).timeline(timeline).clone(),
            contained,
        );
        let tip = own.tip().max(claim.map(|it| it.start));
        let tip = tip.map_or(0, |it| it.point.index);
        // A copy that has made no write has gone on only by its heartbeats.
        let is_late = |it: &Listed| {
            let point = match Named::parse(&it.name, it.bytes) {
                Some(Named::Base(base)) => base.point,
                Some(Named::Log(object)) if object.after == object.last() => object.tip.point,
                _ => return false,
            };
            let mut numbers = before.timelines.keys();
            !numbers.any(|later| lines.follows_point(&before, *later, timeline, point))
        };
        let goes = |it: &Listed| match intent::parse(&it.name) {
            Some(at) => at.0 == timeline && (at.1 < tip || Some(at.1) <= shared),
            None => position(it)
                .is_some_and(|at| at.0 == timeline && (Some(at.1) > shared || is_late(it))),
        };
        let (mut objects, rest): (Vec<_>, Vec<_>) = listing.into_iter().partition(goes);
        objects.sort_by_cached_key(deletion_order);
        let after = Catalog::new(rest);
        let (kept, mut lost) = (after.windows(), before.timeline(timeline).windows());
        lost.retain(|it| !kept.contains(it));
        if let Some((first, last)) = lost
            .first_mut()
            .zip(after.timeline(timeline).windows().last())
        {
            first.start = first.start.max(last.end);
        }
        Ok(Self {
            description: lines.describe(&before, timeline),
            objects,
            lost,
            kept,
            open: lines.open(&after),
            timeline,
            shared,
            tip,
            prefix,
        })
    }

    /// Seals the timeline, and deletes the planned data and no other. `progress` is told the bytes deleted. After an
    /// interruption, a new plan has the rest.
    pub fn perform(&self, store: &dyn Objects, progress: &dyn Fn(u64)) -> Result<()> {
        let number = self.timeline;
        let delete = |objects: &[Listed]| -> Result<()> {
            for batch in objects.chunks(BATCH_OBJECTS) {
                store.delete(&Vec::from_iter(batch.iter().map(|it| it.name.clone())))?;
                progress(batch.iter().map(|it| it.bytes).sum());
            }
            Ok(())
        };
        // A store that is full takes no seal, and no upload either. A timeline that goes whole needs none later.
        let sealed = Intent::seal(store, number, self.tip);
        if self.shared.is_some() {
            sealed?;
        }
        let listed = Inventory::new(store.list(None)?);
        let tip = listed.catalog.timeline(number).tip();
        if tip.is_some_and(|it| it.point.index > self.tip) {
            let text = format!(
                "nothing was deleted, because timeline {number} has got new writes: stop the cluster that uploads to \
                 it, and check `rusdutl backup list`"
            );
            return Err(ArchiveError::new(Kind::Unavailable, text));
        }
        if let Some((object, bytes)) = &self.prefix {
            store.create_once(&object.name(), bytes.clone())?;
        }
        let count = self
            .objects
            .partition_point(|it| intent::parse(&it.name).is_some());
        let (intents, rest) = self.objects.split_at(count);
        let (data, claim) = rest.split_at(rest.partition_point(|it| it.name != claim_name(number)));
        delete(intents)?;
        // Members have recorded how far they share this timeline, so it must not get other entries at those indexes.
        if let Some(index) = self.shared {
            Intent::seal(store, number, index)?;
        }
        delete(data)?;
        // The number of a timeline that goes whole can be claimed again, so its seal goes too.
        if self.shared.is_none() {
            store.delete(&listed.intents_through(number, u64::MAX))?;
        }
        delete(claim)?;
        let catalog = Catalog::new(store.list(None)?);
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
