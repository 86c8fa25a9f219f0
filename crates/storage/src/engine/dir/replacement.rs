//! Another engine in the place of one that is damaged.
//!
//! ```text
//!   1. fill engine-000007-sled     from the checkpoint, or empty
//!   2. open it                     whoever asked looks whether it is whole
//!   3. engine-000002 -> damaged-000002
//!   4. CURRENT = engine-000007
//! ```
//!
//! After a crash before 3 nothing has changed: the next open finds the damage again, and what was filled is removed by
//! the next attempt, because it is marked as unfinished. Between 3 and 4 `CURRENT` names a directory that does not
//! exist, which is damage again. The checkpoint itself is only read, and stays.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::checkpoint::Checkpoint;
use super::checkpoint_file;
use super::name::{Name, Role, list, number_after};
use super::{EngineDir, Live, create, current, highest_number, io_error, remove};
use crate::engine::{self, Engine, EngineError, EngineOptions, files};

/// How often a long copy says how far it is.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// An engine that is to take the place of a damaged one.
pub struct Replacement {
    base: PathBuf,
    options: EngineOptions,
    name: Name,
    engine: Arc<dyn Engine>,
    last_number: u64,
}

impl Replacement {
    /// Makes one beside the damaged engine of `base`, of the checkpoint or empty.
    /// An error that says [`EngineError::Rebuild`] means that the checkpoint is
    /// damaged too.
    pub fn begin(
        base: &Path,
        options: &EngineOptions,
        from: Option<&Checkpoint>,
    ) -> Result<Self, EngineError> {
        let highest = highest_number(base)?;
        for found in list(base)? {
            let dir = base.join(&found.text);
            if found.name.role == Role::Engine && current::is_unfinished(&dir)? {
                engine::destroy(&dir)?;
            }
        }
        let name = Name {
            role: Role::Engine,
            number: number_after(base, highest)?,
            kind: options.kind,
        };
        let dir = base.join(name.to_string());
        let engine = match from {
            None => create(&dir, options)?,
            Some(checkpoint) => restore(base, checkpoint, &dir, options)?,
        };
        Ok(Self {
            base: base.to_owned(),
            options: options.clone(),
            last_number: name.number,
            name,
            engine,
        })
    }

    /// The engine.
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.engine
    }

    /// Gives up: closes the engine and removes its directory. The damaged one
    /// stays as it is.
    pub fn abandon(self) -> Result<(), EngineError> {
        remove(&self.base.join(self.name.to_string()), &*self.engine)
    }

    /// Gives up because this engine is damaged too, as [`abandon`](Self::abandon) does, but does not end it.
    pub fn abandon_damaged(self) -> Result<(), EngineError> {
        engine::forget(self.engine);
        engine::destroy(&self.base.join(self.name.to_string()))
    }

    /// Moves the damaged engine aside and makes this one the live one. Returns
    /// where the damaged one went.
    pub fn switch(self) -> Result<(EngineDir, Vec<PathBuf>), EngineError> {
        self.engine.persist()?;
        let mut moved = Vec::new();
        for found in list(&self.base)? {
            if found.name.role != Role::Engine || found.name == self.name {
                continue;
            }
            let aside = Name {
                role: Role::Damaged,
                ..found.name
            };
            let aside = self.base.join(aside.to_string());
            files::rename(&self.base.join(&found.text), &aside)
                .map_err(|error| io_error(&aside, "move the damaged engine to", &error))?;
            moved.push(aside);
        }
        current::write(&self.base, &self.name)?;
        let live = Live {
            name: self.name,
            engine: self.engine,
        };
        let dir = EngineDir::with(&self.base, &self.options, live, self.last_number)?;
        Ok((dir, moved))
    }
}

/// Makes an engine in `dir` of a checkpoint.
fn restore(
    base: &Path,
    checkpoint: &Checkpoint,
    dir: &Path,
    options: &EngineOptions,
) -> Result<Arc<dyn Engine>, EngineError> {
    let engine = create(dir, options)?;
    let (started, mut reported, mut bytes) = (Instant::now(), Instant::now(), 0);
    let path = base.join(checkpoint.name());
    let restored = checkpoint_file::restore(&path, &*engine, &mut |part| {
        bytes += part;
        if reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            tracing::info!(checkpoint = %checkpoint.name, bytes, "restoring the checkpoint");
        }
    });
    if let Err(error) = restored.and_then(|()| engine.persist()) {
        // If this fails too, the next attempt does it.
        let _left_behind = remove(dir, &*engine);
        return Err(error);
    }
    let took_ms = started.elapsed().as_millis() as u64;
    tracing::info!(checkpoint = %checkpoint.name, bytes, took_ms, "restored the checkpoint");
    Ok(engine)
}
