//! A data directory with named trees of keys.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use rusd_storage::ReadAt;
use rusd_storage::backend::GroupCommit;
use rusd_storage::engine::{Direction, Engine, EngineDir, EngineKind, WriteBatch};
use rusd_storage::{KeyRange, Views};

pub use super::error::{BackendError, BackendResult};
use super::trees::NamedTree;

/// The bytes of one key with its value. Engines and snapshots take records of up to twice as many.
const RECORD_BYTES_MAX: usize = 512 << 20;

/// Where and how a [`Backend`] stores its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendConfig {
    /// The directory. It is created if it does not exist.
    pub data_dir: PathBuf,
    /// The size of the engine's cache, in MiB.
    pub cache_size_mb: u64,
    /// The time within which a write becomes durable. With 0, the default, a write is durable when it returns.
    pub flush_interval_ms: u64,
    /// Whether a new directory compresses the values of its [`MvccStore`](super::MvccStore). An existing directory
    /// keeps its format.
    pub compression: bool,
}

impl Default for BackendConfig {
    fn default() -> Self {
        let defaults = rusd_storage::BackendConfig::default();
        Self {
            data_dir: defaults.data_dir,
            cache_size_mb: defaults.cache_size_mb,
            flush_interval_ms: defaults.flush_interval_ms,
            compression: false,
        }
    }
}

/// An open data directory. Threads can share it. Dropping it flushes and closes it.
///
/// Its trees are `kv`, `index`, `meta`, `lease`, `auth`, `member` and `alarm`. They are separate from each other, and
/// from the keys of an [`MvccStore`](super::MvccStore).
pub struct Backend {
    files: rusd_storage::Backend,
    /// Each call holds the read lock. A call that replaces or verifies all data holds the write lock.
    is_open: RwLock<bool>,
    /// Loaded at its first use, because that reads every record.
    history: OnceLock<History>,
}

/// The one multi-version store of a backend, which all its handles share.
#[derive(Clone)]
pub(super) struct History {
    pub(super) writer: Arc<Mutex<rusd_storage::MvccStore>>,
    pub(super) views: Views,
    commits: Arc<GroupCommit>,
}

impl Backend {
    /// Opens or creates a data directory. Only one backend can have it open.
    pub fn new(config: BackendConfig) -> BackendResult<Arc<Self>> {
        if config.data_dir.as_os_str().is_empty() {
            let reason = "data_dir is empty: set it to the path of a directory";
            return Err(BackendError::InvalidArgument(reason.to_owned()));
        }
        let for_new_data = match config.compression {
            true => EngineKind::Store,
            false => EngineKind::Redb,
        };
        let files = rusd_storage::Backend::new(rusd_storage::BackendConfig {
            engine: EngineDir::kind_of(&config.data_dir)?.unwrap_or(for_new_data),
            data_dir: config.data_dir,
            cache_size_mb: config.cache_size_mb,
            flush_interval_ms: config.flush_interval_ms,
            ..Default::default()
        })?;
        let (is_open, history) = (RwLock::new(true), OnceLock::new());
        Ok(Arc::new(Self {
            files,
            is_open,
            history,
        }))
    }

    /// Sets the value of a key.
    pub fn put(&self, tree: &str, key: &[u8], value: &[u8]) -> BackendResult<()> {
        self.batch_put(tree, &[(key, value)])
    }

    /// The value of a key.
    pub fn get(&self, tree: &str, key: &[u8]) -> BackendResult<Option<Vec<u8>>> {
        let _open = self.enter()?;
        let value = self.files.get(&NamedTree::of(tree)?.engine_key(key))?;
        Ok(value.map(Vec::from))
    }

    /// Deletes a key, if it exists.
    pub fn delete(&self, tree: &str, key: &[u8]) -> BackendResult<()> {
        self.batch_delete(tree, &[key])
    }

    /// Sets several keys. A crash keeps all of them or none.
    pub fn batch_put(&self, tree: &str, items: &[(&[u8], &[u8])]) -> BackendResult<()> {
        let (tree, mut batch) = (NamedTree::of(tree)?, WriteBatch::new());
        for (key, value) in items {
            check_size(key, value).map_err(BackendError::InvalidArgument)?;
            batch.put(tree.engine_key(key), value.to_vec());
        }
        let _open = self.enter()?;
        Ok(self.files.write(&batch)?)
    }

    /// Deletes several keys. A crash keeps all of them or none.
    pub fn batch_delete(&self, tree: &str, keys: &[&[u8]]) -> BackendResult<()> {
        let (tree, mut batch) = (NamedTree::of(tree)?, WriteBatch::new());
        for key in keys {
            batch.delete(tree.engine_key(key));
        }
        let _open = self.enter()?;
        Ok(self.files.write(&batch)?)
    }

    /// The keys in `[start, end)` with their values, in key order. An `end` that is empty or `b"\0"` is the end of the
    /// tree. `limit` is an integer of any type, and 0 is no limit.
    pub fn scan(
        &self,
        tree: &str,
        start: &[u8],
        end: &[u8],
        limit: impl TryInto<usize>,
    ) -> BackendResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let (tree, mut found) = (NamedTree::of(tree)?, Vec::new());
        let limit = check_limit(limit).map_err(BackendError::InvalidArgument)?;
        let (start, end) = match end {
            b"" | b"\0" => (tree.engine_key(start), tree.end()),
            _ => (tree.engine_key(start), tree.engine_key(end)),
        };
        let _open = self.enter()?;
        Engine::scan(
            &self.files,
            &start,
            &end,
            Direction::Forward,
            &mut |key, value| {
                found.extend(tree.key(key).map(|key| (key.to_vec(), value.to_vec())));
                match limit > 0 && found.len() == limit {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            },
        )?;
        Ok(found)
    }

    /// As [`scan`](Self::scan), for the keys that begin with `prefix`.
    pub fn scan_prefix(
        &self,
        tree: &str,
        prefix: &[u8],
        limit: impl TryInto<usize>,
    ) -> BackendResult<Vec<(Vec<u8>, Vec<u8>)>> {
        self.scan(tree, prefix, &KeyRange::prefix_end(prefix), limit)
    }

    /// A checksummed copy of all trees and of the store's history, at one point in time. Writes wait for it.
    pub fn snapshot(&self) -> BackendResult<Vec<u8>> {
        let (_open, mut data) = (self.enter()?, Vec::new());
        self.files.snapshot(&mut data)?;
        Ok(data)
    }

    /// Durably replaces all data with a [`snapshot`](Self::snapshot). Open stores then show the restored keys.
    /// A damaged snapshot is refused, and changes nothing.
    pub fn restore(&self, mut data: &[u8]) -> BackendResult<()> {
        let mut is_open = self.is_open.write();
        if !*is_open {
            return Err(BackendError::Closed);
        }
        let replaced = self.files.replace(&mut data);
        // Also after an error, which may have come after the switch to the new data.
        if let Some(history) = self.history.get() {
            let reopened = history.writer.lock().reopen(Arc::new(self.files.clone()));
            *is_open = reopened.is_ok();
            reopened?;
        }
        Ok(replaced?)
    }

    /// Removes the store's history below `revision`, if it has any. The trees have no history, and do not change.
    pub fn compact(&self, revision: i64) -> BackendResult<()> {
        let history = self.history()?;
        let _open = self.enter()?;
        match history.views.peek().sizes().records {
            0 => Ok(()),
            _ => Ok(history.compact_if_needed(revision)?),
        }
    }

    /// The bytes that the data takes on disk. It is 0 if the files cannot be examined.
    pub fn size(&self) -> u64 {
        self.files.size().map_or(0, |size| size.disk_bytes)
    }

    /// Rewrites the data to give unused space back. Writes wait for it.
    pub fn defragment(&self) -> BackendResult<()> {
        let _open = self.enter()?;
        // A read or a crash may have interrupted the last compaction.
        if let Some(history) = self.history.get() {
            history.compactor().remove_superseded()?;
        }
        Ok(self.files.defragment()?)
    }

    /// Makes all earlier writes durable.
    pub fn flush(&self) -> BackendResult<()> {
        let _open = self.enter()?;
        Ok(self.files.flush()?)
    }

    /// Flushes, and releases the directory. Later calls fail, also those of its stores. Closing twice is no error.
    pub fn close(&self) -> BackendResult<()> {
        *self.is_open.write() = false;
        Ok(self.files.close()?)
    }

    /// Holds off a restore and a close. A thread must not call it again before it drops the guard.
    pub(super) fn enter(&self) -> BackendResult<RwLockReadGuard<'_, bool>> {
        let guard = Some(self.is_open.read()).filter(|is_open| **is_open);
        guard.ok_or(BackendError::Closed)
    }

    pub(super) fn history(&self) -> BackendResult<&History> {
        if let Some(history) = self.history.get() {
            return Ok(history);
        }
        let _exclusive = self.is_open.write();
        if let Some(history) = self.history.get() {
            return Ok(history);
        }
        let store = rusd_storage::MvccStore::new(self.files.clone())?;
        let (views, writer) = (store.views(), Arc::new(Mutex::new(store)));
        Ok(self.history.get_or_init(|| History {
            writer,
            views,
            commits: Arc::default(),
        }))
    }
}

impl History {
    /// Stages a write, and commits it together with those of other threads. Readers see it only after that commit.
    pub(super) fn write<T>(
        &self,
        stage: impl FnOnce(&mut rusd_storage::MvccStore) -> rusd_storage::StorageResult<T>,
    ) -> rusd_storage::StorageResult<T> {
        let commit = || {
            let mut store = self.writer.lock();
            // Nothing was written, or a compaction has committed it.
            match store.current_revision() == self.views.peek().revision() {
                true => Ok(()),
                false => store.commit(),
            }
        };
        self.commits
            .write(|| stage(&mut self.writer.lock()), commit)
    }

    /// Compacts to `revision`, and removes the superseded records. Writes continue between its steps.
    pub(super) fn compact(&self, revision: i64) -> rusd_storage::StorageResult<()> {
        if revision <= 0 {
            return Ok(());
        }
        self.compactor().compact_to(revision)
    }

    fn compactor(&self) -> rusd_storage::Compactor {
        let mode = rusd_storage::CompactionMode::Revision(0);
        rusd_storage::Compactor::new(self.writer.clone(), mode, 0)
    }

    /// As [`compact`](Self::compact), but a revision that is already compacted is no error.
    pub(super) fn compact_if_needed(&self, revision: i64) -> rusd_storage::StorageResult<()> {
        match self.compact(revision) {
            Err(rusd_storage::StorageError::Compacted) => Ok(()),
            result => result,
        }
    }
}

impl Drop for Backend {
    /// A running compactor also holds the files, so they are not left to their last owner.
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::error!(%error, "cannot flush the embedded store; its last writes may be lost");
        }
    }
}

impl std::fmt::Debug for Backend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backend").finish_non_exhaustive()
    }
}

pub(super) fn check_size(key: &[u8], value: &[u8]) -> Result<(), String> {
    match key.len() + value.len() {
        ..=RECORD_BYTES_MAX => Ok(()),
        bytes => Err(format!(
            "a key and its value have {bytes} bytes, and the limit is {RECORD_BYTES_MAX}: split the value"
        )),
    }
}

pub(super) fn check_limit(limit: impl TryInto<usize>) -> Result<usize, String> {
    let refusal = |_| "the limit is negative or too large: pass 0 for no limit".to_owned();
    limit.try_into().map_err(refusal)
}
