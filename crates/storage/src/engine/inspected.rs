//! An engine that is opened only to look at it. No file of the storage changes.
//!
//! redb and `store` run over an [`Overlay`](super::overlay::Overlay). sled cannot, so it runs on a copy in the
//! temporary directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;

use super::packed::Packed;
use super::redb::Redb;
use super::sled::Sled;
use super::store::Store;
use super::tallied::Tallied;
use super::{
    Engine, EngineError, EngineKind, EngineOptions, IndexFiles, IndexPolicy, Layout, Memory,
    check_existing, check_room, count, files,
};

/// See the module. Writes to the engine are lost when it is dropped.
pub struct Inspected {
    engine: Arc<dyn Engine>,
    path: PathBuf,
    /// Removed after the engine is dropped.
    scratch: Option<TempDir>,
}

fn tallied<E: Engine>(
    engine: E,
    dir: &Path,
    found: Option<Layout>,
) -> Result<Arc<dyn Engine>, EngineError> {
    let (engine, counted) = count(engine, dir, found)?;
    Ok(Arc::new(Tallied::new(engine, dir, counted, None)))
}

/// A private directory with room for `bytes`. Every failure is [`EngineError::Full`].
fn scratch(bytes: u64) -> Result<TempDir, EngineError> {
    let mut builder = tempfile::Builder::new();
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let made = builder.prefix("rusd-").permissions(private).tempdir();
    let dir = made.map_err(|error| EngineError::Full {
        engine: "temporary directory",
        path: std::env::temp_dir(),
        reason: format!("{error}; TMPDIR names another directory"),
    })?;
    check_room(dir.path(), bytes)?;
    Ok(dir)
}

impl Inspected {
    /// Opens the engine in `dir`. [`EngineError::Full`] means that sled's files cannot be copied.
    pub(super) fn open(dir: &Path, options: &EngineOptions) -> Result<Self, EngineError> {
        let found = Some(check_existing(dir, options.kind)?);
        let engine = match options.kind {
            EngineKind::Sled => return Self::open_copy(dir, options, found),
            EngineKind::Redb => {
                let engine = Redb::open_read_only(dir, options)?;
                tallied(Packed::new(engine, dir), dir, found)?
            }
            EngineKind::Store => tallied(Store::open_read_only(dir, options)?, dir, found)?,
            EngineKind::Memory => Arc::new(Memory::new()),
        };
        Ok(Self::of(engine, dir))
    }

    fn open_copy(
        dir: &Path,
        options: &EngineOptions,
        found: Option<Layout>,
    ) -> Result<Self, EngineError> {
        let failed = |error| EngineError::io(options.kind.name(), dir, "copy", &error);
        let scratch = scratch(files::bytes_below(dir).map_err(failed)?)?;
        files::copy_below(dir, scratch.path()).map_err(failed)?;
        let engine = Sled::open(scratch.path(), options, true).map_err(|error| match error {
            EngineError::Rebuild { engine, reason, .. } => {
                EngineError::rebuild(engine, dir, reason)
            }
            error => error,
        })?;
        Ok(Self {
            engine: tallied(Packed::new(engine, dir), dir, found)?,
            path: dir.to_owned(),
            scratch: Some(scratch),
        })
    }

    /// An empty engine for about `bytes`, which stands for what is at `path`. Its file has no name, so no signal can
    /// leave the data in the temporary directory.
    pub(super) fn temporary(path: &Path, bytes: u64) -> Result<Self, EngineError> {
        let scratch = scratch(bytes)?;
        let dir = scratch.path();
        let engine = Store::open(dir, &EngineOptions::new(EngineKind::Store), false)?;
        std::fs::remove_file(Store::file(dir))
            .map_err(|error| EngineError::io(engine.name(), dir, "unlink", &error))?;
        Ok(Self {
            engine: tallied(engine, dir, None)?,
            path: path.to_owned(),
            scratch: Some(scratch),
        })
    }

    /// Wraps an engine without files, which stands for what is at `path`.
    pub fn of(engine: Arc<dyn Engine>, path: &Path) -> Self {
        Self {
            engine,
            path: path.to_owned(),
            scratch: None,
        }
    }

    /// The engine. It must not be used after this is dropped.
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    /// What was opened.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a start would load the stored key index, and read no records.
    pub fn has_index(&self) -> bool {
        let bytes = self.engine.tally().unwrap_or_default().bytes;
        bytes >= IndexPolicy::default().engine_bytes_min && IndexFiles::exist(&self.path)
    }

    /// Lets go of an engine that has turned out damaged, as [`forget`](super::forget) does.
    pub fn forget(self) {
        super::forget(self.engine);
        drop(self.scratch);
    }
}
