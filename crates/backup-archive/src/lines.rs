//! Lines of history: how the timelines of an archive descend from each other.
//!
//! A claim has a link to each earlier timeline that it follows. A timeline is *open* until a later one follows its
//! end, and it opens again if it goes on. Each open timeline ends a *line*. An archive with two lines has *forked*.

use crate::{ArchiveError, Catalog, Claim, Kind, Objects, Point, Result, Shape};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The clocks of a member and the store may differ by this much.
const SKEW_MS: u64 = 10_000;
/// In a link, this number stands for any archive that the URL has had before.
const FORMER_ARCHIVE: u32 = 0;

/// What a timeline says about an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    timeline: u32,
    /// The later one's data has the earlier one's entries through this index. It decides what retention may delete.
    contains: u64,
    /// The index and the time at which the earlier one is taken to have ended. It decides what a restore prefers.
    follows: (u64, u64),
}

/// The links of one timeline, including those of its ancestors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descent {
    links: Vec<Link>,
    /// That of the member which made the claim.
    retention_ms: Option<u64>,
    /// The upload interval of that member. The claim stores it beside the descent, whose checksum 2.0.0 computes
    /// from the fields that it knows.
    #[serde(skip)]
    pub(crate) interval_ms: Option<u64>,
}

impl Descent {
    /// No links, for a cluster with this retention and upload interval. A retention of None is for ever.
    pub fn new(retention_ms: Option<u64>, interval_ms: Option<u64>) -> Self {
        Self {
            links: Vec::new(),
            retention_ms,
            interval_ms,
        }
    }

    fn link(&self, timeline: u32) -> Link {
        let found = self.links.iter().find(|it| it.timeline == timeline);
        found.copied().unwrap_or_default()
    }

    fn add(&mut self, timeline: u32, contains: u64, follows: (u64, u64)) {
        let known = self.link(timeline);
        self.links.retain(|it| it.timeline != timeline);
        self.links.push(Link {
            timeline,
            contains: contains.max(known.contains),
            follows: follows.max(known.follows),
        });
    }

    /// Takes the place of a timeline that ends by this index and time, without containing its data.
    pub fn replace(&mut self, timeline: u32, end: (u64, u64)) {
        self.add(timeline, 0, end);
    }

    /// Records an operator's command to use this archive, even if the members have had another at its URL.
    pub fn replace_former_archive(&mut self) {
        self.replace(FORMER_ARCHIVE, (0, 0));
    }

    /// Continues the data that a timeline had at the entry `through`.
    pub fn inherit(&mut self, lines: &Lines, catalog: &Catalog, timeline: u32, through: u64) {
        self.add(
            timeline,
            through,
            (through, lines.end(catalog, timeline).time_ms),
        );
        if lines
            .claim(timeline)
            .is_none_or(|it| it.start.point.index <= through)
        {
            for (&earlier, _) in catalog.timelines.range(..timeline) {
                let link = lines.link(catalog, timeline, earlier);
                self.add(earlier, link.contains, link.follows);
            }
        }
    }
}

#[derive(Clone, Debug)]
struct Read {
    stored_ms: Option<u64>,
    found: Result<(Claim, Option<Descent>)>,
}

/// The claims of an archive.
#[derive(Clone, Debug, Default)]
pub struct Lines(BTreeMap<u32, Read>);

impl Lines {
    /// Reads the claims of a listing. Those in `known` are reused if their objects have not changed.
    pub fn read(objects: &dyn Objects, catalog: &Catalog, known: &Self) -> Result<Self> {
        let mut lines = Self::default();
        for (&number, timeline) in &catalog.timelines {
            let stored_ms = timeline.claimed_ms;
            let cached = known
                .0
                .get(&number)
                .filter(|it| it.stored_ms == stored_ms && it.found.is_ok());
            let found = cached.map_or_else(
                || Claim::read_with_descent(objects, number),
                |it| it.found.clone(),
            );
            match found {
                Err(error) if !matches!(error.kind, Kind::Missing | Kind::Damaged) => {
                    return Err(error);
                }
                found => lines.0.insert(number, Read { stored_ms, found }),
            };
        }
        Ok(lines)
    }

    /// Makes the next [`read`](Self::read) fetch this claim again.
    pub fn forget(&mut self, timeline: u32) {
        self.0.remove(&timeline);
    }

    /// The claim of a timeline, unless it is missing or damaged.
    pub fn claim(&self, timeline: u32) -> Option<Claim> {
        Some(self.0.get(&timeline)?.found.as_ref().ok()?.0)
    }

    fn descent(&self, timeline: u32) -> Option<&Descent> {
        self.0.get(&timeline)?.found.as_ref().ok()?.1.as_ref()
    }

    /// The retention with which a timeline was claimed, if that is known. `u64::MAX`: for ever.
    pub fn retention_ms(&self, timeline: u32) -> Option<u64> {
        Some(self.descent(timeline)?.retention_ms.unwrap_or(u64::MAX))
    }

    /// The upload interval with which a timeline was claimed, if that is known.
    pub fn interval_ms(&self, timeline: u32) -> Option<u64> {
        self.descent(timeline)?.interval_ms
    }

    /// Whether a timeline is known to have been claimed without `--take-over`.
    pub fn is_automatic(&self, timeline: u32) -> bool {
        let descent = self.descent(timeline);
        descent.is_some_and(|it| it.links.iter().all(|link| link.timeline != FORMER_ARCHIVE))
    }

    /// Fails if the claim of a timeline is damaged.
    pub fn check_claim(&self, timeline: u32) -> Result<()> {
        match self.0.get(&timeline).map(|it| &it.found) {
            Some(Err(error)) if error.kind == Kind::Damaged => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// The last point that any object of a timeline names.
    pub fn end(&self, catalog: &Catalog, number: u32) -> Point {
        let (timeline, start) = (
            catalog.timeline(number),
            self.claim(number).map(|it| it.start),
        );
        let tip = timeline.tip().max(start).map(|it| it.point);
        tip.max(timeline.bases.last().map(|it| it.point))
            .unwrap_or_default()
    }

    /// A claim that is lost, or is of release 1.0.0 or earlier, has no links. It follows the timelines that had no
    /// write after its start, and those that it calls its own history. It is not known to contain any.
    fn link(&self, catalog: &Catalog, later: u32, earlier: u32) -> Link {
        if let Some(descent) = self.descent(later) {
            return descent.link(earlier);
        }
        let (claim, objects) = (self.claim(later), catalog.timeline(later));
        let first = claim
            .map(|it| it.start.point)
            .or(objects.bases.first().map(|it| it.point));
        let start_ms = first.map_or(u64::MAX, |it| it.time_ms);
        // A time after the newest object's was stamped by a wrong clock.
        let is_after =
            |time_ms| start_ms < time_ms && time_ms <= catalog.stored_ms.saturating_add(SKEW_MS);
        let mut logs = catalog.timeline(earlier).logs.iter();
        let went_on = logs.any(|it| it.shape != Shape::Idle && is_after(it.tip.point.time_ms));
        let is_gap = claim
            .zip(self.claim(earlier))
            .is_some_and(|(one, other)| one.id >> 32 == other.id >> 32);
        let end = if went_on && !is_gap {
            Point::default()
        } else {
            self.end(catalog, earlier)
        };
        Link {
            timeline: earlier,
            contains: 0,
            follows: (end.index, end.time_ms),
        }
    }

    /// Whether `later` follows the present end of `earlier`.
    pub(crate) fn follows(&self, catalog: &Catalog, later: u32, earlier: u32) -> bool {
        let end = self.end(catalog, earlier);
        later > earlier && (end.index, end.time_ms) <= self.link(catalog, later, earlier).follows
    }

    /// Whether `later` has sealed `earlier`. Only the cluster that wrote a timeline seals it.
    pub(crate) fn has_sealed(&self, catalog: &Catalog, later: u32, earlier: u32) -> bool {
        self.link(catalog, later, earlier).follows.1 == u64::MAX
    }

    /// The last index and time of a timeline that any later one follows.
    pub(crate) fn followed(&self, catalog: &Catalog, earlier: u32) -> Option<(u64, u64)> {
        let later = catalog.timelines.keys().filter(|it| **it > earlier);
        later
            .map(|it| self.link(catalog, *it, earlier).follows)
            .max()
    }

    /// The index through which the data of `later` has the entries of `earlier`.
    pub(crate) fn contained(&self, catalog: &Catalog, later: u32, earlier: u32) -> u64 {
        self.link(catalog, later, earlier).contains
    }

    /// The open timelines that have data, in ascending order.
    pub fn open(&self, catalog: &Catalog) -> Vec<u32> {
        let with_data = || {
            catalog
                .timelines
                .iter()
                .filter(|it| it.1.has_data())
                .map(|it| *it.0)
        };
        let is_open = |earlier: &u32| {
            !with_data()
                .rev()
                .any(|later| self.follows(catalog, later, *earlier))
        };
        with_data().filter(is_open).collect()
    }

    /// The open timelines of the lines beside that of `own`.
    pub(crate) fn others(&self, catalog: &Catalog, own: u32) -> impl Iterator<Item = u32> {
        let open = self.open(catalog).into_iter();
        open.filter(move |it| *it != own && !self.follows(catalog, own, *it))
    }

    /// The number of lines beside that of `own`. A later claim without data counts, because it stops a restore too.
    pub fn forks(&self, catalog: &Catalog, own: u32) -> usize {
        self.others(catalog, own).count().max(usize::from(
            catalog.timelines.keys().next_back() > Some(&own),
        ))
    }

    /// The time from which another line still needs the past that it shares with `own`, by its own retention.
    pub fn needed_from_ms(&self, catalog: &Catalog, own: u32, now_ms: u64) -> Option<u64> {
        let needed = |(&other, read): (&u32, &Read)| {
            let (claim, descent) = read.found.as_ref().ok()?;
            let Descent {
                links,
                retention_ms,
                ..
            } = descent.as_ref()?;
            let is_shared = |it: &Link| {
                it.contains > 0
                    && (it.timeline == own || self.is_past_of(catalog, own, it.timeline))
            };
            let from_ms = now_ms.saturating_sub(retention_ms.unwrap_or(u64::MAX));
            let is_other = other != own && !self.follows(catalog, own, other);
            (is_other && from_ms <= claim.start.point.time_ms && links.iter().any(is_shared))
                .then_some(from_ms)
        };
        self.0.iter().filter_map(needed).min()
    }

    /// Whether `earlier` has ended, and has no write that the data of `own` lacks.
    pub fn is_past_of(&self, catalog: &Catalog, own: u32, earlier: u32) -> bool {
        let is_contained = self.follows(catalog, own, earlier)
            && self.end(catalog, earlier).index <= self.contained(catalog, own, earlier);
        earlier < own && (is_contained || !catalog.timeline(earlier).has_data())
    }

    /// The ended timelines that no cluster will delete.
    pub fn abandoned(&self, catalog: &Catalog) -> Vec<u32> {
        let open = self.open(catalog);
        let is_kept = |it: &u32| {
            open.iter()
                .all(|own| own != it && !self.is_past_of(catalog, *own, *it))
        };
        let with_data = catalog.timelines.iter().filter(|it| it.1.has_data());
        with_data.map(|it| *it.0).filter(is_kept).collect()
    }

    /// Names a timeline for the operator.
    pub fn describe(&self, catalog: &Catalog, number: u32) -> String {
        let origin = self
            .claim(number)
            .map(|it| format!(" of cluster {:x}, from {}", it.cluster, it.start.point));
        format!(
            "timeline {number}{} to {}",
            origin.unwrap_or_default(),
            self.end(catalog, number)
        )
    }

    /// Fails if there is more than one of these timelines.
    pub(crate) fn check_single(&self, catalog: &Catalog, timelines: &[u32]) -> Result<()> {
        if timelines.len() < 2 {
            return Ok(());
        }
        let listed: Vec<_> = timelines
            .iter()
            .map(|it| self.describe(catalog, *it))
            .collect();
        let text = format!(
            "the archive has forked, and no timeline has all writes: {}. A member's metric rusd_backup_timeline \
             shows its own. Choose one with --timeline",
            listed.join("; ")
        );
        Err(ArchiveError::new(Kind::Target, text))
    }
}
