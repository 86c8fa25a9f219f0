//! redb as an engine: a copy-on-write B+tree in one file.
//!
//! - `write` is a transaction that commits without durability: its pages stay
//!   in redb's write buffer, or go to the file unsynced where the buffer is
//!   full. A crash leaves the last durable commit: a prefix of the batches, with
//!   at least those that the last `persist` covered.
//! - `persist` is an empty transaction that commits durably, and with it all
//!   that was committed before. It saves the allocator's state too, so that
//!   opening after a crash need not rebuild it. There is one write
//!   transaction at a time, so writes wait while the disk syncs.
//! - Deleted pages can be reused only after a durable commit. A `write` makes
//!   one first if it would otherwise take much new space in their place.
//! - Readers share one read transaction per write: it is replaced when a write
//!   commits. That is cheaper than one per read, and since it does not outlive
//!   the next write it hardly delays the reuse of pages.
//! - Each page is verified when it is read (`checksums`). Without a key index
//!   on disk, opening also checks the whole file.
//! - Memory stays within the cache; the file is reused but never shrinks, which
//!   a rewrite into a new directory ([`EngineDir`](super::EngineDir)) mends.

mod checksums;
mod file;

use std::fs::{File, OpenOptions};
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::Mutex;
use redb::backends::FileBackend;
use redb::{
    Database, DatabaseError, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable,
    StorageBackend, Table, TableDefinition, WriteTransaction,
};

use self::checksums::Checksums;
use self::file::{LastError, Recording, as_writer};
use super::opening::caught;
use super::overlay::Overlay;
use super::store::PageCache;
use super::{
    Capabilities, Direction, Engine, EngineError, EngineOptions, EngineStats, IndexFiles, Op,
    Visit, WriteBatch, files,
};

const NAME: &str = "redb";

/// The file, in the engine's directory.
pub(super) const FILE: &str = "data.redb";

/// All logical trees are in this table.
const TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("rusd");

/// How much of a bulk load is one transaction.
const LOAD_BATCH_BYTES: usize = 8 << 20;

/// The most that is written to new pages while as much deleted data waits for a durable commit.
const WASTED_BYTES_MAX: usize = 2 << 20;

type ReadTable = ReadOnlyTable<&'static [u8], &'static [u8]>;
type WriteTable<'txn> = Table<'txn, &'static [u8], &'static [u8]>;

/// A redb database in a directory.
pub struct Redb {
    dir: PathBuf,
    /// `None` once closed. Held by the one who writes.
    writer: Mutex<Option<Writer>>,
    /// The table as the last write left it; `None` once closed.
    view: ArcSwapOption<ReadTable>,
    last_error: LastError,
}

struct Writer {
    db: Database,
    /// What was changed since the last persist, if anything.
    unpersisted: Option<Change>,
}

/// The size of what transactions have changed.
#[derive(Clone, Copy, Default)]
struct Change {
    written_bytes: usize,
    deleted_bytes: usize,
}

fn error(dir: &Path, action: &str, failed: redb::Error) -> EngineError {
    match failed {
        redb::Error::Io(failed) if is_damage(&failed) => {
            EngineError::rebuild(NAME, dir, format!("{action}: {failed}"))
        }
        redb::Error::Io(failed) => EngineError::io(NAME, dir, action, &failed),
        failed @ redb::Error::Corrupted(_) => {
            EngineError::rebuild(NAME, dir, format!("{action}: {failed}"))
        }
        redb::Error::DatabaseClosed => EngineError::Closed { engine: NAME },
        failed => EngineError::fatal(NAME, dir, format!("{action}: {failed}")),
    }
}

/// Whether the disk has answered, with what redb has not written.
fn is_damage(failed: &std::io::Error) -> bool {
    use std::io::ErrorKind::{InvalidData, UnexpectedEof};
    matches!(failed.kind(), InvalidData | UnexpectedEof)
}

/// What a failure to open means.
fn open_error(dir: &Path, failed: DatabaseError) -> EngineError {
    match failed {
        DatabaseError::DatabaseAlreadyOpen => {
            let reason = "another process has it open; stop that process first";
            EngineError::fatal(NAME, dir, reason)
        }
        failed @ DatabaseError::RepairAborted => EngineError::rebuild(NAME, dir, failed),
        failed => error(dir, "open", failed.into()),
    }
}

/// A file for redb, and the same file for reads that do not wait.
type Backend<B> = (B, Option<File>);

fn open_file(path: &Path) -> Result<Backend<FileBackend>, DatabaseError> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = options.open(path)?;
    let cached = file.try_clone().ok();
    Ok((FileBackend::new(file), cached))
}

/// Also returns whether the pages that the file has already are verified when they are read.
fn open_database(
    (file, cached): Backend<impl StorageBackend>,
    cache_bytes: usize,
    last_error: LastError,
) -> Result<(Database, bool), DatabaseError> {
    let cached = cached.zip(Some(PageCache::default()));
    let checksums = Checksums::from_root(&file);
    let verifies_reads = checksums.is_some();
    let db = Database::builder()
        .set_cache_size(cache_bytes)
        .create_with_backend(Recording {
            file,
            cached,
            last_error,
            checksums: checksums.unwrap_or_default(),
            unsynced: files::Unsynced::default(),
            has_failed_sync: false.into(),
        })?;
    Ok((db, verifies_reads))
}

fn read_table(db: &Database) -> Result<ReadTable, redb::Error> {
    Ok(db.begin_read()?.open_table(TABLE)?)
}

impl Redb {
    /// Opens the database in `dir`; `exists` says that there has to be one.
    pub fn open(dir: &Path, options: &EngineOptions, exists: bool) -> Result<Self, EngineError> {
        let engine = Self::open_on(dir, options, exists, open_file)?;
        files::sync_dir(dir)
            .map_err(|failed| EngineError::io(NAME, dir, "sync after open", &failed))?;
        Ok(engine)
    }

    /// Opens the database in `dir` without a change to its file.
    pub(super) fn open_read_only(dir: &Path, options: &EngineOptions) -> Result<Self, EngineError> {
        Self::open_on(dir, options, true, |path| Ok((Overlay::open(path)?, None)))
    }

    fn open_on<B: StorageBackend>(
        dir: &Path,
        options: &EngineOptions,
        exists: bool,
        open: fn(&Path) -> Result<Backend<B>, DatabaseError>,
    ) -> Result<Self, EngineError> {
        let path = dir.join(FILE);
        let found = super::files::examine(&path)
            .map_err(|failed| EngineError::io(NAME, dir, "open", &failed))?;
        if exists && found.is_none_or(|file| file.len() == 0) {
            let reason = format!("its file {FILE:?} is missing or empty");
            return Err(EngineError::rebuild(NAME, dir, reason));
        }
        let cache_bytes = usize::try_from(options.cache_bytes).unwrap_or(usize::MAX);
        let last_error = LastError::default();
        let opened = caught(|| {
            let created =
                open(&path).and_then(|file| open_database(file, cache_bytes, last_error.clone()));
            let (created, verifies_reads) = created.map_err(|failed| open_error(dir, failed))?;
            // Dropped, a damaged one would write what it may have read wrong, or panic while it unwinds.
            let mut db = ManuallyDrop::new(created);
            if exists && !(verifies_reads && IndexFiles::exist(dir)) {
                check(dir, &mut db)?;
            }
            let table = create_table(&db)
                .and_then(|()| read_table(&db))
                .map_err(|failed| error(dir, "open", failed))?;
            Ok((ManuallyDrop::into_inner(db), table))
        });
        let (db, table) = opened.map_err(|panic| EngineError::rebuild(NAME, dir, panic))??;
        Ok(Self {
            dir: dir.to_owned(),
            writer: Mutex::new(Some(Writer {
                db,
                unpersisted: None,
            })),
            view: ArcSwapOption::from_pointee(table),
            last_error,
        })
    }

    fn error(&self, action: &str, failed: impl Into<redb::Error>) -> EngineError {
        error(&self.dir, action, self.last_error.explain(failed.into()))
    }

    fn view(&self) -> Result<Arc<ReadTable>, EngineError> {
        let view = self.view.load_full();
        view.ok_or(EngineError::Closed { engine: NAME })
    }

    /// Whether this batch would grow the file by much that deleted pages could hold. The file never shrinks.
    fn would_waste_space(&self, batch: &WriteBatch) -> bool {
        let change = self.writer.lock().as_ref().and_then(|it| it.unpersisted);
        change.is_some_and(|it| {
            it.deleted_bytes.min(it.written_bytes + batch.bytes()) > WASTED_BYTES_MAX
        })
    }

    /// Runs `fill` in a transaction and makes it visible. `fill` adds to the change since the last persist.
    fn transaction(
        &self,
        fill: impl FnOnce(&mut WriteTable<'_>, &mut Change) -> Result<(), redb::Error>,
    ) -> Result<(), EngineError> {
        let mut writer = self.writer.lock();
        let Some(writer) = &mut *writer else {
            return Err(EngineError::Closed { engine: NAME });
        };
        let (db, change) = (&writer.db, writer.unpersisted.get_or_insert_default());
        let written = || -> Result<ReadTable, redb::Error> {
            let mut transaction = db.begin_write()?;
            transaction.set_durability(Durability::None)?;
            fill(&mut transaction.open_table(TABLE)?, change)?;
            transaction.commit()?;
            read_table(db)
        };
        let table = as_writer(written).map_err(|failed| self.error("write", failed))?;
        self.view.store(Some(Arc::new(table)));
        Ok(())
    }
}

/// Looks through all pages, those in use and those that are free: whoever scans the table sees only the former, and a
/// page that is free by mistake would be written over.
fn check(dir: &Path, db: &mut Database) -> Result<(), EngineError> {
    let checked = db.check_integrity();
    if !checked.map_err(|failed| open_error(dir, failed))? {
        let path = dir.display();
        tracing::warn!(%path, "the storage engine repaired itself; verifying its data");
    }
    Ok(())
}

/// Creates the table if this is a new database.
fn create_table(db: &Database) -> Result<(), redb::Error> {
    match read_table(db) {
        Err(redb::Error::TableDoesNotExist(_)) => {
            let transaction = db.begin_write()?;
            transaction.open_table(TABLE)?;
            Ok(transaction.commit()?)
        }
        other => other.map(drop),
    }
}

/// Makes all earlier commits durable.
fn commit_durably(db: &Database) -> Result<(), redb::Error> {
    let mut transaction: WriteTransaction = db.begin_write()?;
    transaction.set_durability(Durability::Immediate)?;
    transaction.set_quick_repair(true);
    Ok(as_writer(|| transaction.commit())?)
}

impl Engine for Redb {
    fn name(&self) -> &'static str {
        NAME
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        // The view outlives what was found in it: redb reuses a page once no transaction needs it any more,
        // whether or not a value in it is still held.
        let view = self.view()?;
        let found = view.get(key).map_err(|failed| self.error("read", failed))?;
        Ok(found.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), EngineError> {
        let view = self.view()?;
        if start >= end {
            return Ok(());
        }
        let mut range = view
            .range(start..end)
            .map_err(|failed| self.error("scan", failed))?;
        loop {
            let entry = match direction {
                Direction::Forward => range.next(),
                Direction::Backward => range.next_back(),
            };
            let Some(entry) = entry else {
                return Ok(());
            };
            let (key, value) = entry.map_err(|failed| self.error("scan", failed))?;
            if visit(key.value(), value.value()).is_break() {
                return Ok(());
            }
        }
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        if batch.is_empty() {
            return self.view().map(drop);
        }
        if self.would_waste_space(batch) {
            self.persist()?;
        }
        self.transaction(|table, change| {
            change.written_bytes += batch.bytes();
            for op in batch.ops() {
                match op {
                    Op::Put { key, value } => drop(table.insert(&key[..], &value[..])?),
                    Op::Delete { key } => {
                        let deleted = table.remove(&key[..])?;
                        change.deleted_bytes +=
                            deleted.map_or(0, |it| key.len() + it.value().len());
                    }
                }
            }
            Ok(())
        })
    }

    fn persist(&self) -> Result<(), EngineError> {
        let mut writer = self.writer.lock();
        let Some(writer) = &mut *writer else {
            return Err(EngineError::Closed { engine: NAME });
        };
        if writer.unpersisted.is_some() {
            commit_durably(&writer.db).map_err(|failed| self.error("persist", failed))?;
            writer.unpersisted = None;
        }
        Ok(())
    }

    fn bulk_load(
        &self,
        sorted: &mut dyn Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<(), EngineError> {
        let mut more = true;
        while more {
            self.transaction(|table, _| {
                let mut bytes = 0;
                more = false;
                for (key, value) in &mut *sorted {
                    table.insert(&key[..], &value[..])?;
                    bytes += key.len() + value.len();
                    if bytes >= LOAD_BATCH_BYTES {
                        more = true;
                        break;
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn stats(&self) -> Result<EngineStats, EngineError> {
        self.view()?;
        let disk_bytes = files::bytes_below(&self.dir)
            .map_err(|failed| EngineError::io(NAME, &self.dir, "measure", &failed))?;
        Ok(EngineStats {
            disk_bytes,
            cache_bytes: None,
            free_bytes: None,
        })
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            snapshots: true,
            bounded_memory: true,
            concurrent_persist: false,
        }
    }

    fn close(&self) -> Result<(), EngineError> {
        let mut writer = self.writer.lock();
        self.view.store(None);
        let Some(writer) = writer.take() else {
            return Ok(());
        };
        if writer.unpersisted.is_some() {
            commit_durably(&writer.db).map_err(|failed| self.error("persist", failed))?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::engine::EngineKind;

    #[test]
    fn puts_reuse_the_pages_of_deletes_that_were_not_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let options = EngineOptions {
            kind: EngineKind::Redb,
            cache_bytes: 8 << 20,
        };
        let engine = Redb::open(dir.path(), &options, false).unwrap();
        let (key, value) = (|n: u8| Bytes::from(vec![n]), Bytes::from(vec![7; 100_000]));
        let put_and_persist = |keys: std::ops::Range<u8>| {
            for n in keys {
                let mut batch = WriteBatch::new();
                batch.put(key(n), value.clone());
                engine.write(&batch).unwrap();
            }
            engine.persist().unwrap();
            // Not its blocks: redb takes the unwritten end of its file as readily as freed pages.
            std::fs::metadata(dir.path().join(FILE)).unwrap().len()
        };
        let before = put_and_persist(0..120);
        let mut deletes = WriteBatch::new();
        (0..120).for_each(|n| deletes.delete(key(n)));
        engine.write(&deletes).unwrap();
        assert_eq!(put_and_persist(120..240), before);
    }
}
