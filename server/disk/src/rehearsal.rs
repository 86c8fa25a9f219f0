//! Rehearses a start without a change to any file, so that a start which is refused changes nothing.
//!
//! Opening a log or an engine writes: it truncates a torn tail, repairs, and migrates. The rehearsal opens both
//! read-only, and takes the decisions of [`recovery`] and [`judge`] on what it finds. It reads the records only if the
//! start would read them too. The real start then repeats every check.

use super::layout::Layout;
use super::recovery::{self, Candidate, LogSpan, RecoveryError};
use super::{DataDir, DiskError, Settings, check_may_start, engine_kind, identity, judge, restore};
use rusd_raft::{Log, StartError};
use rusd_settings::StorageEngine;
use rusd_storage::StorageError;
use rusd_storage::engine::{
    Checkpoint, Direction, Engine, EngineDir, EngineError, EngineOptions, Inspected, Memory, Tree,
    caught, check_room,
};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use tracing::{info, warn};

/// A data directory with data, locked and not yet changed in any way.
pub struct Untouched(DataDir);

impl Untouched {
    /// None if the directory has no data of rusd, or is refused. [`DataDir::open`] deals with both.
    pub fn hold(path: &Path, log_dir: Option<&Path>) -> Option<Self> {
        let dir = DataDir::open_in_place(&Layout::new(path, log_dir));
        dir.ok().flatten().map(Self)
    }

    /// Rehearses the start, and releases the directory.
    pub fn rehearse(self, settings: &Settings) -> Result<(), DiskError> {
        rehearse(&self.0, settings)
    }
}

impl Candidate for Inspected {
    fn engine(&self) -> Arc<dyn Engine> {
        Inspected::engine(self).clone()
    }

    fn place(&self) -> std::path::PathBuf {
        self.path().to_owned()
    }

    fn close(self) {}
}

/// Fails if a start on this directory would be refused.
pub fn rehearse(dir: &DataDir, settings: &Settings) -> Result<(), DiskError> {
    let Some(log) = super::log::open_read_only(dir)? else {
        return Ok(());
    };
    info!(path = %dir.store.display(), "checking the log and the storage before any change");
    identity::check(dir, &log)?;
    let forces = settings.cluster.force_new && log.last_index() > 0 || log.is_forcing();
    if !forces && !log.has_stop(&settings.cluster.overruled_stop) {
        check_may_start(&log)?;
    }
    // A restored member that has never started is converted to the engine that is asked for.
    let engine = match restore::is_unstarted(&dir.store) {
        true => StorageEngine::Auto,
        false => settings.storage.engine,
    };
    let options = settings.engine_options(engine_kind(engine, &dir.store)?);
    let live = match live(&dir.store, &options) {
        Err(RecoveryError::Engine(error @ EngineError::Full { .. })) => {
            warn!(%error, "cannot copy sled's files to check them; a start that is refused may change them");
            return Ok(());
        }
        live => live?,
    };
    let found = LogSpan::of(&log, |span| {
        let rebuild = |from: Option<&Checkpoint>, _: &str| outline(&dir.store, from);
        recovery::choose(&dir.store, span, live, rebuild)
    });
    match judge(dir, &log, found, options, forces) {
        // The start asks the other members.
        Err(DiskError::Damaged(_)) => {}
        judged => check_limits(&log, &judged?.0, settings, forces)?,
    }
    // It comes last, because its remedy would not cure the other refusals.
    super::witness::check(&log, &dir.log, &dir.store)
}

/// The refusals that follow the opening of the storage.
fn check_limits(
    log: &Log,
    found: &Inspected,
    settings: &Settings,
    forces: bool,
) -> Result<(), DiskError> {
    let outline = found.outline()?;
    let (applied, truncated) = (outline.applied.index, log.truncated().index);
    if applied < truncated {
        return Err(StartError::StoreTooOld { applied, truncated }.into());
    }
    if !forces {
        settings
            .cluster
            .check_learners(outline.members.limited_learners())?;
    }
    super::inherited::read(log).map(drop)
}

/// The live engine, read as far as a start reads it. What is wrong with it is the inner error.
pub(super) fn live(
    store: &Path,
    options: &EngineOptions,
) -> Result<Result<Inspected, String>, RecoveryError> {
    let inspected = match EngineDir::inspect(store, options) {
        Err(error) if error.is_rebuild() => return Ok(Err(error.to_string())),
        inspected => inspected?.unwrap_or_else(|| empty(store)),
    };
    let read = match inspected.has_index() {
        true => read_small_trees(&**inspected.engine())?,
        false => recovery::read(inspected.engine())?.map(drop),
    };
    Ok(match read {
        Ok(()) => Ok(inspected),
        Err(damage) => {
            inspected.forget();
            Err(damage)
        }
    })
}

fn empty(store: &Path) -> Inspected {
    Inspected::of(Arc::new(Memory::new()), store)
}

/// Reads everything but the records, which verifies the pages that it is on.
fn read_small_trees(engine: &dyn Engine) -> Result<Result<(), String>, RecoveryError> {
    let scan = |tree: Tree| {
        let (start, end) = tree.range();
        let visit = &mut |_: &[u8], _: &[u8]| ControlFlow::Continue(());
        engine.scan(&start, &end, Direction::Forward, visit)
    };
    let mut trees = Tree::ALL.into_iter().filter(|tree| *tree != Tree::KvRev);
    let scanned = caught(|| Ok(trees.try_for_each(scan).map_err(StorageError::from)?));
    recovery::damage_of(scanned)
}

/// The metadata and members of what would take the place of a damaged engine.
fn outline(
    store: &Path,
    from: Option<&Checkpoint>,
) -> Result<Result<Inspected, String>, RecoveryError> {
    let Some(checkpoint) = from else {
        return Ok(Ok(empty(store)));
    };
    let outline = recovery::verify(store, checkpoint)?;
    if outline.is_ok() {
        // The engine takes at least as much as the compressed checkpoint.
        check_room(store, EngineDir::checkpoint_bytes(store))?;
    }
    Ok(outline)
}
