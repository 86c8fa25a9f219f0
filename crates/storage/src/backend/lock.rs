//! The lock that gives a directory to one [`Backend`](super::Backend).
//!
//! An engine locks only its own file. That is not enough while an engine is created or replaced: a second open would
//! take the other engine for a leftover, and delete it.

use std::fs::{self, File, TryLockError};
use std::path::Path;

use rusd_held_files::HeldLock;

use crate::engine::EngineError;

/// Locks the file `LOCK` of a directory. Creates the directory if it is absent.
pub(super) fn take(dir: &Path) -> Result<HeldLock, EngineError> {
    let failed = |action, error| EngineError::io("backend", dir, action, &error);
    fs::create_dir_all(dir).map_err(|error| failed("create", error))?;
    let file = File::options()
        .append(true)
        .create(true)
        .open(dir.join("LOCK"));
    let file = file.map_err(|error| failed("open LOCK", error))?;
    match file.try_lock() {
        Ok(()) => Ok(HeldLock(file)),
        Err(TryLockError::WouldBlock) => {
            let reason = "another backend or process has it open; close that first";
            Err(EngineError::fatal("backend", dir, reason))
        }
        Err(TryLockError::Error(error)) => Err(failed("lock", error)),
    }
}
