//! Reads an archive: lists it, and restores a state.

use crate::catalog::no_base;
use crate::history::records_at;
use crate::replay::{Checks, Observer, Replay};
use crate::scratch::{Guard, Scratch};
use crate::{
    ArchiveError, Base, Catalog, Claim, Identities, Inventory, Kind, Lines, Lister, LogObject,
    Objects, Point, Provenance, Result, Target, Tie, Window, base, segment,
};
use rusd_etcd_files::Progress;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::mvccpb::KeyValue;
use rusd_state::StateMachine;
use rusd_storage::engine::{Engine, Memory, Tree, WriteBatch};
use rusd_storage::{At, KeyRange, MvccOptions, MvccStore};
use std::cell::OnceCell;
use std::path::Path;
use std::sync::Arc;

/// A running cluster merges and deletes objects during a replay. The archive is listed again this often in a row.
const RELISTS_MAX: usize = 3;

/// An archive to read from.
pub struct Archive<'a> {
    pub(crate) objects: &'a dyn Objects,
    keys: Identities,
    inventory: Inventory,
    /// With every log, once a caller has needed that.
    whole: OnceCell<Inventory>,
    lines: Lines,
    pub(crate) scratch: Scratch<'a>,
    checks: Checks,
}

/// A restored state.
pub struct Restored {
    /// The state. Its engine has all of it, but is not flushed.
    pub machine: StateMachine,
    /// Its timeline.
    pub claim: Claim,
    /// Its revision, and the time of its last change.
    pub point: Point,
}

/// A restored state in a file that has no name.
pub struct Temporary {
    /// The state.
    pub restored: Restored,
}

/// A window that has passed verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The window.
    pub window: Window,
    /// How many values of HashKV were compared.
    pub hashes: u64,
}

impl<'a> Archive<'a> {
    /// Lists the whole archive. Temporary files of the size of the data are made below `scratch`.
    pub fn open(objects: &'a dyn Objects, keys: Identities, scratch: &'a Path) -> Result<Self> {
        let archive = Self::open_outline(objects, keys, scratch)?;
        archive.list_all()?;
        Ok(archive)
    }

    /// As [`open`](Self::open), but lists only the [outline](Self::outline). Each task lists what else it needs.
    pub fn open_outline(
        objects: &'a dyn Objects,
        keys: Identities,
        scratch: &'a Path,
    ) -> Result<Self> {
        let mut archive = Self {
            objects,
            keys,
            inventory: Inventory::default(),
            whole: OnceCell::new(),
            lines: Lines::default(),
            scratch: Scratch::new(scratch),
            checks: Checks::Cheap,
        };
        archive.list_again()?;
        // A listing is not atomic: it may have a new note and lack its object.
        let newest = archive.outline().windows().pop();
        if newest.is_some_and(|it| archive.inventory.check_noted(&it).is_err()) {
            archive.list_again()?;
        }
        Ok(archive)
    }

    /// Makes a restore ignore differences from what the live cluster recorded. Checksums are still verified.
    pub fn skip_comparisons(&mut self) {
        self.checks = Checks::None;
    }

    /// Has `guard` called during a replay, which it ends by failing.
    pub fn set_guard(&mut self, guard: Guard) {
        self.scratch.guard = guard;
    }

    pub(crate) fn list_again(&mut self) -> Result<()> {
        let mut lister = Lister::new(self.objects);
        let mut inventory = lister.outline(&self.inventory.ends())?;
        self.lines = Lines::read(self.objects, &inventory.catalog, &self.lines)?;
        lister.add_target(&mut inventory, Target::Newest, None)?;
        for timeline in self.lines.open(&inventory.catalog) {
            lister.add_newest(&mut inventory, timeline)?;
        }
        self.inventory = inventory;
        if self.whole.take().is_some() {
            self.list_all()?;
        }
        Ok(())
    }

    /// Lists a timeline's log after an index and through another. Returns whether that was missing.
    pub(crate) fn list_log(&mut self, from: (u32, u64), through: u64) -> Result<bool> {
        let inventory = self.whole.get_mut().unwrap_or(&mut self.inventory);
        Lister::new(self.objects).add_log(inventory, from, &|it| it.last() >= through)
    }

    fn inventory(&self) -> &Inventory {
        self.whole.get().unwrap_or(&self.inventory)
    }

    /// Its lines of history.
    pub fn lines(&self) -> &Lines {
        &self.lines
    }

    /// What the members store whose data an operator has restored. The restore replaces all timelines as they are now.
    pub fn provenance_of(&self, restored: &Restored) -> Provenance {
        let mut provenance = Provenance::default();
        for claim in self
            .outline()
            .timelines
            .keys()
            .filter_map(|it| self.lines.claim(*it))
        {
            provenance.note(
                Tie::Replaced,
                &claim,
                self.lines.end(self.outline(), claim.timeline).index,
            );
        }
        provenance.note(Tie::Inherited, &restored.claim, restored.point.index);
        provenance
    }

    /// The members in the newest base snapshot of a timeline. It reads only the start of that object.
    pub fn members_of_base(&self, timeline: u32) -> Result<Vec<Member>> {
        let base = self
            .outline()
            .timeline(timeline)
            .bases
            .last()
            .ok_or_else(|| no_base(timeline, None))?;
        let (engine, mut batch) = (Arc::new(Memory::new()), WriteBatch::new());
        for record in base::read_members(self.objects, &self.keys, base)? {
            batch.put(Tree::Member.key(&record.key), record.value);
        }
        engine.write(&batch).map_err(ArchiveError::local)?;
        let store = MvccStore::open(engine, MvccOptions::default()).map_err(ArchiveError::local)?;
        Ok(StateMachine::open(store)
            .map_err(ArchiveError::local)?
            .members()
            .list()
            .to_vec())
    }

    /// Fails if another line had a state of its own at that time. A takeover has ended it since.
    fn check_sole_line(&self, catalog: &Catalog, chosen: u32, time_ms: u64) -> Result<()> {
        let mut windows = catalog.windows();
        windows.retain(|it| {
            (it.start.time_ms..=it.end.time_ms).contains(&time_ms)
                && !self.lines.follows(catalog, chosen, it.timeline)
        });
        let mut timelines = Vec::from_iter(windows.iter().map(|it| it.timeline));
        timelines.dedup();
        self.lines.check_single(catalog, &timelines)
    }

    /// The objects that are listed so far: at least all claims and base snapshots, the end of each log, and the log
    /// after the newest base snapshot of each open timeline.
    pub fn outline(&self) -> &Catalog {
        &self.inventory().catalog
    }

    /// Its objects. In a large archive, the first call lists every log, and omits the objects that others contain.
    pub fn list_all(&self) -> Result<&Catalog> {
        if self.whole.get().is_none() {
            let mut whole = self.inventory.clone();
            Lister::new(self.objects).add_all(&mut whole)?;
            self.whole.get_or_init(|| whole);
        }
        Ok(self.outline())
    }

    /// Its objects. After [`open_outline`](Self::open_outline), call [`list_all`](Self::list_all) instead.
    pub fn catalog(&self) -> &Catalog {
        self.outline()
    }

    /// The number and the size of the objects that [`list_all`](Self::list_all) has omitted.
    pub fn redundant(&self) -> (u64, u64) {
        self.inventory().redundant
    }

    /// Whether no cluster has had data here: there are at most claims of empty clusters.
    pub fn is_empty(&self) -> Result<bool> {
        if self.inventory.has_had_data() {
            return Ok(false);
        }
        for (&number, timeline) in &self.outline().timelines {
            if timeline.has_data() || Claim::read(self.objects, number)?.start.point.revision > 1 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// As [`Catalog::select`], but the newest point does not pass over a lone claim that stands for newer data.
    /// It also returns a listing with the log that the target needs.
    pub(crate) fn select(
        &self,
        target: Target,
        only: Option<u32>,
    ) -> Result<(Window, Base, Inventory)> {
        if only.is_none() {
            self.lines
                .check_single(self.outline(), &self.lines.open(self.outline()))?;
        }
        if (target, only) == (Target::Newest, None) {
            let timelines = self.outline().timelines.iter().rev();
            for (&number, _) in timelines.take_while(|(_, it)| !it.has_data()) {
                let claim = Claim::read(self.objects, number)?;
                if !claim.is_restored && claim.start.point.revision > 1 {
                    return Err(no_base(number, self.outline().windows().last()));
                }
            }
        }
        let mut listed = self.inventory().clone();
        Lister::new(self.objects).add_target(&mut listed, target, only)?;
        let (window, base) = listed.catalog.select(target, only)?;
        match (target, only) {
            (Target::Time(time_ms), None) => {
                listed.check_overlap(window.timeline, time_ms)?;
                self.check_sole_line(&listed.catalog, window.timeline, time_ms)?;
            }
            (Target::Newest, _) => listed.check_noted(&window)?,
            _ => {}
        }
        Ok((window, base, listed))
    }

    /// The most bytes that a restore reads.
    pub fn bytes_to(&self, target: Target, timeline: Option<u32>) -> Result<u64> {
        let (window, base, listed) = self.select(target, timeline)?;
        let mut bytes = base.bytes;
        for object in listed
            .catalog
            .timeline(window.timeline)
            .chain(base.point.index)
        {
            bytes += object.bytes;
            match (target, object.tip.point) {
                (Target::Time(time_ms), end) if end.time_ms > time_ms => break,
                (Target::Revision(revision), end) if end.revision >= revision => break,
                _ => {}
            }
        }
        Ok(bytes)
    }

    /// Fills an empty engine with the state at a target. `progress` is told the bytes read.
    pub fn restore(
        &mut self,
        (target, timeline): (Target, Option<u32>),
        engine: Arc<dyn Engine>,
        progress: Progress<'_>,
    ) -> Result<Restored> {
        let (window, base, listed) = self.select(target, timeline)?;
        self.inventory = listed;
        let mut replay = self.start(&base, engine, self.checks, progress)?;
        self.advance(
            &mut replay,
            (target, window.end.index),
            progress,
            &mut |_, _, _| {},
        )?;
        // A replay to a time passes undated entries, which can take it to the end of what was listed.
        let end = (window.timeline, window.end.index);
        if matches!(target, Target::Time(_))
            && replay.index() >= end.1
            && self.list_log(end, u64::MAX)?
        {
            let chain = self.outline().timeline(end.0).chain(end.1);
            let through = chain.last().map_or(end.1, LogObject::last);
            self.advance(&mut replay, (target, through), progress, &mut |_, _, _| {})?;
        }
        if let Target::Revision(revision) = target
            && replay.revision() != revision
        {
            let text = format!(
                "revision {revision} is not in the archive: the replay ended at {}",
                replay.point
            );
            return Err(ArchiveError::new(Kind::Target, text));
        }
        if let Target::Time(time_ms) = target {
            replay.check_dated(time_ms)?;
        }
        replay.write()?;
        Ok(Restored {
            claim: replay.claim,
            point: replay.point,
            machine: replay.machine,
        })
    }

    /// As [`restore`](Self::restore), into a temporary engine.
    pub fn restore_temporary(
        &mut self,
        target: (Target, Option<u32>),
        progress: Progress<'_>,
    ) -> Result<Temporary> {
        let restored = self.restore(target, self.scratch.engine()?, progress)?;
        Ok(Temporary { restored })
    }

    /// The highest revision that the names of the objects and the claims show. A cluster has served at least that.
    pub fn revision_reached(&self) -> Result<i64> {
        self.revision_reached_without(&[])
    }

    /// As [`revision_reached`](Self::revision_reached), but ignores these timelines.
    pub fn revision_reached_without(&self, ignored: &[u32]) -> Result<i64> {
        let mut reached = 0;
        for (&number, timeline) in self
            .outline()
            .timelines
            .iter()
            .filter(|it| !ignored.contains(it.0))
        {
            let logs = timeline.logs.iter().map(|it| it.tip.point);
            let points = logs.chain(timeline.bases.iter().map(|it| it.point));
            reached = points.map(|it| it.revision).fold(reached, i64::max);
            if !timeline.has_data() {
                reached = reached.max(Claim::read(self.objects, number)?.start.point.revision);
            }
        }
        Ok(reached)
    }

    /// The windows of one timeline or all, each with its bases. Fails if there are none.
    pub(crate) fn windows(&self, only: Option<u32>) -> Result<Vec<(Window, Vec<Base>)>> {
        let mut windows = self.list_all()?.windows();
        windows.retain(|window| only.is_none_or(|only| only == window.timeline));
        if windows.is_empty() {
            self.select(Target::Newest, only)?;
        }
        let with_bases = |window: Window| {
            let mut bases = self.outline().timeline(window.timeline).bases.clone();
            bases.retain(|it| (window.start.index..=window.end.index).contains(&it.point.index));
            (window, bases)
        };
        Ok(windows.into_iter().map(with_bases).collect())
    }

    pub(crate) fn read_base(
        &self,
        claim: &Claim,
        base: &Base,
        progress: Progress<'_>,
    ) -> Result<(base::Info, std::fs::File)> {
        base::read(
            self.objects,
            &self.keys,
            (claim, base),
            &self.scratch,
            progress,
        )
    }

    pub(crate) fn start(
        &self,
        base: &Base,
        engine: Arc<dyn Engine>,
        checks: Checks,
        progress: Progress<'_>,
    ) -> Result<Replay> {
        let copy = || base::read_claim(self.objects, &self.keys, base);
        let claim = Claim::read_or(self.objects, base.timeline, copy)?;
        let read = self.read_base(&claim, base, progress);
        let started = read.and_then(|read| {
            Replay::start(claim, base, &read, engine, checks, &self.scratch.guard)
        });
        started.map_err(|error| {
            let bases = &self.outline().timeline(base.timeline).bases;
            match bases.iter().rfind(|earlier| earlier.point < base.point) {
                _ if error.kind != Kind::Damaged => error,
                Some(Base { point, .. }) => error.and(format!(
                    "Move it out of the archive to replay from the earlier base snapshot, {point}"
                )),
                None => error.and("The timeline has no restorable state before it"),
            }
        })
    }

    /// Replays to a target, and not beyond the given index.
    pub(crate) fn advance(
        &mut self,
        replay: &mut Replay,
        goal: (Target, u64),
        progress: Progress<'_>,
        observe: Observer<'_>,
    ) -> Result<()> {
        let mut relists = 0;
        loop {
            let before = replay.index();
            let error = match self.apply_chain(replay, goal, progress, observe) {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            if error.kind == Kind::Target {
                return Err(error);
            }
            relists = if replay.index() > before {
                1
            } else {
                relists + 1
            };
            if error.kind != Kind::Missing || relists > RELISTS_MAX {
                return Err(error.and(format!("The last restorable state is {}", replay.good)));
            }
            self.list_again()?;
            self.list_log((replay.claim.timeline, replay.index()), goal.1)?;
        }
    }

    fn apply_chain(
        &self,
        replay: &mut Replay,
        (target, through): (Target, u64),
        progress: Progress<'_>,
        observe: Observer<'_>,
    ) -> Result<()> {
        if replay.has_reached(target, through) {
            return Ok(());
        }
        let timeline = replay.claim.timeline;
        for object in self.outline().timeline(timeline).chain(replay.index()) {
            let name = object.name();
            (self.scratch.guard)()?;
            replay.plausible_ms = self.inventory().plausible_until(&name);
            // A pack may begin with segments that the base contains, encrypted to earlier recipients.
            let mut unreadable = None;
            for segment in segment::read(self.objects, &self.keys, replay.claim, object)? {
                match segment {
                    Err(error) if error.kind == Kind::Settings => unreadable = Some(error),
                    Ok(segment) if segment.after > replay.index() && unreadable.is_some() => break,
                    segment => {
                        if replay.apply(&name, &segment?, (target, through), observe)? {
                            return Ok(());
                        }
                    }
                }
            }
            if let Some(error) = unreadable.filter(|_| replay.index() < object.last()) {
                return Err(error);
            }
            progress(object.bytes);
        }
        let next = replay.index() + 1;
        let text = format!("the object with log entry {next} is missing in {timeline:08}/log/");
        Err(ArchiveError::new(Kind::Missing, text))
    }
}

impl Restored {
    /// Visits the keys of a range in key order, until the visitor returns false.
    pub fn read(&self, range: &KeyRange, visit: &mut dyn FnMut(KeyValue) -> bool) -> Result<()> {
        let view = self.machine.views().load();
        records_at(&view, range, At::Newest, visit).map_err(ArchiveError::local)
    }
}
