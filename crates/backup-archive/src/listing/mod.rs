//! Lists only the parts of an archive that a task needs. Under a lock, a bucket gains 175,000 objects a day.
//!
//! An archive that fits in one page is listed whole. Of a larger one, the *outline* has each timeline's claim, its base
//! snapshots, its current notes and the end of its log. A task then adds the log after the base snapshot that it needs.
//! A part of a log that was not listed looks like a hole, so it never makes a point seem restorable.

mod log;
mod pages;
mod sweep;

pub(crate) use log::Folded;
pub(crate) use pages::Pages;
pub use sweep::Sweep;

use crate::inventory::AHEAD_MS_MAX;
use crate::objects::{OBJECTS_MAX, too_many};
use crate::{
    Inventory, Listed, LogObject, Objects, Point, Result, Target, Timeline, log_name_prefix,
};
use std::collections::BTreeMap;

/// The names of all timelines sort between these two.
const DIGITS: (&str, &str) = ("0", ":");

/// Lists for one task. It reuses pages, so a later task needs a new one.
pub struct Lister<'a> {
    pages: Pages<'a>,
}

fn timeline_of(listed: &Listed) -> Option<u32> {
    let (folder, _) = listed.name.split_once('/')?;
    folder
        .parse()
        .ok()
        .filter(|it| *it < u32::MAX && format!("{it:08}") == folder)
}

/// Sorts after the objects of a timeline.
fn end_of(timeline: u32) -> String {
    format!("{timeline:08}/z")
}

fn is_after(point: Point, target: Target) -> bool {
    match target {
        Target::Newest => false,
        Target::Time(time_ms) => point.time_ms > time_ms,
        Target::Revision(revision) => point.revision > revision,
    }
}

fn is_before(point: Point, target: Target) -> bool {
    match target {
        Target::Newest => true,
        Target::Time(time_ms) => point.time_ms < time_ms,
        Target::Revision(revision) => point.revision < revision,
    }
}

impl<'a> Lister<'a> {
    /// It sends no request yet.
    pub fn new(objects: &'a dyn Objects) -> Self {
        Self {
            pages: Pages::new(objects),
        }
    }

    /// The pages that it has read, including empty ones.
    pub fn pages(&self) -> u64 {
        self.pages.count
    }

    /// See the module. The [`Inventory::ends`] of an earlier outline save requests.
    pub fn outline(&mut self, ends: &BTreeMap<u32, u64>) -> Result<Inventory> {
        if let Some(listing) = self.pages.all_after(DIGITS.0)? {
            return Ok(Inventory::new(listing));
        }
        self.add_timelines(Inventory::default(), DIGITS.0.to_owned(), ends)
    }

    /// A timeline's log from the object that ends at a point, its notes on keys, damage and proofs, and all later
    /// timelines.
    pub fn tail(
        &mut self,
        timeline: u32,
        from: Point,
        ends: &BTreeMap<u32, u64>,
    ) -> Result<Inventory> {
        let after =
            log::state_prefix(timeline, from.index, from.revision) + &from.time_ms.to_string();
        if let Some(listing) = self.pages.all_after(&after)? {
            return Ok(Inventory::new(listing));
        }
        let mut inventory = Inventory::default();
        let log = self.pages.log(timeline, (from.index, after), &|_| false)?;
        inventory.set_log(timeline, from.index, log);
        self.add_range(&mut inventory, timeline, "note/", ("a", "reach"))?;
        self.add_timelines(inventory, end_of(timeline), ends)
    }

    /// The last objects of a timeline's log, which probably ends soon after the index `guess`.
    pub fn log_end(&mut self, timeline: u32, guess: u64) -> Result<Timeline> {
        Ok(self.pages.log_end(timeline, &[guess])?.1.timeline())
    }

    /// Whether a timeline has a log object that ends after an index.
    pub fn has_log_after(&mut self, timeline: u32, index: u64) -> Result<bool> {
        let (after, mut is_found) = (log_name_prefix(timeline, index.saturating_add(1)), false);
        self.pages
            .scan(&format!("{timeline:08}/log/"), &after, &mut |rows, _| {
                is_found = rows.iter().any(|it| log::parse(it).is_some());
                Ok(!is_found)
            })?;
        Ok(is_found)
    }

    /// It takes about two requests, however long the logs are.
    pub(crate) fn has_several_timelines(&mut self) -> Result<bool> {
        match self.next_timeline(DIGITS.0)? {
            Some(first) => Ok(self.next_timeline(&end_of(first))?.is_some()),
            None => Ok(false),
        }
    }

    fn next_timeline(&mut self, after: &str) -> Result<Option<u32>> {
        let mut found = None;
        self.pages.scan("", after, &mut |rows, _| {
            let is_next = |it: &u32| end_of(*it).as_str() > after;
            found = rows.iter().filter_map(timeline_of).find(is_next);
            Ok(found.is_none() && rows.iter().all(|it| it.name.as_str() < DIGITS.1))
        })?;
        Ok(found)
    }

    fn add_timelines(
        &mut self,
        mut inventory: Inventory,
        mut after: String,
        ends: &BTreeMap<u32, u64>,
    ) -> Result<Inventory> {
        while let Some(number) = self.next_timeline(&after)? {
            self.add_range(&mut inventory, number, "base/", DIGITS)?;
            let base = inventory
                .catalog
                .timeline(number)
                .bases
                .last()
                .map(|it| it.point);
            let base = base.unwrap_or_default();
            let guesses = [base.index, ends.get(&number).copied().unwrap_or(0)];
            let (from, log) = self.pages.log_end(number, &guesses)?;
            inventory.set_log(number, from, log);
            // A note on the reach of the log matters only if it is about as new as the log's end.
            let tip = inventory.catalog.timeline(number).tip().unwrap_or_default();
            let since_ms = tip
                .point
                .time_ms
                .max(base.time_ms)
                .saturating_sub(AHEAD_MS_MAX);
            self.add_range(&mut inventory, number, "note/", ("a", "reach"))?;
            self.add_range(
                &mut inventory,
                number,
                "",
                (&format!("note/reach-{since_ms}"), "z"),
            )?;
            after = end_of(number);
        }
        inventory.sort();
        Ok(inventory)
    }

    /// Adds the objects between two names in a timeline's folder.
    fn add_range(
        &mut self,
        inventory: &mut Inventory,
        timeline: u32,
        folder: &str,
        (after, before): (&str, &str),
    ) -> Result<()> {
        let prefix = format!("{timeline:08}/{folder}");
        let (before, mut count) = (format!("{prefix}{before}"), 0);
        self.pages
            .scan(&prefix, &format!("{prefix}{after}"), &mut |rows, _| {
                let wanted = &rows[..rows.partition_point(|it| it.name < before)];
                wanted.iter().for_each(|it| inventory.add_current(it));
                count += wanted.len();
                (count <= OBJECTS_MAX)
                    .then_some(wanted.len() == rows.len())
                    .ok_or_else(too_many)
            })
    }

    /// Adds a timeline's log after the index `from`, until an object `is_enough`. Returns whether that was missing.
    pub(crate) fn add_log(
        &mut self,
        inventory: &mut Inventory,
        (timeline, from): (u32, u64),
        is_enough: &dyn Fn(&LogObject) -> bool,
    ) -> Result<bool> {
        let is_missing = !inventory.has_log(timeline, from);
        if is_missing {
            let log =
                self.pages
                    .log(timeline, (from, log_name_prefix(timeline, from)), is_enough)?;
            inventory.set_log(timeline, from, log);
        }
        Ok(is_missing)
    }

    /// Adds the log after a timeline's newest base snapshot. Returns whether that was missing.
    pub fn add_newest(&mut self, inventory: &mut Inventory, timeline: u32) -> Result<bool> {
        let base = inventory.catalog.timeline(timeline).bases.last();
        let from = base.map_or(u64::MAX, |it| it.point.index);
        self.add_log(inventory, (timeline, from), &|_| false)
    }

    /// Adds every log.
    pub(crate) fn add_all(&mut self, inventory: &mut Inventory) -> Result<()> {
        for timeline in inventory.listed_from.clone().into_keys() {
            self.add_log(inventory, (timeline, 0), &|_| false)?;
        }
        Ok(())
    }

    /// Adds what it takes to choose a window for a target, and to replay to it.
    pub(crate) fn add_target(
        &mut self,
        inventory: &mut Inventory,
        target: Target,
        only: Option<u32>,
    ) -> Result<()> {
        let (mut ranges, mut ended) = (Vec::new(), None);
        for (&number, timeline) in &inventory.catalog.timelines {
            let bases = || timeline.bases.iter().map(|it| it.point);
            let first = bases().find(|it| !is_after(*it, target));
            let Some(first) = first.filter(|_| only.is_none_or(|it| it == number)) else {
                continue;
            };
            let mut points = timeline.logs.iter().map(|it| it.tip.point).chain(bases());
            if points.all(|it| is_before(it, target)) {
                ended = Some(number);
                continue;
            }
            let from = bases().rfind(|it| is_before(*it, target)).unwrap_or(first);
            let next = bases().find(|it| *it > from && is_after(*it, target));
            ranges.push((number, from.index, next.map_or(u64::MAX, |it| it.index)));
        }
        let last = ranges.last().map(|it| it.0);
        // Between timelines with the same times, the ends of their windows decide.
        let overlap = ranges.len() > 1 && matches!(target, Target::Time(_));
        for (number, from, through) in ranges {
            let needs_end = overlap && Some(number) != last;
            let is_enough = |it: &LogObject| {
                !needs_end && it.last() >= through && is_after(it.tip.point, target)
            };
            self.add_log(inventory, (number, from), &is_enough)?;
        }
        // A refusal names the last point before the target.
        for number in [ended.filter(|_| ended > last), last.filter(|_| overlap)]
            .into_iter()
            .flatten()
        {
            self.add_newest(inventory, number)?;
        }
        Ok(())
    }
}
