//! Verifies the files of the live engine, before the checkpoint or the log that could repair them is deleted.
//!
//! The [scrub](super::Scrub) reads through the engine's cache, which hides damage to the file. This opens the files a
//! second time, as a start would.

use std::ops::ControlFlow;

use super::check_entry;
use crate::engine::{
    Direction, Engine, EngineDir, EngineError, EngineKind, EngineOptions, Inspected, Tally, caught,
    check_checkpoint_room,
};
use crate::error::StorageResult;

const CACHE_BYTES: u64 = 4 << 20;
const REPORT_BYTES: u64 = 1 << 30;

/// Reads every record from the disk. Nothing may write to the engine meanwhile. If the engine `is_persisted`, its files
/// must hold its present state, and otherwise any complete one.
///
/// After an error that [is damage](crate::StorageError::is_damage), the next start reads all records too.
pub fn verify_files(engines: &EngineDir, is_persisted: bool) -> StorageResult<()> {
    let live = engines.engine();
    let total_bytes = live.tally().map(|it| it.bytes);
    tracing::info!(
        total_bytes,
        "verifying the storage before its checkpoint or Raft log is deleted"
    );
    let damaged = |reason: &str| EngineError::rebuild(live.name(), &engines.engine_dir(), reason);
    let verified = reopen(engines).map_err(Into::into).and_then(|reopened| {
        let engine = reopened.as_ref().map_or(&live, Inspected::engine);
        let expected = if is_persisted {
            live.tally()
        } else {
            engine.tally()
        };
        let reason = match caught(|| read_all(&**engine)) {
            Ok(Ok(found)) if expected.is_none_or(|it| it == found) => return Ok(()),
            Ok(Ok(_)) => "its files do not hold the records that were written".to_owned(),
            Ok(Err(error)) => return Err(error),
            Err(panic) => panic,
        };
        // A damaged engine may panic again when it is closed.
        reopened.into_iter().for_each(Inspected::forget);
        StorageResult::Err(damaged(&reason).into())
    });
    if let (Err(error), Some(index)) = (&verified, live.index_files())
        && error.is_damage()
    {
        index.discard(error);
    }
    verified
}

/// None if only the live engine can be read. sled is opened on a copy, which must not fill another disk.
fn reopen(engines: &EngineDir) -> Result<Option<Inspected>, EngineError> {
    engines.forget_cached()?;
    let (kind, bytes) = (engines.options().kind, engines.engine().stats()?.disk_bytes);
    match kind {
        EngineKind::Memory => Ok(None),
        EngineKind::Sled if check_checkpoint_room(&std::env::temp_dir(), bytes).is_err() => {
            Ok(None)
        }
        _ => match EngineDir::inspect(
            engines.base(),
            &EngineOptions {
                kind,
                cache_bytes: CACHE_BYTES,
            },
        ) {
            Err(EngineError::Full { .. }) if kind == EngineKind::Sled => Ok(None),
            Ok(None) => Err(EngineError::rebuild(
                kind.name(),
                engines.base(),
                "its files are missing",
            )),
            inspected => inspected,
        },
    }
}

fn read_all(engine: &dyn Engine) -> StorageResult<Tally> {
    let (mut found, mut checked, mut report_at) = (Tally::default(), Ok(()), REPORT_BYTES);
    engine.scan(b"", &[0xff], Direction::Forward, &mut |key, value| {
        found.add(key, value);
        if found.bytes >= report_at {
            report_at += REPORT_BYTES;
            tracing::info!(bytes = found.bytes, "still verifying the storage");
        }
        checked = check_entry(key, value);
        match checked {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    checked.map(|()| found)
}
