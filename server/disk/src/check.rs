//! `rusdutl check`: reads all of a stopped member's directory, and changes no file.

use super::offline::{Finding, OfflineError};
use super::recovery::{self, Found, LogSpan, RecoveryError};
use super::{DataDir, DiskError, identity, judge, others, restore};
use rusd_raft::{Log, LogError, WAY_OUT};
use rusd_state::StateMachine;
use rusd_storage::engine::{
    Checkpoint, EngineDir, EngineError, EngineOptions, Inspected, SmallFile,
};
use std::path::Path;

/// Reads all records of the live engine. What is wrong with it is the inner error.
pub(super) fn read_storage(
    store: &Path,
    options: &EngineOptions,
) -> Result<Result<(StateMachine, Inspected), String>, RecoveryError> {
    let inspected = match EngineDir::inspect(store, options) {
        Err(error) if error.is_rebuild() => return Ok(Err(error.to_string())),
        Ok(None) => return Ok(Err("there is none".to_owned())),
        Ok(Some(inspected)) => inspected,
        Err(error) => return Err(error.into()),
    };
    Ok(match recovery::read(inspected.engine())? {
        Ok(machine) => Ok((machine, inspected)),
        Err(damage) => {
            inspected.forget();
            Err(damage)
        }
    })
}

pub(super) fn run(
    dir: &DataDir,
    options: &EngineOptions,
) -> Result<Vec<(&'static str, Finding)>, OfflineError> {
    // The key index is dropped here, before the checkpoint builds its own.
    let storage = read_storage(&dir.store, options)?.map(|(machine, inspected)| {
        let (applied, keys) = (machine.applied().0.0, machine.sizes().keys);
        ((applied, keys), inspected)
    });
    let (storage, inspected) = match storage {
        Ok((found, inspected)) => (Ok(found), Some(inspected)),
        Err(damage) => (Err(damage), None),
    };
    let log = match open_log(dir, inspected, options) {
        Ok(Some(log)) => log,
        Ok(None) => return Err(OfflineError::NoData(dir.store.clone())),
        // That proves no damage.
        Err(DiskError::Log(error @ (LogError::Io { .. } | LogError::InUse { .. }))) => {
            return Err(error.into());
        }
        Err(DiskError::Engine(error) | DiskError::Recovery(RecoveryError::Engine(error)))
            if !error.is_rebuild() =>
        {
            return Err(error.into());
        }
        // Without it the rest is of no use.
        Err(error) => return Ok(vec![("log", Err(error.to_string()))]),
    };
    let (begins_after, ends_at) = (log.truncated().index, log.last_index());
    let storage = storage.and_then(|(applied, keys)| match applied < begins_after {
        true => Err("it is older than the log".to_owned()),
        false => Ok(format!(
            "{keys} keys in {}, as of entry {applied}",
            options.kind
        )),
    });
    let checkpoint = LogSpan::of(&log, |span| check_checkpoint(&dir.store, span))?;
    let remedy = if begins_after == 0 || matches!(checkpoint, Some(Ok(_))) {
        "Start the member: it rebuilds its storage"
    } else if others::read(&dir.store).is_empty() {
        WAY_OUT
    } else {
        "Start the member: it fetches the data from the others"
    };
    let (entries, term) = (
        ends_at - begins_after,
        log.term(ends_at)?.unwrap_or_default(),
    );
    // The log of a fork is intact, and may be the one to force.
    let fork = log
        .check_promises()
        .err()
        .map(|it| format!("; {it}"))
        .unwrap_or_default();
    let of_log = format!("{entries} entries, through {ends_at} of term {term}{fork}");
    let storage = storage.map_err(|damage| format!("{damage}. {remedy}"));
    let mut findings = vec![("log", Ok(of_log)), ("storage", storage)];
    let renew = |damage| {
        format!("{damage}. If the storage is sound, start the member: it writes a new checkpoint")
    };
    findings.extend(checkpoint.map(|finding| ("checkpoint", finding.map_err(renew))));
    findings.extend(damaged_files(dir)?.map(|damage| ("files", Err(damage))));
    Ok(findings)
}

/// The log, if a member could start with it and this storage.
fn open_log(
    dir: &DataDir,
    storage: Option<Inspected>,
    options: &EngineOptions,
) -> Result<Option<Log>, DiskError> {
    let Some(log) = super::log::open_read_only(dir)? else {
        return Ok(None);
    };
    identity::check(dir, &log)?;
    log.check_promises()
        .or_else(|it| if it.is_fork() { Ok(()) } else { Err(it) })?;
    if let Some(storage) = storage {
        judge(dir, &log, Ok(storage), options.clone(), true)?;
    }
    super::witness::check(&log, &dir.log, &dir.store)?;
    Ok(Some(log))
}

/// None if there is no checkpoint.
fn check_checkpoint(store: &Path, log: &LogSpan<'_>) -> Result<Option<Finding>, OfflineError> {
    if matches!(EngineDir::checkpoint_of(store), Ok(None)) {
        return Ok(None);
    }
    Ok(Some(match recovery::checkpoint(store, log)? {
        Found::Usable(checkpoint) => restore_on_trial(store, &checkpoint)?,
        Found::Nothing(reason) | Found::Contradiction(reason) => Err(reason),
    }))
}

/// Makes an engine of the checkpoint, as a rebuild would, but in the temporary directory.
fn restore_on_trial(store: &Path, checkpoint: &Checkpoint) -> Result<Finding, OfflineError> {
    let index = checkpoint.index;
    let trial = match checkpoint.inspect(store) {
        Err(error) if error.is_rebuild() => return Ok(Err(error.to_string())),
        Err(EngineError::Full { .. }) => {
            let place = std::env::temp_dir();
            let place = place.display();
            return Ok(recovery::verify(store, checkpoint)?.map(|_| {
                format!(
                    "checksums only, as of entry {index}; a trial restore needs more room in {place}, or another TMPDIR"
                )
            }));
        }
        trial => trial?,
    };
    Ok(recovery::read(trial.engine())?.and_then(|machine| {
        match recovery::misplaced(checkpoint, machine.applied().0.0) {
            Some(reason) => Err(reason),
            None => Ok(format!(
                "{} keys, as of entry {index}",
                machine.sizes().keys
            )),
        }
    }))
}

/// The small files that do not match their checksummed copies, if there are any.
fn damaged_files(dir: &DataDir) -> Result<Option<String>, OfflineError> {
    let store = &dir.store;
    let own = [
        identity::file(store),
        others::file(store),
        restore::origin(store),
        super::lineage::file(store),
    ];
    let own = own.into_iter().filter(|file| file.is_damaged());
    let paths = own.map(|file| file.path()).chain(dir.damaged_format());
    let paths = paths.chain(EngineDir::damaged_files(store));
    let mut damaged = Vec::new();
    // Those include the files that could not be read.
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let file = SmallFile::new(path.parent().unwrap_or(store), &name);
        if file.try_is_damaged().map_err(OfflineError::at(&path))? {
            damaged.push(path.display().to_string());
        }
    }
    let paths = damaged.join(", ");
    Ok((!paths.is_empty()).then(|| {
        format!("the copy with the suffix .crc does not match {paths}. Start the member: it repairs that")
    }))
}
