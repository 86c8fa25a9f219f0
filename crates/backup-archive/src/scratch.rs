//! Temporary space for replays and uploads. Its files have no names, so no signal can leave decrypted data behind.

use crate::{ArchiveError, Result};
use bytes::Bytes;
use rusd_storage::engine::{
    self, Capabilities, Direction, Engine, EngineError, EngineStats, Visit, WriteBatch,
};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Replay appends, and reads little.
const CACHE_BYTES: u64 = 8 << 20;

/// Is called between the steps of long work, on any thread. It ends the work by failing.
pub type Guard = Arc<dyn Fn() -> Result<()> + Send + Sync>;

/// A directory for temporary files, and the guard of the work that fills them.
#[derive(Clone)]
pub(crate) struct Scratch<'a> {
    pub dir: &'a Path,
    pub guard: Guard,
}

impl<'a> Scratch<'a> {
    pub fn new(dir: &'a Path) -> Self {
        let guard = Arc::new(|| Ok(()));
        Self { dir, guard }
    }

    pub(crate) fn unwritable(&self, error: impl std::fmt::Display) -> ArchiveError {
        let dir = self.dir.display();
        ArchiveError::local(format!("cannot write a temporary file in {dir}: {error}"))
    }

    pub fn file(&self) -> Result<File> {
        tempfile::tempfile_in(self.dir).map_err(|error| self.unwritable(error))
    }

    /// An empty engine. Its file is unlinked before it gets any data.
    pub fn engine(&self) -> Result<Arc<dyn Engine>> {
        let mut builder = tempfile::Builder::new();
        let directory = builder.prefix("rusd-replay-").tempdir_in(self.dir);
        let directory = directory.map_err(|error| self.unwritable(error))?;
        let inner = engine::open_scratch(directory.path(), CACHE_BYTES);
        let inner = inner.map_err(|error| self.unwritable(error))?;
        directory.close().map_err(|error| self.unwritable(error))?;
        Ok(Arc::new(Guarded {
            inner,
            dir: self.dir.to_owned(),
            guard: self.guard.clone(),
        }))
    }
}

/// An engine that asks the guard before each write.
struct Guarded {
    inner: Arc<dyn Engine>,
    dir: PathBuf,
    guard: Guard,
}

type EngineResult<T> = std::result::Result<T, EngineError>;

impl Guarded {
    fn ask(&self) -> EngineResult<()> {
        (self.guard)().map_err(|error| EngineError::Full {
            engine: self.inner.name(),
            path: self.dir.clone(),
            reason: error.text,
        })
    }
}

impl Engine for Guarded {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn get(&self, key: &[u8]) -> EngineResult<Option<Bytes>> {
        self.inner.get(key)
    }

    fn get_many(&self, keys: &[&[u8]]) -> EngineResult<Vec<Option<Bytes>>> {
        self.inner.get_many(keys)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> EngineResult<()> {
        self.inner.scan(start, end, direction, visit)
    }

    fn write(&self, batch: &WriteBatch) -> EngineResult<()> {
        self.ask()?;
        self.inner.write(batch)
    }

    fn persist(&self) -> EngineResult<()> {
        self.inner.persist()
    }

    fn bulk_load(&self, sorted: &mut dyn Iterator<Item = (Bytes, Bytes)>) -> EngineResult<()> {
        const ASK_BYTES: usize = 1 << 20;
        let (mut asked, mut bytes) = (Ok(()), 0);
        self.inner
            .bulk_load(&mut sorted.take_while(|(key, value)| {
                bytes += key.len() + value.len();
                if bytes >= ASK_BYTES {
                    (asked, bytes) = (self.ask(), 0);
                }
                asked.is_ok()
            }))?;
        asked
    }

    fn stats(&self) -> EngineResult<EngineStats> {
        self.inner.stats()
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn close(&self) -> EngineResult<()> {
        self.inner.close()
    }
}
