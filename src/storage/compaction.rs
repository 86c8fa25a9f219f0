//! Compacts a store on a Tokio task.

use std::borrow::Borrow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use super::{Backend, MvccStore, StorageError, StorageResult};

/// The bounds of the time between two polls of the store's revision.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_secs(60);

/// When a [`Compactor`] compacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionMode {
    /// At this interval. It keeps the history of the retention time.
    Periodic(Duration),
    /// Once, to this revision, as soon as the store has reached it.
    Revision(i64),
}

/// Compacts an [`MvccStore`]. Its methods need a Tokio runtime.
#[derive(Clone, Debug)]
pub struct Compactor {
    store: MvccStore,
    mode: CompactionMode,
    retention: Duration,
}

impl Compactor {
    /// `store` is an `Arc<MvccStore>` or an `Arc<Arc<MvccStore>>`. Only a periodic compactor uses `retention`.
    pub fn new(
        store: Arc<impl Borrow<MvccStore>>,
        mode: CompactionMode,
        retention: Duration,
    ) -> Self {
        let store = MvccStore::clone((*store).borrow());
        Self {
            store,
            mode,
            retention,
        }
    }

    /// Starts a task that compacts as the mode says. It ends when it is done or aborted, or when the backend is closed
    /// or dropped. After another error, it logs that and ends.
    pub fn run(&self) -> JoinHandle<()> {
        let backend = Arc::downgrade(&self.store.backend);
        let millis = |it: Duration| u64::try_from(it.as_millis()).unwrap_or(u64::MAX);
        match self.mode {
            CompactionMode::Periodic(interval) => {
                let (writer, start) = (self.store.history.writer.clone(), Instant::now());
                let mode = rusd_storage::CompactionMode::Periodic(millis(interval));
                let mut policy = rusd_storage::Compactor::new(writer, mode, millis(self.retention));
                // The policy samples the revision ten times in each retention time.
                let poll = interval.min(self.retention.max(interval / 10) / 10);
                tokio::spawn(repeat(backend, poll, move || {
                    policy.run(millis(start.elapsed())).map(|_| false)
                }))
            }
            CompactionMode::Revision(revision) => {
                let history = self.store.history.clone();
                tokio::spawn(repeat(backend, POLL_MIN * 10, move || {
                    history.compact_if_needed(revision).map(|()| true)
                }))
            }
        }
    }

    /// Compacts to `revision` now. There is nothing to do if it is 0 or less, or is already compacted.
    pub async fn compact_to(&self, revision: i64) -> StorageResult<()> {
        let store = self.store.clone();
        match spawn_blocking(move || store.compact(revision)).await {
            Ok(Ok(()) | Err(StorageError::Compaction(_))) => Ok(()),
            Ok(Err(error)) => Err(error),
            Err(error) => Err(StorageError::Compaction(format!(
                "the compaction did not finish: {error}"
            ))),
        }
    }
}

/// Calls `step` on a blocking thread until it returns true.
async fn repeat(
    backend: Weak<Backend>,
    poll: Duration,
    mut step: impl FnMut() -> rusd_storage::StorageResult<bool> + Send + 'static,
) {
    loop {
        let backend = backend.clone();
        let stepped = spawn_blocking(move || {
            let backend = backend.upgrade()?;
            let _open = backend.enter().ok()?;
            Some((step(), step))
        });
        step = match stepped.await {
            Ok(Some((Ok(false), step))) => step,
            // The store has not reached the revision, or another caller has compacted further.
            Ok(Some((Err(error), step))) if error.is_deterministic() => step,
            Ok(Some((Err(error), _))) => {
                return tracing::error!(%error, "the compactor of the embedded store has stopped");
            }
            _ => return,
        };
        tokio::time::sleep(poll.clamp(POLL_MIN, POLL_MAX)).await;
    }
}
