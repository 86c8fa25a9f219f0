//! A listing as timelines, and the windows in which they are restorable.

use crate::names::Named;
use crate::{ArchiveError, Base, Kind, Listed, LogObject, Point, Result, Shape, Tip, time};
use std::collections::BTreeMap;

/// The objects of an archive. Names that rusd does not write are left out, and so are never deleted.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// By their numbers.
    pub timelines: BTreeMap<u32, Timeline>,
    /// When the newest object was written, by the store's clock.
    pub stored_ms: u64,
}

/// The objects of one timeline.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// When its claim was written, by the store's clock. None if it is missing.
    pub claimed_ms: Option<u64>,
    /// When a cluster last uploaded to it, by the store's clock. None if it has no object.
    pub(crate) uploaded_ms: Option<u64>,
    /// In the order of their points.
    pub bases: Vec<Base>,
    /// In the order of their first entries.
    pub logs: Vec<LogObject>,
}

/// A range of states, each of which is restorable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Its timeline.
    pub timeline: u32,
    /// The oldest state, which a base snapshot holds.
    pub start: Point,
    /// The newest.
    pub end: Point,
}

/// The state to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The last one that was uploaded.
    Newest,
    /// The one at this time.
    Time(u64),
    /// The one directly after the write that made this revision.
    Revision(i64),
}

impl Timeline {
    pub(crate) fn sort(&mut self) {
        self.bases.sort_by_key(|it| (it.point, it.is_encrypted));
        self.logs
            .sort_by_key(|it| (it.after, std::cmp::Reverse(it.rank())));
        self.logs.dedup();
    }

    /// The end of its log. None without log objects.
    pub fn tip(&self) -> Option<Tip> {
        self.logs.iter().map(|object| object.tip).max()
    }

    /// The fewest objects that hold the entries after `index`, up to the first entry that is missing.
    pub fn chain(&self, mut index: u64) -> Vec<LogObject> {
        let (mut chain, mut rest) = (Vec::new(), self.logs.iter().peekable());
        loop {
            let reachable = std::iter::from_fn(|| rest.next_if(|object| object.after <= index));
            let best = reachable.max_by_key(|object| object.rank());
            match best.filter(|object| object.last() > index) {
                Some(object) => chain.push(*object),
                None => return chain,
            }
            index = chain.last().map_or(index, LogObject::last);
        }
    }

    /// Its windows, oldest first. There is more than one if entries are missing.
    pub fn windows(&self) -> Vec<Window> {
        let mut windows: Vec<Window> = Vec::new();
        let mut points = Vec::from_iter(self.logs.iter().map(|object| object.tip.point));
        points.extend(self.bases.iter().map(|base| base.point));
        points.sort();
        let (mut points, mut end) = (points.into_iter().peekable(), Point::default());
        for base in &self.bases {
            let start = base.point;
            if windows.last().is_some_and(|it| it.end.index >= start.index) {
                continue;
            }
            let chain = self.chain(start.index);
            end.index = chain.last().map_or(start.index, LogObject::last);
            // The last object may know less than an earlier one, if it ends between two marks.
            while let Some(point) = points.next_if(|point| point.index <= end.index) {
                end.time_ms = end.time_ms.max(point.time_ms);
                end.revision = end.revision.max(point.revision);
            }
            windows.push(Window {
                timeline: base.timeline,
                start,
                end,
            });
        }
        windows
    }

    /// Fails if the log continues after a window, which means that an object is missing.
    pub fn check_end(&self, window: &Window) -> Result<()> {
        let end = window.end;
        let Some(next) = self.logs.iter().find(|object| object.after > end.index) else {
            return Ok(());
        };
        let (first, last, name) = (end.index + 1, next.after, next.name());
        let text = format!(
            "the object with the log entries {first} to {last} is missing before {name}. The last restorable state \
             before it is {end}"
        );
        Err(ArchiveError::new(Kind::Damaged, text))
    }

    /// Whether the end of its log is restorable.
    pub fn is_restorable(&self) -> bool {
        let windows = self.windows();
        windows.last().is_some_and(|it| self.check_end(it).is_ok())
    }

    /// Whether it holds more than a claim.
    pub fn has_data(&self) -> bool {
        !self.bases.is_empty() || !self.logs.is_empty()
    }

    /// The size of its objects.
    pub fn bytes(&self) -> u64 {
        let logs = self.logs.iter().map(|object| object.bytes);
        logs.chain(self.bases.iter().map(|base| base.bytes)).sum()
    }

    /// The base from which a target in the window needs the least replay.
    fn base_for(&self, window: &Window, target: Target) -> Option<Base> {
        let range = window.start.index..=window.end.index;
        let mut bases = self.bases.iter();
        let mut inside = bases.by_ref().filter(|it| range.contains(&it.point.index));
        let first = inside.next();
        let later = inside.rfind(|base| match target {
            Target::Newest => true,
            Target::Time(time_ms) => base.point.time_ms <= time_ms,
            Target::Revision(revision) => base.point.revision < revision,
        });
        later.or(first).copied()
    }
}

impl Window {
    fn contains(&self, target: Target) -> bool {
        let (start, end) = (self.start, self.end);
        match target {
            Target::Newest => true,
            Target::Time(time_ms) => (start.time_ms..=end.time_ms).contains(&time_ms),
            Target::Revision(revision) => (start.revision..=end.revision).contains(&revision),
        }
    }

    fn ends_before(&self, target: Target) -> bool {
        match target {
            Target::Newest => true,
            Target::Time(time_ms) => self.end.time_ms < time_ms,
            Target::Revision(revision) => self.end.revision < revision,
        }
    }
}

impl Catalog {
    /// Sorts a listing.
    pub fn new(listing: Vec<Listed>) -> Self {
        let mut catalog = Self::default();
        for listed in listing {
            if let Some(named) = Named::parse(&listed.name, listed.bytes) {
                catalog.add(named, listed.stored_ms);
            }
        }
        catalog.timelines.values_mut().for_each(Timeline::sort);
        catalog
    }

    /// The caller sorts the timeline afterwards.
    pub(crate) fn add(&mut self, named: Named, stored_ms: u64) {
        let (number, uploaded_ms) = match named {
            Named::Claim(number) => (number, stored_ms),
            Named::Base(it) => (it.timeline, stored_ms),
            // A later timeline's cluster and a removal write packs too, long after their entries were uploaded.
            Named::Log(it) if it.shape == Shape::Pack => {
                (it.timeline, stored_ms.min(it.tip.point.time_ms))
            }
            Named::Log(it) => (it.timeline, stored_ms),
        };
        let timeline = self.timelines.entry(number).or_default();
        timeline.uploaded_ms = timeline.uploaded_ms.max(Some(uploaded_ms));
        match named {
            Named::Claim(_) => timeline.claimed_ms = Some(stored_ms),
            Named::Base(it) => timeline.bases.push(it),
            Named::Log(it) => timeline.logs.push(it),
        }
        self.stored_ms = self.stored_ms.max(stored_ms);
    }

    /// The windows of all timelines, oldest first.
    pub fn windows(&self) -> Vec<Window> {
        let timelines = self.timelines.values();
        timelines.flat_map(Timeline::windows).collect()
    }

    /// The window that contains a target, and the base to replay from. `only` restricts the search to one timeline.
    pub fn select(&self, target: Target, only: Option<u32>) -> Result<(Window, Base)> {
        let mut timelines = self.timelines.iter();
        let is_wanted = |number: u32| only.is_none_or(|only| only == number);
        let newest = timelines.rfind(|(number, it)| is_wanted(**number) && it.has_data());
        let Some((&number, newest)) = newest else {
            let place = only.map_or("the archive".to_owned(), |it| format!("timeline {it}"));
            let text =
                format!("{place} holds no backup: check the URL, and the log of the members");
            return Err(ArchiveError::new(Kind::Target, text));
        };
        let mut windows = self.windows();
        windows.retain(|window| is_wanted(window.timeline));
        if let Target::Time(time_ms) = target {
            // An earlier timeline that reaches beyond the start of a later one was stamped by a wrong clock.
            let started = windows.iter().filter(|it| it.start.time_ms <= time_ms);
            let current = started.map(|window| window.timeline).max();
            windows.retain(|window| Some(window.timeline) >= current);
        }
        let mut matching = windows.iter().filter(|window| window.contains(target));
        let window = matching.next_back();
        if target == Target::Newest {
            match window.filter(|window| window.timeline == number) {
                Some(window) => newest.check_end(window)?,
                None => return Err(no_base(number, window)),
            }
        }
        let Some(&window) = window else {
            return Err(self.outside(target, &windows));
        };
        let other = matching.rfind(|other| other.timeline != window.timeline);
        if let (Target::Revision(revision), Some(other)) = (target, other) {
            let (one, other) = (other.timeline, window.timeline);
            let text = format!(
                "revision {revision} is in timelines {one} and {other}: choose one with --timeline"
            );
            return Err(ArchiveError::new(Kind::Target, text));
        }
        let base = self.timeline(window.timeline).base_for(&window, target);
        Ok((window, base.ok_or_else(|| no_base(window.timeline, None))?))
    }

    /// The objects of a timeline; none if it does not exist.
    pub fn timeline(&self, number: u32) -> &Timeline {
        static EMPTY: Timeline = Timeline {
            claimed_ms: None,
            uploaded_ms: None,
            bases: Vec::new(),
            logs: Vec::new(),
        };
        self.timelines.get(&number).unwrap_or(&EMPTY)
    }

    fn outside(&self, target: Target, windows: &[Window]) -> ArchiveError {
        let wanted = match target {
            Target::Newest => "the newest state".to_owned(),
            Target::Time(time_ms) => time::show(time_ms),
            Target::Revision(revision) => format!("revision {revision}"),
        };
        let text = format!("{wanted} is outside the restorable windows");
        let error = ArchiveError::new(Kind::Target, text);
        let before = windows.iter().rfind(|window| window.ends_before(target));
        match (before, windows.first()) {
            (Some(window), _) => match self.timeline(window.timeline).check_end(window) {
                Ok(()) => error.and(format!(
                    "The last restorable state before it is {}",
                    window.end
                )),
                Err(hole) => ArchiveError::new(Kind::Damaged, format!("{error}: {hole}")),
            },
            (None, Some(first)) => {
                error.and(format!("The oldest restorable state is {}", first.start))
            }
            (None, None) => error.and("The archive has no base snapshot"),
        }
    }
}

pub(crate) fn no_base(timeline: u32, earlier: Option<&Window>) -> ArchiveError {
    let text = format!("timeline {timeline} has no base snapshot: {timeline:08}/base/ is empty");
    let error = ArchiveError::new(Kind::Damaged, text);
    match earlier {
        Some(Window { timeline, end, .. }) => error.and(format!(
            "The last restorable state is {end}: restore it with `rusdutl backup restore --timeline {timeline}`"
        )),
        None => error,
    }
}
