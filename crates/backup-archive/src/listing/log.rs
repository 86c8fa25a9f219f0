//! Lists a part of a timeline's log, and finds its end.

use super::pages::Pages;
use crate::names::Named;
use crate::objects::{OBJECTS_MAX, too_many};
use crate::{Listed, LogObject, Result, Shape, Timeline, log_name_prefix};

/// After so many heartbeats in a row, the last one is searched for.
const HEARTBEATS_MAX: usize = 1_000;
/// A pack sorts at its last entry. It is looked for among this many objects after an entry that is missing.
const OVERSHOOT_MAX: usize = 20_000;
/// Enough to find any 64-bit number.
const PROBES_MAX: usize = 128;

/// Log objects, without those that a later one makes redundant. A lock keeps thousands of these for each pack.
#[derive(Default)]
pub(crate) struct Folded {
    /// In the order of their names, with the store's times.
    pub kept: Vec<(LogObject, u64)>,
    /// The number and the size of the others.
    pub redundant: (u64, u64),
    /// Whether the listing has stopped before the end of the log.
    pub is_cut: bool,
}

/// Whether `old` adds nothing to a window or a chain that has `new`.
fn replaces(new: &LogObject, old: &LogObject) -> bool {
    let (later, earlier) = (new.tip.point, old.tip.point);
    let contains = new.bytes > 0 && new.after <= old.after && new.rank() > old.rank();
    (contains || old.shape == Shape::Idle)
        && new.tip >= old.tip
        && later.time_ms >= earlier.time_ms
        && later.revision >= earlier.revision
}

impl Folded {
    fn push(&mut self, new: LogObject, stored_ms: u64) {
        let first = self.kept.partition_point(|it| it.0.last() < new.after);
        for (old, _) in self.kept.extract_if(first.., |it| replaces(&new, &it.0)) {
            self.redundant = (
                self.redundant.0 + 1,
                self.redundant.1.saturating_add(old.bytes),
            );
        }
        self.kept.push((new, stored_ms));
    }

    pub(super) fn timeline(&self) -> Timeline {
        let mut timeline = Timeline::default();
        timeline.logs.extend(self.kept.iter().map(|it| it.0));
        timeline.sort();
        timeline
    }
}

pub(super) fn parse(listed: &Listed) -> Option<LogObject> {
    match Named::parse(&listed.name, listed.bytes)? {
        Named::Log(object) => Some(object),
        _ => None,
    }
}

fn folder(timeline: u32) -> String {
    format!("{timeline:08}/log/")
}

/// The start of the names of the objects that end at this index and revision. Their time follows it.
pub(super) fn state_prefix(timeline: u32, index: u64, revision: i64) -> String {
    format!("{}-{revision}-", log_name_prefix(timeline, index))
}

/// Names that sort by a number after their prefix.
struct Numbered<'a> {
    prefix: &'a str,
    digits: usize,
    number: fn(&LogObject) -> u64,
}

impl Pages<'_> {
    /// A number from which about one page of objects is left, and at least one object if there is any. Stores list
    /// only forwards, so it tries the guesses, then longer and longer steps, and then bisects.
    fn near_end(&mut self, names: &Numbered<'_>, guesses: &[u64]) -> Result<u64> {
        let (mut present, mut absent, mut step) = (None::<u64>, None::<u64>, 1_u64);
        for _ in 0..PROBES_MAX {
            let is_open = |it: &u64| Some(*it) > present && absent.is_none_or(|end| *it < end);
            let next = match (present, absent) {
                (None, _) => 0,
                (Some(low), None) => low.saturating_add(step),
                (Some(low), Some(high)) => low.midpoint(high),
            };
            let Some(probe) = guesses.iter().copied().chain([next]).find(is_open) else {
                break;
            };
            let (after, mut found) = (format!("{}{probe:01$}", names.prefix, names.digits), None);
            self.scan(names.prefix, &after, &mut |rows, is_last| {
                found = rows
                    .iter()
                    .rev()
                    .find_map(parse)
                    .map(|it| ((names.number)(&it), is_last));
                Ok(found.is_none())
            })?;
            match found {
                Some((_, true)) => return Ok(probe),
                Some((last, false)) => {
                    present = Some(last.max(probe));
                    step = step.max(last.saturating_sub(probe)).saturating_mul(2);
                }
                None => absent = Some(probe),
            }
        }
        Ok(present.unwrap_or(0))
    }

    /// The last objects of a log, and the index from which they are complete.
    pub(super) fn log_end(&mut self, timeline: u32, guesses: &[u64]) -> Result<(u64, Folded)> {
        let names = Numbered {
            prefix: &folder(timeline),
            digits: 20,
            number: LogObject::last,
        };
        let from = self.near_end(&names, guesses)?;
        Ok((
            from,
            self.log(timeline, (from, log_name_prefix(timeline, from)), &|_| {
                false
            })?,
        ))
    }

    /// The objects after a name, until the chain from the index `from` has one that `is_enough`. Only a listing from
    /// index 0 visits every heartbeat.
    pub(super) fn log(
        &mut self,
        timeline: u32,
        (from, after): (u64, String),
        is_enough: &dyn Fn(&LogObject) -> bool,
    ) -> Result<Folded> {
        let (mut log, mut next, mut overshoot) = (Folded::default(), Some(after), 0);
        while let Some(after) = next.take() {
            let (mut heartbeats, mut idle) = (0, None);
            self.scan(&folder(timeline), &after, &mut |rows, is_last| {
                for (object, row) in rows.iter().filter_map(|it| Some((parse(it)?, it))) {
                    heartbeats = if object.shape == Shape::Idle {
                        heartbeats + 1
                    } else {
                        0
                    };
                    overshoot += usize::from(is_enough(&object));
                    log.push(object, row.stored_ms);
                }
                if log.kept.len() > OBJECTS_MAX {
                    return Err(too_many());
                }
                let is_reached =
                    overshoot > 0 && log.timeline().chain(from).last().is_some_and(is_enough);
                log.is_cut = !is_last && (is_reached || overshoot > OVERSHOOT_MAX);
                let skips = from > 0 && heartbeats >= HEARTBEATS_MAX && !is_last && !log.is_cut;
                idle = log.kept.last().filter(|_| skips).map(|it| it.0);
                Ok(idle.is_none() && !log.is_cut)
            })?;
            if let Some(idle) = idle {
                let point = idle.tip.point;
                let prefix = &state_prefix(timeline, point.index, point.revision);
                let names = Numbered {
                    prefix,
                    digits: 1,
                    number: |it| it.tip.point.time_ms,
                };
                let time_ms = self.near_end(&names, &[point.time_ms])?;
                next = Some(format!("{prefix}{time_ms}").max(idle.name()));
            }
        }
        Ok(log)
    }
}
