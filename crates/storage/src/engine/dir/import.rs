//! The file of another member's engine while it arrives.
//!
//! Its directory is not named in `CURRENT` before a [switch](EngineDir::switch), so the next start removes what a crash
//! leaves of it.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use super::name::{Name, Role};
use super::{EngineDir, Rewrite, check_room, current, io_error};
use crate::engine::files::{self, Unsynced};
use crate::engine::store::Store;
use crate::engine::{self, EngineError, EngineOptions, format};

/// An engine beside the live one, made from a [`FileImage`](crate::engine::FileImage). Dropping it removes its files.
pub struct Import {
    name: Name,
    dir: PathBuf,
    options: EngineOptions,
    file: File,
    unsynced: Unsynced,
    is_finished: bool,
}

impl EngineDir {
    /// Begins to take a file of this format and size. Fails if the disk has no room for it.
    pub fn begin_import(&self, format: &str, bytes: u64) -> Result<Import, EngineError> {
        let kind = self.options.kind;
        if kind.file_format() != Some(format) {
            let reason = format!("it cannot import a file of format {format:?}");
            return Err(EngineError::fatal(kind.name(), &self.base, reason));
        }
        check_room(&self.base, bytes)?;
        let name = self.next_name(Role::Engine)?;
        let dir = self.base.join(name.to_string());
        current::begin(&dir)?;
        let file = files::create(&Store::file(&dir)).map_err(|error| {
            let _left = engine::destroy(&dir);
            io_error(&dir, "create", &error)
        })?;
        Ok(Import {
            name,
            dir,
            options: self.options.clone(),
            file,
            unsynced: Unsynced::default(),
            is_finished: false,
        })
    }
}

impl Import {
    /// Appends the next bytes of the file.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), EngineError> {
        check_room(&self.dir, 0)?;
        let mut written = self.file.write_all(bytes);
        if written.is_ok() && self.unsynced.add(bytes.len()) {
            self.unsynced.clear();
            written = self.file.sync_data();
        }
        written.map_err(|error| io_error(&self.dir, "write", &error))
    }

    /// Makes the file durable, verifies its pages and opens it. Its records are verified when a store opens the engine.
    pub fn finish(mut self) -> Result<Rewrite, EngineError> {
        files::sync(&self.file).map_err(|error| io_error(&self.dir, "sync", &error))?;
        Store::check_file(&self.dir, &self.options)?;
        format::mark(&self.dir, self.options.kind)?;
        let engine = engine::open(&self.dir, &self.options)?;
        self.is_finished = true;
        Ok(Rewrite {
            name: self.name.clone(),
            dir: self.dir.clone(),
            engine,
        })
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        if !self.is_finished {
            // If it stays, the next start removes it.
            let _left = engine::destroy(&self.dir);
        }
    }
}
