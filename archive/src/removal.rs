//! Removes a line of history on an operator's command. The past that another line shares with it stays.

use crate::names::{Named, claim_name};
use crate::{
    ArchiveError, Catalog, Intent, Kind, Lines, Listed, Note, Objects, Remark, Result, Window,
    intent,
};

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
}

/// The timeline of an object that rusd writes, and the last entry that it has or tells of.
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
        None => intent::parse(&listed.name).map(|(number, _)| (number, u64::MAX)),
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

/// The last restorable entry of a timeline that a later one has too. Fails if the timeline must stay as it is.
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
    let contained = later
        .map(|it| lines.contained(catalog, *it.0, timeline))
        .max()
        .unwrap_or(0);
    let mut common = catalog.timeline(timeline).clone();
    common.bases.retain(|it| it.point.index <= contained);
    common.logs.retain(|it| it.last() <= contained);
    Ok(common.windows().last().map(|it| it.end.index))
}

impl Removal {
    /// Lists the archive, and changes nothing.
    pub fn plan(store: &dyn Objects, timeline: u32) -> Result<Self> {
        let listing = store.list(None)?;
        let before = Catalog::new(listing.clone());
        let lines = Lines::read(store, &before, &Lines::default())?;
        let shared = shared_past(&before, &lines, timeline)?;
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
        let goes = |it: &Listed| {
            position(it).is_some_and(|at| at.0 == timeline && (Some(at.1) > shared || is_late(it)))
        };
        let (mut objects, rest): (Vec<_>, Vec<_>) = listing.into_iter().partition(goes);
        // The log goes last, so that an interrupted removal does not look complete.
        objects.sort_by_cached_key(|it| {
            (
                it.name == claim_name(timeline),
                it.name.contains("/log/"),
                it.name.clone(),
            )
        });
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
        })
    }

    /// Deletes the planned objects and no others. `progress` is told the bytes deleted.
    pub fn perform(&self, store: &dyn Objects, progress: &dyn Fn(u64)) -> Result<()> {
        for batch in self.objects.chunks(BATCH_OBJECTS) {
            store.delete(&Vec::from_iter(batch.iter().map(|it| it.name.clone())))?;
            progress(batch.iter().map(|it| it.bytes).sum());
        }
        let (catalog, number) = (Catalog::new(store.list(None)?), self.timeline);
        let end = Lines::default().end(&catalog, number).index;
        if catalog.timelines.contains_key(&number) && Some(end) > self.shared {
            let text = format!(
                "timeline {number} still has objects: stop the cluster that uploads to it, or wait until the store's \
                 locks have expired, and repeat the command"
            );
            return Err(ArchiveError::new(Kind::Unavailable, text));
        }
        // Members have recorded how far they share this timeline, so it must not get other entries at those indexes.
        self.shared
            .map_or(Ok(()), |index| Intent::seal(store, number, index).map(drop))
    }
}
