//! Writes one batch to the engine on another thread, while a replay applies the entries of the next batch.

use crate::{ArchiveError, Result};
use rusd_storage::SealedBatch;
use rusd_storage::engine::{Engine, EngineError};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// Dropping it waits for the write, so that the engine's directory can then be removed.
#[derive(Default)]
pub(crate) struct WriteBehind(Option<JoinHandle<std::result::Result<u64, EngineError>>>);

impl WriteBehind {
    /// Call [`finish`](Self::finish) first: batches must be written in order.
    pub fn start(
        &mut self,
        engine: Arc<dyn Engine>,
        sealed: SealedBatch,
        persists: bool,
    ) -> Result<()> {
        debug_assert!(self.0.is_none());
        let write = move || {
            sealed.write_in_parts(|part| engine.write(part))?;
            if persists {
                engine.persist()?;
            }
            Ok(sealed.seq)
        };
        let started = thread::Builder::new()
            .name("replay-writer".into())
            .spawn(write);
        self.0 = Some(started.map_err(ArchiveError::local)?);
        Ok(())
    }

    /// Waits for the write in progress, if any, and returns the number of its batch.
    pub fn finish(&mut self) -> Result<Option<u64>> {
        match self.0.take().map(JoinHandle::join) {
            None => Ok(None),
            Some(Ok(written)) => written.map(Some).map_err(ArchiveError::local),
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

impl Drop for WriteBehind {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _replay_was_abandoned = thread.join();
        }
    }
}
