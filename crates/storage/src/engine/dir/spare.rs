//! A copy of sled's files, which exists while sled recovers them.
//!
//! sled takes a failed read for the end of its log, reports no error, and erases what follows. The copy makes that
//! harmless. It is an unfinished engine with the number 0, so after a crash it is removed like any other.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::name::{Name, number_after};
use super::{current, examine, highest_number, io_error, is_dir};
use crate::engine::{self, Engine, EngineError, EngineKind, EngineOptions, check_room, files};

/// See the module. Dropping it removes the copy.
pub struct Spare {
    base: PathBuf,
    name: Name,
}

impl Spare {
    /// Copies the live engine of `base`. None if that is not sled, is in use, or the disk has no room.
    pub fn take(base: &Path, options: &EngineOptions) -> Result<Option<Self>, EngineError> {
        if options.kind != EngineKind::Sled || !is_dir(base)? {
            return Ok(None);
        }
        match Self::copy_live(base) {
            Err(error @ EngineError::Full { .. }) => {
                tracing::warn!(%error, "opening sled without a spare copy; a read error now can damage it");
                Ok(None)
            }
            // Opening the engine reports it.
            Err(error) if error.is_rebuild() => Ok(None),
            taken => taken,
        }
    }

    fn copy_live(base: &Path) -> Result<Option<Self>, EngineError> {
        let Some(live) =
            current::read(base)?.filter(|it| it.kind == EngineKind::Sled && it.number > 0)
        else {
            return Ok(None);
        };
        let from = base.join(live.to_string());
        let failed = |error| io_error(&from, "copy", &error);
        if examine(&from.join("db"))?.is_none() {
            return Ok(None);
        }
        let db = File::open(from.join("db")).map_err(failed)?;
        if db.try_lock().is_err() {
            return Ok(None);
        }
        db.unlock().map_err(failed)?;
        let spare = Self {
            base: base.to_owned(),
            name: Name { number: 0, ..live },
        };
        engine::destroy(&spare.dir())?;
        check_room(base, files::bytes_below(&from).map_err(failed)?)?;
        current::begin(&spare.dir())?;
        files::copy_below(&from, &spare.dir()).map_err(failed)?;
        Ok(Some(spare))
    }

    fn dir(&self) -> PathBuf {
        self.base.join(self.name.to_string())
    }

    /// Lets sled recover the copy.
    pub fn open(&self, options: &EngineOptions) -> Result<Arc<dyn Engine>, EngineError> {
        engine::open_existing(&self.dir(), options)
    }

    /// Makes the closed copy the live engine. The next start removes the other one.
    pub fn switch(self) -> Result<(), EngineError> {
        let number = number_after(&self.base, highest_number(&self.base)?)?;
        let name = Name {
            number,
            ..self.name
        };
        let dir = self.base.join(name.to_string());
        files::rename(&self.dir(), &dir)
            .and_then(|()| files::sync_tree(&dir))
            .map_err(|error| io_error(&dir, "move the spare copy to", &error))?;
        current::write(&self.base, &name)
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        if let Err(error) = engine::destroy(&self.dir()) {
            tracing::warn!(%error, "cannot remove the spare copy of sled; the next start removes it");
        }
    }
}
