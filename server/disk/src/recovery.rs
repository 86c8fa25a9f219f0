//! Opens the storage, and rebuilds it if it is damaged.
//!
//! A sole voter has nobody to fetch its data from. What it has is a checkpoint and the log from there on, or the log
//! from its very beginning; either is the data once more. Any state that the log reaches from will do: replay brings
//! it up to date, entry by entry, as it does after every crash.
//!
//! ```text
//!   the engine opens, its records make sense, the log goes on from it  ->  as it is
//!   else   an engine made of the checkpoint makes sense                ->  that, and the log from there
//!   else   the log has its first entry                                 ->  an empty engine, and all of the log
//!   else                                                               ->  lost: ask other members, or refuse
//! ```
//!
//! What takes the place of the damaged engine is looked through as a whole before the damaged one is moved aside, so
//! that a start which cannot succeed changes nothing, however often it is repeated. Nothing is deleted.

use rusd_raft::{Log, LogError, WAY_OUT};
use rusd_snapshot::recovery::{Applied, CheckpointFit, LogRange, checkpoint_fit};
use rusd_state::{Members, StateError, StateMachine};
use rusd_storage::engine::{
    Checkpoint, Engine, EngineDir, EngineError, EngineOptions, IndexFiles, Inspected, Replacement,
    Spare, caught, forget, forget_damage,
};
use rusd_storage::mvcc::{stored_position, verify_files};
use rusd_storage::{LogPosition, MvccOptions, MvccStore, StorageResult};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use tracing::{info, warn};

/// Why there is no storage to serve.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The engine failed, though not because its data is damaged.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Reading the state failed likewise.
    #[error(transparent)]
    State(#[from] StateError),
    /// It is damaged, and nothing takes its place.
    #[error(
        "the storage in {} is damaged ({damage}), and it cannot be rebuilt: {reason}. Nothing was changed or deleted. \
         {WAY_OUT}",
        path.display()
    )]
    Lost {
        path: PathBuf,
        /// What is wrong with the engine in use.
        damage: String,
        /// Why there is nothing else.
        reason: String,
        /// Whether the log is known to have lost something too, so that no state of another member helps.
        with_log: bool,
    },
}

/// What the log has.
pub(super) struct LogSpan<'a> {
    /// The last entry that it does not have any more; 0 if it has all.
    pub(super) begins_after: u64,
    /// The last entry that it has.
    pub(super) ends_at: u64,
    /// The term of an entry, if it is there or the last that is not.
    pub(super) term: &'a dyn Fn(u64) -> Result<Option<u64>, LogError>,
}

impl LogSpan<'_> {
    /// Calls `with` with the span of a log.
    pub(super) fn of<T>(log: &Log, with: impl FnOnce(&LogSpan<'_>) -> T) -> T {
        with(&LogSpan {
            begins_after: log.truncated().index,
            ends_at: log.last_index(),
            term: &|index| log.term(index),
        })
    }
}

/// What the decisions of a start need to know of a state.
pub(super) struct Outline {
    pub(super) applied: LogPosition,
    /// Whether it is an installed snapshot with nothing applied since.
    pub(super) is_installed: bool,
    pub(super) members: Members,
}

/// A state that a start may continue from: really opened, or only inspected.
pub(super) trait Candidate: Sized {
    fn engine(&self) -> Arc<dyn Engine>;

    /// Its directory, for messages.
    fn place(&self) -> PathBuf;

    /// Another one has taken its place.
    fn close(self);

    fn outline(&self) -> Result<Outline, RecoveryError> {
        let engine = self.engine();
        let (applied, is_installed) = stored_position(&*engine).map_err(StateError::from)?;
        Ok(Outline {
            applied,
            is_installed,
            members: Members::load(&*engine)?,
        })
    }
}

impl Candidate for Opened {
    fn engine(&self) -> Arc<dyn Engine> {
        self.engines.engine()
    }

    fn place(&self) -> PathBuf {
        self.engines.engine_dir()
    }

    fn close(self) {
        let Self { engines, machine } = self;
        let _closed = caught(move || (engines.engine().close(), drop(machine)));
    }
}

/// The storage, open.
pub(super) struct Opened {
    /// The directory of its engine.
    pub(super) engines: EngineDir,
    /// What is in it.
    pub(super) machine: StateMachine,
}

/// Opens the storage in `base`, from whatever has its data. The caller [tidies](EngineDir::tidy) it if it accepts it.
pub fn open(
    base: &Path,
    options: &EngineOptions,
    log: &LogSpan<'_>,
) -> Result<Opened, RecoveryError> {
    let live = open_guarded(base, options, MvccStore::open_indexed, log.begins_after)?;
    choose(base, log, live, |from, damage| {
        warn!(
            path = %base.display(),
            damage,
            "rebuilding the storage by replaying the Raft log, from a checkpoint if one is usable"
        );
        rebuild(base, options, from, log)
    })
}

/// The rule of the module. `live` is the live engine, or its damage. `rebuild` is given a checkpoint or none, and the
/// damage. It returns the state that it makes of that, or why it cannot.
pub(super) fn choose<T: Candidate>(
    base: &Path,
    log: &LogSpan<'_>,
    live: Result<T, String>,
    mut rebuild: impl FnMut(Option<&Checkpoint>, &str) -> Result<Result<T, String>, RecoveryError>,
) -> Result<T, RecoveryError> {
    let (damage, old) = match live {
        Ok(opened) => {
            let applied = opened.outline()?.applied.index;
            if applied >= log.begins_after {
                return Ok(opened);
            }
            let damage = format!(
                "{} has applied entry {applied} of the log, which begins only after entry {}",
                opened.place().display(),
                log.begins_after
            );
            (damage, Some(opened))
        }
        Err(damage) => (damage, None),
    };
    let lost = |reason: String, with_log| {
        Err(RecoveryError::Lost {
            path: base.to_owned(),
            damage: damage.clone(),
            reason,
            with_log,
        })
    };
    let mut reasons = Vec::new();
    let checkpoint = match checkpoint(base, log)? {
        Found::Usable(checkpoint) => Some(checkpoint),
        Found::Nothing(reason) => {
            reasons.push(reason);
            None
        }
        Found::Contradiction(reason) => return lost(reason, true),
    };
    let from_beginning = (log.begins_after == 0).then_some(None);
    for from in checkpoint.map(Some).into_iter().chain(from_beginning) {
        match rebuild(from.as_ref(), &damage)? {
            Ok(rebuilt) => {
                old.into_iter().for_each(T::close);
                return Ok(rebuilt);
            }
            Err(reason) => reasons.push(reason),
        }
    }
    if let Some(old) = old {
        // Not damaged in itself: that it does not belong to the log is for the log to say.
        let reason = reasons.join("; ");
        warn!(path = %base.display(), damage, reason, "the storage is older than the Raft log and cannot be rebuilt");
        return Ok(old);
    }
    if log.begins_after > 0 {
        reasons.push(format!(
            "the log begins only after entry {}",
            log.begins_after
        ));
    }
    lost(reasons.join("; "), false)
}

/// Call it before a start deletes the checkpoint or truncates the log. If those could rebuild the storage, and this
/// start has not read all of the storage, it does so now.
pub(super) fn verify_last_copy(engines: &EngineDir, log: &Log) -> Result<(), RecoveryError> {
    let engine = engines.engine();
    let is_repairable = engines.checkpoint().is_some() || log.truncated().index == 0;
    if !is_repairable || !engine.index_files().is_some_and(IndexFiles::was_loaded) {
        return Ok(());
    }
    verify_files(engines, false).map_err(|error| {
        let remedy = match error.is_damage() {
            true => "Start again, with free space for a second copy of the data: that repairs the storage",
            false => "Check the disk, and start again",
        };
        let reason = format!("{error}. The checkpoint and the Raft log are kept. {remedy}");
        EngineError::fatal("storage", engines.base(), reason).into()
    })
}

/// What there is besides the live engine.
pub(super) enum Found {
    /// A checkpoint that the log goes on from.
    Usable(Checkpoint),
    /// No such thing, and why.
    Nothing(String),
    /// A checkpoint which shows that the log does not have all that was acknowledged: nothing must be rebuilt from it.
    Contradiction(String),
}

pub(super) fn checkpoint(base: &Path, log: &LogSpan<'_>) -> Result<Found, EngineError> {
    let checkpoint = match EngineDir::checkpoint_of(base) {
        Ok(Some(checkpoint)) => checkpoint,
        Ok(None) => return Ok(Found::Nothing("there is no checkpoint".to_owned())),
        Err(error) if error.is_rebuild() => return Ok(Found::Nothing(error.to_string())),
        Err(error) => return Err(error),
    };
    let name = checkpoint.name();
    let Checkpoint { index, term, .. } = checkpoint;
    let range = LogRange {
        begins_after: log.begins_after,
        ends_at: log.ends_at,
    };
    let applied = Applied {
        index,
        term,
        term_in_log: (log.term)(index)
            .map_err(|error| EngineError::fatal("checkpoint", base, error))?,
    };
    Ok(match checkpoint_fit(range, applied) {
        CheckpointFit::Usable => Found::Usable(checkpoint),
        CheckpointFit::TooOld => {
            Found::Nothing(format!("{name} has applied only entry {index} of the log"))
        }
        CheckpointFit::BeyondLog => Found::Contradiction(format!(
            "{name} has applied entry {index} of the log, which ends at entry {}: acknowledged writes are lost",
            log.ends_at
        )),
        CheckpointFit::Foreign => Found::Contradiction(format!(
            "{name} ends with an entry {index} of term {term}, which the log does not have: they do not belong together"
        )),
    })
}

/// How the store in an engine is opened: from all of its records, or from its stored key index.
type OpenStore = fn(Arc<dyn Engine>, MvccOptions) -> StorageResult<MvccStore>;

/// Opens what is live, and reads all of it; what is wrong with it is the inner error.
pub(super) fn open_live(
    base: &Path,
    options: &EngineOptions,
) -> Result<Result<Opened, String>, RecoveryError> {
    open_live_at(base, options, 0)
}

/// The same, for an engine that is known to have applied the entry `applied_min`.
pub(super) fn open_live_at(
    base: &Path,
    options: &EngineOptions,
    applied_min: u64,
) -> Result<Result<Opened, String>, RecoveryError> {
    open_guarded(base, options, MvccStore::open, applied_min)
}

/// If the live engine is unusable and its [`Spare`] is not, the opening has done the harm. The spare then replaces it.
fn open_guarded(
    base: &Path,
    options: &EngineOptions,
    open_store: OpenStore,
    applied_min: u64,
) -> Result<Result<Opened, String>, RecoveryError> {
    let spare = Spare::take(base, options)?;
    let live = open_live_by(base, options, open_store);
    let is_usable = |machine: &StateMachine| machine.applied().0.0 >= applied_min;
    let Some(spare) = spare.filter(|_| !matches!(&live, Ok(Ok(it)) if is_usable(&it.machine)))
    else {
        return live;
    };
    let engine = match spare.open(options) {
        Err(error) if error.is_rebuild() || live.is_err() => return live,
        engine => engine?,
    };
    if !read(&engine)?.is_ok_and(|machine| is_usable(&machine)) {
        forget(engine);
        return live;
    }
    engine.close()?;
    spare.switch()?;
    live?.into_iter().for_each(Candidate::close);
    let reason =
        "a read failed while it was opened. No data is lost; check the disk, and start again";
    Err(EngineError::fatal(options.kind.name(), base, reason).into())
}

fn open_live_by(
    base: &Path,
    options: &EngineOptions,
    open_store: OpenStore,
) -> Result<Result<Opened, String>, RecoveryError> {
    let engines = match EngineDir::open_untidied(base, options) {
        Err(error) if error.is_rebuild() => return Ok(Err(error.to_string())),
        engines => engines?,
    };
    let engine = engines.engine();
    Ok(match read_by(&engine, open_store)? {
        Ok(machine) => Ok(Opened { engines, machine }),
        Err(damage) => {
            let dir = engines.engine_dir();
            forget(engine);
            if let Err(error) = forget_damage(&dir) {
                warn!(%error, "failed to remove the storage damage marker");
            }
            Err(damage)
        }
    })
}

/// Reads all that an engine holds. Damage may show as a panic of the engine.
pub(super) fn read(
    engine: &Arc<dyn Engine>,
) -> Result<Result<StateMachine, String>, RecoveryError> {
    read_by(engine, MvccStore::open)
}

fn read_by(
    engine: &Arc<dyn Engine>,
    open_store: OpenStore,
) -> Result<Result<StateMachine, String>, RecoveryError> {
    let read = caught(|| {
        let store = open_store(engine.clone(), MvccOptions::default())?;
        StateMachine::open(store)
    });
    damage_of(read)
}

/// Sorts the outcome of a [`caught`] read: damage is the inner error, and any other failure the outer one.
pub(super) fn damage_of<T>(
    read: Result<Result<T, StateError>, String>,
) -> Result<Result<T, String>, RecoveryError> {
    match read {
        Ok(Err(error)) if error.is_damage() => Ok(Err(error.to_string())),
        Ok(found) => Ok(Ok(found?)),
        Err(panic) => Ok(Err(panic)),
    }
}

/// Why a checkpoint whose content has applied this entry is not the one that `CHECKPOINT` describes.
pub(super) fn misplaced(checkpoint: &Checkpoint, applied: u64) -> Option<String> {
    let (name, index) = (checkpoint.name(), checkpoint.index);
    (index != applied)
        .then(|| format!("{name} should end at entry {index} but ends at entry {applied}"))
}

/// Verifies the checksums and the position of a checkpoint, without restoring it. What is wrong is the inner error.
pub(super) fn verify(
    base: &Path,
    checkpoint: &Checkpoint,
) -> Result<Result<Inspected, String>, RecoveryError> {
    const REPORT_BYTES: u64 = 1 << 30;
    let mut bytes = 0;
    let verified = checkpoint.verify(base, &mut |more| {
        bytes += more;
        if bytes % REPORT_BYTES < more {
            info!(
                checkpoint = checkpoint.name(),
                bytes, "verifying the checkpoint"
            );
        }
        true
    });
    let outline = match verified {
        Err(error) if error.is_rebuild() => return Ok(Err(error.to_string())),
        outline => outline?,
    };
    let applied = outline.outline()?.applied.index;
    Ok(misplaced(checkpoint, applied).map_or(Ok(outline), Err))
}

/// Puts another engine in the place of the damaged one: one made of the checkpoint, or an empty one. Why that cannot be
/// is the inner error.
fn rebuild(
    base: &Path,
    options: &EngineOptions,
    from: Option<&Checkpoint>,
    log: &LogSpan<'_>,
) -> Result<Result<Opened, String>, RecoveryError> {
    let replacement = match Replacement::begin(base, options, from) {
        Err(error) if error.is_rebuild() => return Ok(Err(error.to_string())),
        replacement => replacement?,
    };
    let machine = match read(replacement.engine())? {
        Ok(machine) => machine,
        Err(damage) => {
            // What is left of it, the next attempt removes.
            let _left = replacement.abandon_damaged();
            let what = from.map_or("an empty engine".to_owned(), Checkpoint::name);
            return Ok(Err(format!("{what} is damaged: {damage}")));
        }
    };
    let (applied, _) = machine.applied();
    if let Some(reason) = from.and_then(|checkpoint| misplaced(checkpoint, applied.0)) {
        replacement.abandon()?;
        return Ok(Err(reason));
    }
    let engines = switch(replacement)?;
    warn!(
        storage = %engines.engine_dir().display(),
        checkpoint = from.map_or("none: the log is complete".to_owned(), Checkpoint::name),
        replaying_from = applied.0 + 1,
        through = log.ends_at,
        "rebuilt the storage; replaying the log"
    );
    Ok(Ok(Opened { engines, machine }))
}

/// Makes a replacement the live engine, and says where the damaged one went.
pub(super) fn switch(replacement: Replacement) -> Result<EngineDir, EngineError> {
    let (engines, moved) = replacement.switch()?;
    for path in moved {
        warn!(path = %path.display(), "moved the damaged storage aside; it is no longer used and can be deleted");
    }
    Ok(engines)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_storage::LogPosition;
    use rusd_storage::engine::{EngineKind, Memory, Tally, WriteBatch};
    use std::fs;

    const TERM: u64 = 7;

    /// An empty store that has applied the log through an index.
    fn fill(engine: &Arc<dyn Engine>, index: u64) {
        engine.write(&filling(engine, index)).unwrap();
    }

    /// What makes it one.
    fn filling(engine: &Arc<dyn Engine>, index: u64) -> WriteBatch {
        let mut store = MvccStore::open(engine.clone(), MvccOptions::default()).unwrap();
        store.seal(LogPosition { index, term: TERM });
        store.take_sealed().unwrap().batch
    }

    fn make_checkpoint(engines: &EngineDir, index: u64) {
        let empty: Arc<dyn Engine> = Arc::new(Memory::new());
        let changes = filling(&empty, index);
        let mut tally = Tally::default();
        tally.change(&*empty, &changes).unwrap();
        let mut file = engines.begin_checkpoint().unwrap();
        file.change(&changes).unwrap();
        let proven = file.prove(&tally, &|| true).unwrap();
        engines.complete_checkpoint(proven, index, TERM).unwrap();
    }

    fn options() -> EngineOptions {
        EngineOptions {
            kind: EngineKind::Redb,
            cache_bytes: 16 << 20,
        }
    }

    /// The live engine has applied 12 entries and is damaged; the checkpoint, if there is one, has 9.
    fn damaged(with_checkpoint: bool) -> tempfile::TempDir {
        let base = tempfile::tempdir().unwrap();
        let engines = EngineDir::open(base.path(), &options()).unwrap();
        fill(&engines.engine(), 12);
        if with_checkpoint {
            make_checkpoint(&engines, 9);
        }
        engines.engine().close().unwrap();
        let file = engines.engine_dir().join("data.redb");
        fs::write(file, "garbage".repeat(100)).unwrap();
        base
    }

    /// Where replay begins, or why it does not.
    fn opened(base: &Path, begins_after: u64, ends_at: u64, term: u64) -> Result<u64, String> {
        let log = LogSpan {
            begins_after,
            ends_at,
            term: &|_| Ok(Some(term)),
        };
        match open(base, &options(), &log) {
            Ok(Opened { engines, machine }) => {
                engines.engine().close().unwrap();
                Ok(machine.applied().0.0)
            }
            Err(error) => Err(format!("{error} {error:?}")),
        }
    }

    #[test]
    fn damage_is_rebuilt_from_what_the_log_goes_on_from() {
        for (with_checkpoint, begins_after, applied) in
            [(true, 9, 9), (true, 3, 9), (true, 0, 9), (false, 0, 0)]
        {
            let base = damaged(with_checkpoint);
            assert_eq!(opened(base.path(), begins_after, 20, TERM), Ok(applied));
            assert!(base.path().join("damaged-000001-redb").is_dir());
            // The next start has nothing to do.
            assert_eq!(opened(base.path(), begins_after, 20, TERM), Ok(applied));
        }
    }

    #[test]
    fn damage_is_refused_when_the_log_does_not_have_the_rest() {
        for (with_checkpoint, begins_after, ends_at, term, reason) in [
            (true, 10, 20, TERM, "has applied only entry 9"),
            (true, 3, 8, TERM, "acknowledged writes are lost"),
            (true, 0, 8, TERM, "acknowledged writes are lost"),
            (true, 3, 20, 6, "do not belong together"),
            (false, 3, 20, TERM, "there is no checkpoint"),
        ] {
            let base = damaged(with_checkpoint);
            for _ in 0..2 {
                let refusal = opened(base.path(), begins_after, ends_at, term).unwrap_err();
                let others_may_help = reason.contains("only entry") || !with_checkpoint;
                assert_eq!(refusal.contains("with_log: false"), others_may_help);
                for part in [
                    reason,
                    "engine-000001-redb",
                    "backup of the whole data directory",
                ] {
                    assert!(refusal.contains(part), "{part}: {refusal}");
                }
            }
            assert!(base.path().join("engine-000001-redb").is_dir());
        }
    }

    #[test]
    fn a_store_older_than_the_log_is_replaced_or_left_to_the_log_to_refuse() {
        for (with_checkpoint, applied) in [(true, 9), (false, 2)] {
            let base = damaged(with_checkpoint);
            let engine = base.path().join("engine-000001-redb");
            fs::remove_dir_all(&engine).unwrap();
            let fresh = rusd_storage::engine::open(&engine, &options()).unwrap();
            fill(&fresh, 2);
            fresh.close().unwrap();
            assert_eq!(opened(base.path(), 5, 20, TERM), Ok(applied));
        }
    }
}
