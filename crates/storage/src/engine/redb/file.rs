//! redb's file, with a record of its last I/O error.
//!
//! After an I/O error, redb fails every operation with `PreviousIo`, which does not name the cause. The thread that
//! gets that error may report before the thread that got the cause. The cause is recorded here, before redb sees it.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use super::checksums::Checksums;
use crate::engine::files::Unsynced;
use crate::engine::misses;
use crate::engine::overlay::Overlay;
use crate::engine::store::{Cached, PageCache};

thread_local! {
    static IS_WRITER: Cell<bool> = const { Cell::new(false) };
}

/// Runs a write transaction. Readers write too, when they evict pages, but only this thread waits for extra syncs.
pub(super) fn as_writer<T>(work: impl FnOnce() -> T) -> T {
    IS_WRITER.set(true);
    let result = work();
    IS_WRITER.set(false);
    result
}

/// The last I/O error of a [`Recording`] file. redb does no more I/O after an error that it does not recover from.
#[derive(Clone, Debug, Default)]
pub(super) struct LastError(Arc<Mutex<Option<(io::ErrorKind, String)>>>);

impl LastError {
    fn record<T>(&self, result: Result<T, BackendError>) -> Result<T, BackendError> {
        if let Err(BackendError::Io(failed)) = &result {
            *self.0.lock() = Some((failed.kind(), failed.to_string()));
        }
        result
    }

    /// Replaces `PreviousIo` by its cause.
    pub fn explain(&self, failed: redb::Error) -> redb::Error {
        match (failed, self.0.lock().clone()) {
            (redb::Error::PreviousIo, Some((kind, text))) => {
                redb::Error::Io(io::Error::new(kind, text))
            }
            (failed, _) => failed,
        }
    }
}

/// Passes every call to `file`, and syncs it in small steps. redb allows a write to become durable at any time.
#[derive(Debug)]
pub(super) struct Recording<B> {
    pub file: B,
    /// The same file, for reads that do not wait.
    pub cached: Option<(File, PageCache)>,
    pub last_error: LastError,
    pub checksums: Checksums,
    pub unsynced: Unsynced,
    /// redb ignores the errors of evictions, and Linux reports a lost write only once. So all later syncs fail too.
    pub has_failed_sync: AtomicBool,
}

impl<B: StorageBackend> StorageBackend for Recording<B> {
    fn len(&self) -> Result<u64, BackendError> {
        self.last_error.record(self.file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let cached = self.cached.as_ref();
        let read = match cached.map_or(Cached::Unknown, |(file, pages)| {
            pages.read(file, offset, out)
        }) {
            Cached::Yes => Ok(()),
            Cached::No => misses::wait(|| self.file.read(offset, out)),
            Cached::Unknown => self.file.read(offset, out),
        };
        let verified = read.and_then(|()| Ok(self.checksums.verify(offset, out)?));
        self.last_error.record(verified)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.last_error.record(self.file.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.has_failed_sync.load(Ordering::Acquire) {
            return Err(io::Error::other("an earlier sync of this file has failed").into());
        }
        self.unsynced.clear();
        let synced = self.last_error.record(self.file.sync_data());
        synced.inspect_err(|_| self.has_failed_sync.store(true, Ordering::Release))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.checksums.wrote(offset, data);
        self.last_error.record(self.file.write(offset, data))?;
        match self.unsynced.add(data.len()) && IS_WRITER.get() {
            true => self.sync_data(),
            false => Ok(()),
        }
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.bytes())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.read_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.resize(len);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.write_at(offset, data)?)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use redb::backends::InMemoryBackend;

    use super::*;

    #[derive(Debug, Default)]
    struct Disk {
        data: InMemoryBackend,
        is_full: Arc<AtomicBool>,
        syncs: AtomicUsize,
    }

    impl StorageBackend for Disk {
        fn len(&self) -> Result<u64, BackendError> {
            self.data.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            self.data.read(offset, out)
        }

        fn set_len(&self, len: u64) -> Result<(), BackendError> {
            self.data.set_len(len)
        }

        fn sync_data(&self) -> Result<(), BackendError> {
            self.syncs.fetch_add(1, Ordering::Relaxed);
            match self.is_full.load(Ordering::Relaxed) {
                true => Err(io::Error::from(io::ErrorKind::StorageFull).into()),
                false => Ok(()),
            }
        }

        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            if self.is_full.load(Ordering::Relaxed) {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            self.data.write(offset, data)
        }
    }

    fn backend() -> Recording<Disk> {
        Recording {
            file: Disk::default(),
            cached: None,
            last_error: LastError::default(),
            checksums: Checksums::default(),
            unsynced: Unsynced::default(),
            has_failed_sync: AtomicBool::default(),
        }
    }

    #[test]
    fn the_writer_syncs_after_every_two_mebibytes_and_a_reader_never() {
        let (backend, data) = (backend(), vec![0; 1 << 20]);
        backend.set_len(2 << 20).unwrap();
        let write = || {
            backend.write(1 << 20, &data).unwrap();
            backend.file.syncs.load(Ordering::Relaxed)
        };
        assert_eq!([(); 4].map(|()| as_writer(write)), [0, 1, 1, 2]);
        assert_eq!([write(), write(), as_writer(write)], [2, 2, 3]);
    }

    #[test]
    fn no_sync_succeeds_after_one_has_failed() {
        let backend = backend();
        for is_full in [true, false] {
            backend.file.is_full.store(is_full, Ordering::Relaxed);
            assert!(backend.sync_data().is_err());
        }
    }

    #[test]
    fn a_write_after_a_failed_commit_names_the_full_disk() {
        let backend = backend();
        let (is_full, last_error) = (backend.file.is_full.clone(), backend.last_error.clone());
        let db = redb::Database::builder()
            .create_with_backend(backend)
            .unwrap();
        is_full.store(true, Ordering::Relaxed);
        assert!(db.begin_write().unwrap().commit().is_err());

        let later = last_error.explain(db.begin_write().err().unwrap().into());
        assert!(
            matches!(&later, redb::Error::Io(cause) if cause.kind() == io::ErrorKind::StorageFull),
            "{later}"
        );
    }
}
