//! A [`Catalog`] with the notes and the store's times: which objects can be trusted, and how they are encrypted.

use crate::listing::Folded;
use crate::names::Named;
use crate::notes::{Note, Remark, Sum};
use crate::plan::{Plan, Policy};
use crate::{ArchiveError, Kind, Result, Window, intent, time};
use crate::{Base, Catalog, Listed, LogObject, Shape, Timeline};
use std::collections::BTreeMap;
use std::mem::discriminant;

/// An object cannot be dated later than it was stored. This much is put down to the skew of two clocks.
pub(crate) const AHEAD_MS_MAX: u64 = 10_000;

/// All that a listing says.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The claims, base snapshots and log objects.
    pub catalog: Catalog,
    /// Ascending.
    notes: Vec<Note>,
    /// The log objects that are dated later than they were stored, with the latest plausible time.
    ahead: BTreeMap<String, u64>,
    /// The timeline and the index of each intent.
    intents: Vec<(u32, u64)>,
    /// The index from which each timeline's log was listed to its end. Empty if the whole archive was listed.
    pub(crate) listed_from: BTreeMap<u32, u64>,
    /// The log object at which a sweep has paused.
    pub(crate) swept_through: Option<LogObject>,
    /// The number and the size of the redundant objects in logs that were listed from their start.
    pub(crate) redundant: (u64, u64),
}

impl From<Catalog> for Inventory {
    fn from(catalog: Catalog) -> Self {
        Self {
            catalog,
            ..Self::default()
        }
    }
}

impl Inventory {
    /// Sorts a listing.
    pub fn new(listing: Vec<Listed>) -> Self {
        let mut inventory = Self::default();
        listing.into_iter().for_each(|it| inventory.add(&it));
        inventory.sort();
        inventory
    }

    /// The caller sorts afterwards.
    pub(crate) fn add(&mut self, listed: &Listed) {
        self.notes.extend(Note::parse(&listed.name));
        self.intents.extend(intent::parse(&listed.name));
        if let Some(named) = Named::parse(&listed.name, listed.bytes) {
            self.add_named(named, listed.stored_ms);
        }
    }

    /// As [`add`](Self::add), but drops the previous note if this one makes it obsolete.
    pub(crate) fn add_current(&mut self, listed: &Listed) {
        if let Some(note) = Note::parse(&listed.name) {
            self.notes.pop_if(|it| supersedes(&note, it));
        }
        self.add(listed);
    }

    fn add_named(&mut self, named: Named, stored_ms: u64) {
        let latest_ms = stored_ms.saturating_add(AHEAD_MS_MAX);
        // Some archivers reset the times of files to 1970.
        if let Named::Log(object) = named
            && stored_ms > AHEAD_MS_MAX
            && object.tip.point.time_ms > latest_ms
        {
            self.ahead.insert(object.name(), latest_ms);
        }
        self.catalog.add(named, stored_ms);
    }

    /// Takes a listing of a timeline's log from an index on.
    pub(crate) fn set_log(&mut self, number: u32, from: u64, log: Folded) {
        if !log.is_cut {
            self.listed_from.insert(number, from);
            self.catalog
                .timelines
                .entry(number)
                .and_modify(|it| it.logs.retain(|object| object.last() < from));
        }
        if !log.is_cut && from == 0 {
            self.redundant = (
                self.redundant.0 + log.redundant.0,
                self.redundant.1.saturating_add(log.redundant.1),
            );
        }
        for (object, stored_ms) in log.kept {
            self.add_named(Named::Log(object), stored_ms);
        }
        self.catalog
            .timelines
            .entry(number)
            .and_modify(Timeline::sort);
    }

    pub(crate) fn sort(&mut self) {
        self.notes.sort();
        self.notes.dedup();
        self.catalog.timelines.values_mut().for_each(Timeline::sort);
    }

    /// Whether it has the log after a timeline's newest base snapshot.
    pub fn has_newest(&self, timeline: u32) -> bool {
        let base = self.catalog.timeline(timeline).bases.last();
        base.is_none_or(|it| self.has_log(timeline, it.point.index))
    }

    /// Whether it has the log objects of a timeline that end at an index or later.
    pub(crate) fn has_log(&self, timeline: u32, from: u64) -> bool {
        self.listed_from.get(&timeline) <= Some(&from)
    }

    /// The last index of each timeline's log.
    pub fn ends(&self) -> BTreeMap<u32, u64> {
        let timelines = self.catalog.timelines.iter();
        timelines
            .filter_map(|(number, it)| Some((*number, it.tip()?.point.index)))
            .collect()
    }

    /// The objects of some timelines.
    #[must_use]
    pub fn only(&self, is_wanted: impl Fn(u32) -> bool) -> Self {
        let (mut part, mut known) = (self.clone(), BTreeMap::new());
        let mut is_wanted = |number| *known.entry(number).or_insert_with(|| is_wanted(number));
        part.catalog
            .timelines
            .retain(|number, _| is_wanted(*number));
        part.notes.retain(|it| is_wanted(it.timeline));
        part.intents.retain(|it| is_wanted(it.0));
        part
    }

    /// The names of a timeline's intents for the entries through an index.
    pub fn intents_through(&self, timeline: u32, index: u64) -> Vec<String> {
        let passed = self
            .intents
            .iter()
            .filter(|it| it.0 == timeline && it.1 < index);
        passed.map(|it| intent::name(it.0, it.1)).collect()
    }

    /// The notes of a timeline, oldest first.
    pub fn notes(&self, timeline: u32) -> impl DoubleEndedIterator<Item = Note> + '_ {
        let notes = self.notes.iter().copied();
        notes.filter(move |note| note.timeline == timeline)
    }

    /// The newest note on the recipients of a timeline.
    pub fn keys(&self, timeline: u32) -> Option<Note> {
        let is_keys = |note: &Note| matches!(note.remark, Remark::Keys { .. });
        self.notes(timeline).rfind(is_keys)
    }

    /// Whether the newest data in the archive is encrypted.
    pub fn is_encrypted(&self) -> bool {
        let mut timelines = self.catalog.timelines.iter().rev();
        let found = timelines.find_map(|(&number, timeline)| {
            let base = timeline.bases.last();
            let noted = self.keys(number).map(|note| {
                let has_ended = matches!(note.remark, Remark::Keys { fingerprint: 0, .. });
                let is_later = |it: &Base| it.is_encrypted && it.point.time_ms > note.time_ms;
                !has_ended || base.is_some_and(is_later)
            });
            noted.or(base.map(|base| base.is_encrypted))
        });
        found.unwrap_or(false)
    }

    /// What was uploaded as this base snapshot. Release 2ff4538 did not record it.
    pub fn sum(&self, base: &Base) -> Option<Sum> {
        self.notes_about(base).find_map(|note| match note.remark {
            Remark::Sum { sum, .. } => Some(sum),
            _ => None,
        })
    }

    fn notes_about(&self, base: &Base) -> impl Iterator<Item = &Note> {
        let (at, wanted) = ((base.timeline, base.point.time_ms), base.point.index);
        let first = self
            .notes
            .partition_point(|it| (it.timeline, it.time_ms) < at);
        let notes = self.notes[first..]
            .iter()
            .take_while(move |it| (it.timeline, it.time_ms) == at);
        notes.filter(move |it| base_index(it) == Some(wanted))
    }

    /// The latest time that a mark in this object can have, if its name has a later one.
    pub(crate) fn plausible_until(&self, name: &str) -> Option<u64> {
        self.ahead.get(name).copied()
    }

    /// Fails if an earlier timeline has this time too, and nothing shows that its clock was the wrong one.
    pub(crate) fn check_overlap(&self, number: u32, time_ms: u64) -> Result<()> {
        let own = self.catalog.timeline(number).windows();
        let Some((first, last)) = own.first().zip(own.last()) else {
            return Ok(());
        };
        let is_ahead = |timeline| {
            let logs = &self.catalog.timeline(timeline).logs;
            let covering = logs.iter().find(|it| it.tip.point.time_ms >= time_ms);
            covering.is_some_and(|it| self.ahead.contains_key(&it.name()))
        };
        let overlaps = |it: &Window| {
            it.timeline < number
                && (it.start.time_ms..=it.end.time_ms).contains(&time_ms)
                && (first.start.time_ms + AHEAD_MS_MAX..=last.end.time_ms).contains(&it.end.time_ms)
                && !is_ahead(it.timeline)
        };
        let Some(other) = self.catalog.windows().into_iter().rfind(overlaps) else {
            return Ok(());
        };
        let text = format!(
            "{} is in timelines {} and {number}, because the clock of one was wrong: choose one with --timeline. \
             `rusdutl backup list` shows their times",
            time::show(time_ms),
            other.timeline
        );
        Err(ArchiveError::new(Kind::Target, text))
    }

    /// Fails if a note shows that the timeline has had an object after its last window.
    pub(crate) fn check_noted(&self, last: &Window) -> Result<()> {
        let is_later = |it: &Note| match it.remark {
            Remark::Sum { index, .. } => index > last.end.index,
            // A cluster that was reset together with its archive continues below the index.
            Remark::Reach { index } => {
                index > last.end.index && it.time_ms + AHEAD_MS_MAX > last.end.time_ms
            }
            _ => false,
        };
        let Some(note) = self.notes(last.timeline).rfind(is_later) else {
            return Ok(());
        };
        let text = format!(
            "the newest objects are missing: {} tells of a later object. The last restorable state is {}: to \
             restore that, give --to-revision",
            note.name(),
            last.end
        );
        Err(ArchiveError::new(Kind::Damaged, text))
    }

    /// Whether a note tells of data, which may be lost.
    pub(crate) fn has_had_data(&self) -> bool {
        (self.notes.iter()).any(|it| !matches!(it.remark, Remark::Keys { .. }))
    }

    fn is_damaged(&self, base: &Base) -> bool {
        let is_damage = |note: &Note| matches!(note.remark, Remark::Damage { .. });
        self.notes_about(base).any(is_damage)
            || self.sum(base).is_some_and(|sum| sum.bytes != base.bytes)
    }

    fn without_damaged_bases(&self) -> Catalog {
        let mut catalog = self.catalog.clone();
        for timeline in catalog.timelines.values_mut() {
            timeline.bases.retain(|base| !self.is_damaged(base));
        }
        catalog
    }

    /// The catalog without the objects that are known to be damaged, and without the bases that need them.
    pub fn trusted(&self) -> Catalog {
        let mut catalog = self.without_damaged_bases();
        for (&number, timeline) in &mut catalog.timelines {
            let damaged = self.notes(number).filter_map(|note| match note.remark {
                Remark::Damage { index } => Some(index),
                _ => None,
            });
            // A restore does not fall back to an earlier base by itself.
            let newest = self.catalog.timeline(number).bases.last();
            if newest.is_some_and(|base| self.is_damaged(base)) {
                timeline.bases.clear();
            }
            let through = damaged.max().unwrap_or(0);
            timeline.bases.retain(|base| base.point.index >= through);
            timeline
                .logs
                .retain(|it| it.bytes > 0 || it.shape == Shape::Idle);
        }
        catalog
    }

    /// As [`Policy::plan`], which then also deletes obsolete notes. Nothing expires by a time after `trusted_ms`.
    /// A pack is built in memory, so `pack_bytes_max` can lower its size.
    pub fn plan(&self, policy: &Policy, now_ms: u64, trusted_ms: u64, pack_bytes_max: u64) -> Plan {
        let mut catalog = self.without_damaged_bases();
        catalog.stored_ms = catalog.stored_ms.min(trusted_ms);
        let mut plan = policy.plan_within(&catalog, &self.trusted(), now_ms, pack_bytes_max);
        let newest = catalog.timelines.keys().next_back().copied();
        // A pack would hide that its parts were dated ahead.
        let hides =
            |it: &LogObject| Some(it.timeline) != newest && self.ahead.contains_key(&it.name());
        // Its pack may exist in a part of the log that was not listed.
        let may_be_packed = |it: &LogObject| {
            !self.has_log(it.timeline, it.last())
                && self
                    .swept_through
                    .is_some_and(|last| policy.may_pack_beyond(it, &last))
        };
        plan.merges
            .retain(|parts| !parts.iter().any(|it| hides(it) || may_be_packed(it)));
        let cutoff_ms = policy.cutoff_ms(&catalog, now_ms);
        for (&number, timeline) in &self.catalog.timelines {
            let replaces = |it: &Base, base: &Base| {
                it.point > base.point && Some(it.point.time_ms) <= cutoff_ms
            };
            let is_replaced = |base| {
                catalog
                    .timeline(number)
                    .bases
                    .iter()
                    .any(|it| replaces(it, base))
            };
            let has_expired = catalog.timeline(number).bases.is_empty()
                && plan.claims.contains(&crate::names::claim_name(number));
            let damaged = timeline.bases.iter().filter(|it| self.is_damaged(it));
            let expired = damaged.filter(|base| has_expired || is_replaced(base));
            plan.bases.extend(expired.map(Base::name));
        }
        let obsolete = self.notes.iter().filter(|note| self.is_obsolete(note));
        plan.logs.extend(obsolete.map(Note::name));
        let is_gone = |number| Some(number) < newest && !catalog.timelines.contains_key(&number);
        let left = self.intents.iter().filter(|it| is_gone(it.0));
        plan.logs.extend(left.map(|it| intent::name(it.0, it.1)));
        plan
    }

    fn is_obsolete(&self, note: &Note) -> bool {
        let newest = self.catalog.timelines.keys().next_back();
        let Some(timeline) = self.catalog.timelines.get(&note.timeline) else {
            return Some(&note.timeline) < newest;
        };
        match note.remark {
            // A listing may have the note and not yet its base.
            Remark::Sum { index, .. } | Remark::Damage { index } => {
                let first = timeline
                    .bases
                    .first()
                    .map(|it| (it.point.index, it.point.time_ms));
                first.is_some_and(|first| first > (index, note.time_ms))
            }
            _ => {
                let later = &self.notes[self.notes.partition_point(|it| it <= note)..];
                later.iter().any(|it| supersedes(it, note))
            }
        }
    }
}

/// The index of the object that a note is about, if it stays as long as that object.
fn base_index(note: &Note) -> Option<u64> {
    match note.remark {
        Remark::Sum { index, .. } | Remark::Damage { index } => Some(index),
        _ => None,
    }
}

fn supersedes(new: &Note, old: &Note) -> bool {
    let kind = |it: &Note| (it.timeline, discriminant(&it.remark));
    new > old && kind(new) == kind(old) && base_index(old).is_none()
}
