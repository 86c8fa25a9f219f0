//! Reads an archive: restores a state, verifies all windows, and lists the changes of keys.

use crate::catalog::no_base;
use crate::replay::{Checks, Observer, Replay};
use crate::{
    ArchiveError, Base, Catalog, Claim, Identities, Kind, Objects, Point, Result, Target, Window,
    base, segment,
};
use prost::Message;
use rusd_backup::Progress;
use rusd_proto::ids::Revision;
use rusd_proto::mvccpb::KeyValue;
use rusd_state::StateMachine;
use rusd_storage::engine::{self, Engine, EngineKind, EngineOptions};
use rusd_storage::{At, Change, ChangeKind, KeyRange, ReadAt, ReadView, StorageResult};
use std::fs::Permissions;
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// A running cluster merges and deletes objects during a replay. The archive is listed again this often in a row.
const RELISTS_MAX: usize = 3;
const HISTORY_PAGE_BYTES: usize = 4 << 20;

/// An archive to read from.
pub struct Archive<'a> {
    objects: &'a dyn Objects,
    keys: Identities,
    catalog: Catalog,
    /// Temporary files go below it.
    scratch: &'a Path,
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

/// A restored state whose files are deleted with it.
pub struct Temporary {
    /// The state.
    pub restored: Restored,
    _directory: TempDir,
}

/// A window that has passed verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The window.
    pub window: Window,
    /// How many values of HashKV were compared.
    pub hashes: u64,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyChange {
    /// Its timeline.
    pub timeline: u32,
    /// When it was made. None if that was before the window started.
    pub time_ms: Option<u64>,
    /// Whether the key was deleted.
    pub is_delete: bool,
    /// The key as written. Of a deletion, the key and the revision.
    pub kv: KeyValue,
}

impl<'a> Archive<'a> {
    /// Lists the archive. Temporary files of the size of the data are made below `scratch`.
    pub fn open(objects: &'a dyn Objects, keys: Identities, scratch: &'a Path) -> Result<Self> {
        Ok(Self {
            objects,
            keys,
            catalog: Catalog::new(objects.list(None)?),
            scratch,
            checks: Checks::Cheap,
        })
    }

    /// Makes a restore ignore differences from what the live cluster recorded. Checksums are still verified.
    pub fn skip_comparisons(&mut self) {
        self.checks = Checks::None;
    }

    /// Its objects.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Whether no cluster has had data here: there are at most claims of empty clusters.
    pub fn is_empty(&self) -> Result<bool> {
        for (&number, timeline) in &self.catalog.timelines {
            if timeline.has_data() || Claim::read(self.objects, number)?.start.point.revision > 1 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// As [`Catalog::select`], but the newest point does not pass over a lone claim that stands for newer data.
    fn select(&self, target: Target, only: Option<u32>) -> Result<(Window, Base)> {
        if (target, only) == (Target::Newest, None) {
            let timelines = self.catalog.timelines.iter().rev();
            for (&number, _) in timelines.take_while(|(_, it)| !it.has_data()) {
                let claim = Claim::read(self.objects, number)?;
                if !claim.is_restored && claim.start.point.revision > 1 {
                    return Err(no_base(number, self.catalog.windows().last()));
                }
            }
        }
        self.catalog.select(target, only)
    }

    /// The most bytes that a restore reads.
    pub fn bytes_to(&self, target: Target, timeline: Option<u32>) -> Result<u64> {
        let (window, base) = self.select(target, timeline)?;
        let mut bytes = base.bytes;
        for object in self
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
        let (window, base) = self.select(target, timeline)?;
        let mut replay = self.start(&base, engine, self.checks, progress)?;
        self.advance(
            &mut replay,
            (target, window.end.index),
            progress,
            &mut |_, _| {},
        )?;
        if let Target::Revision(revision) = target
            && replay.revision() != revision
        {
            let text = format!(
                "revision {revision} is not in the archive: the replay ended at {}",
                replay.point
            );
            return Err(ArchiveError::new(Kind::Target, text));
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
        let (directory, engine) = self.temporary_engine()?;
        Ok(Temporary {
            restored: self.restore(target, engine, progress)?,
            _directory: directory,
        })
    }

    fn temporary_engine(&self) -> Result<(TempDir, Arc<dyn Engine>)> {
        let mut builder = tempfile::Builder::new();
        let builder = builder
            .prefix("rusd-replay-")
            .permissions(Permissions::from_mode(0o700));
        let directory = builder
            .tempdir_in(self.scratch)
            .map_err(ArchiveError::local)?;
        let engine = engine::open(
            directory.path(),
            &EngineOptions::new(EngineKind::FOR_NEW_DATA),
        );
        Ok((directory, engine.map_err(ArchiveError::local)?))
    }

    fn with_engine<T>(
        &mut self,
        work: impl FnOnce(&mut Self, Arc<dyn Engine>) -> Result<T>,
    ) -> Result<T> {
        let (_directory, engine) = self.temporary_engine()?;
        work(self, engine)
    }

    /// The claim of the newest timeline, if it is readable.
    pub fn newest_claim(&self) -> Option<Claim> {
        Claim::read(self.objects, *self.catalog.timelines.last_key_value()?.0).ok()
    }

    /// The windows of one timeline or all, each with its bases. Fails if there are none.
    fn windows(&self, only: Option<u32>) -> Result<Vec<(Window, Vec<Base>)>> {
        let mut windows = self.catalog.windows();
        windows.retain(|window| only.is_none_or(|only| only == window.timeline));
        if windows.is_empty() {
            self.select(Target::Newest, only)?;
        }
        let with_bases = |window: Window| {
            let mut bases = self.catalog.timeline(window.timeline).bases.clone();
            bases.retain(|it| (window.start.index..=window.end.index).contains(&it.point.index));
            (window, bases)
        };
        Ok(windows.into_iter().map(with_bases).collect())
    }

    /// Replays every window from its first base, and compares it with the later bases and the recorded hashes.
    pub fn verify(&mut self, only: Option<u32>, progress: Progress<'_>) -> Result<Vec<Verified>> {
        let mut verified = Vec::new();
        for (window, bases) in self.windows(only)? {
            let hashes = self.with_engine(|archive, engine| {
                let first = bases
                    .first()
                    .ok_or_else(|| no_base(window.timeline, None))?;
                let mut replay = archive.start(first, engine, Checks::Hashes, progress)?;
                for base in bases.iter().skip(1) {
                    let to_base = (Target::Newest, base.point.index);
                    archive.advance(&mut replay, to_base, progress, &mut |_, _| {})?;
                    let read = archive.read_base(&replay.claim, base, progress);
                    read.and_then(|(info, _)| replay.compare_base(base, &info))
                        .map_err(|error| {
                            error.and(format!("The log is intact through {}", replay.good))
                        })?;
                }
                let to_end = (Target::Newest, window.end.index);
                archive.advance(&mut replay, to_end, progress, &mut |_, _| {})?;
                Ok(replay.hashes)
            })?;
            verified.push(Verified { window, hashes });
        }
        Ok(verified)
    }

    /// Fails if an object is missing in one timeline or any, or if the newest point is not restorable.
    pub fn check_complete(&self, only: Option<u32>) -> Result<()> {
        for (window, _) in self.windows(only)? {
            self.catalog.timeline(window.timeline).check_end(&window)?;
        }
        self.select(Target::Newest, only).map(drop)
    }

    /// Reports the changes of a range of keys in all windows, oldest first.
    pub fn history(
        &mut self,
        range: &KeyRange,
        only: Option<u32>,
        progress: Progress<'_>,
        report: &mut dyn FnMut(KeyChange),
    ) -> Result<()> {
        for (window, bases) in self.windows(only)? {
            let mut tell = |time_ms, is_delete, record: &[u8]| {
                // The record was encoded by this process.
                let kv = KeyValue::decode(record).unwrap_or_default();
                report(KeyChange {
                    timeline: window.timeline,
                    time_ms,
                    is_delete,
                    kv,
                });
            };
            self.with_engine(|archive, engine| {
                let first = bases
                    .first()
                    .ok_or_else(|| no_base(window.timeline, None))?;
                let mut replay = archive.start(first, engine, Checks::Cheap, progress)?;
                let view = replay.machine.views().load();
                retained_history(&view, range, &mut |is_delete, record| {
                    tell(None, is_delete, record)
                })
                .map_err(ArchiveError::local)?;
                drop(view);
                let mut observe = |changes: &[Change], time_ms| {
                    for change in changes.iter().filter(|change| range.contains(&change.key)) {
                        tell(
                            Some(time_ms),
                            change.kind == ChangeKind::Delete,
                            &change.record,
                        );
                    }
                };
                archive.advance(
                    &mut replay,
                    (Target::Newest, window.end.index),
                    progress,
                    &mut observe,
                )
            })?;
        }
        Ok(())
    }

    fn read_base(
        &self,
        claim: &Claim,
        base: &Base,
        progress: Progress<'_>,
    ) -> Result<(base::Info, std::fs::File)> {
        base::read(
            self.objects,
            &self.keys,
            (claim, base),
            self.scratch,
            progress,
        )
    }

    fn start(
        &self,
        base: &Base,
        engine: Arc<dyn Engine>,
        checks: Checks,
        progress: Progress<'_>,
    ) -> Result<Replay> {
        let claim = match Claim::read(self.objects, base.timeline) {
            Err(error) if error.kind == Kind::Missing => {
                base::read_claim(self.objects, &self.keys, base)?.ok_or(error)?
            }
            claim => claim?,
        };
        let read = self.read_base(&claim, base, progress);
        let started = read.and_then(|read| Replay::start(claim, base, &read, engine, checks));
        started.map_err(|error| {
            let bases = &self.catalog.timeline(base.timeline).bases;
            match bases.iter().rfind(|earlier| earlier.point < base.point) {
                _ if error.kind != Kind::Damaged => error,
                Some(Base { point, .. }) => error.and(format!(
                    "Move it out of the archive to replay from the earlier base snapshot, {point}"
                )),
                None => error.and("The timeline has no good point before it"),
            }
        })
    }

    /// Replays to a target, and not beyond the given index.
    fn advance(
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
                return Err(error.and(format!("The last good point is {}", replay.good)));
            }
            self.catalog = Catalog::new(self.objects.list(None)?);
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
        for object in self.catalog.timeline(timeline).chain(replay.index()) {
            let name = object.name();
            for segment in segment::read(self.objects, &self.keys, replay.claim, object)? {
                if replay.apply(&name, &segment?, (target, through), observe)? {
                    return Ok(());
                }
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

fn records_at(
    view: &ReadView,
    range: &KeyRange,
    at: At,
    visit: &mut dyn FnMut(KeyValue) -> bool,
) -> StorageResult<()> {
    let mut revisions = Vec::new();
    view.walk(range, at, &mut |_, meta| {
        revisions.push(meta.mod_revision);
        ControlFlow::Continue(())
    })?;
    for revision in revisions {
        if !visit(view.record(revision, at)?.decode()?) {
            break;
        }
    }
    Ok(())
}

/// The changes that a base still has: the versions that its last compaction kept, and all after that.
fn retained_history(
    view: &ReadView,
    range: &KeyRange,
    tell: &mut dyn FnMut(bool, &[u8]),
) -> StorageResult<()> {
    let mut from = view.compacted_revision().max(Revision(1));
    records_at(view, range, At::Revision(from), &mut |kv| {
        if kv.mod_revision < from.0 {
            tell(false, &kv.encode_to_vec());
        }
        true
    })?;
    while from <= view.revision() {
        let page = view.history(from, view.revision(), HISTORY_PAGE_BYTES, false)?;
        let changes = page.changes.iter().flat_map(|(_, changes)| changes);
        for change in changes.filter(|change| !change.key.is_empty() && range.contains(&change.key))
        {
            tell(change.kind == ChangeKind::Delete, &change.record);
        }
        from = page.next_revision;
    }
    Ok(())
}
