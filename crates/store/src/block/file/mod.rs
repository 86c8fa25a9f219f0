//! A file as a device, on the highest rung that kernel, limits and file system allow.

mod blocking;
#[cfg(target_os = "linux")]
mod direct;
mod page_cache;

pub use page_cache::{Cached, PageCache};

use super::request::{self, check_range};
use super::{BlockDevice, Buffer, DeviceKind, Io, PAGE_BYTES, Request, ready};
use blocking::SyncThread;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LOCK_ATTEMPTS: u32 = 400;
const LOCK_PAUSE: Duration = Duration::from_millis(5);

/// A file, locked against every other opener until the device is dropped and its last operation has ended.
pub struct FileBlockDevice {
    file: Arc<File>,
    kind: DeviceKind,
    pages: Arc<AtomicU64>,
    sync_thread: SyncThread,
    page_cache: PageCache,
}

impl FileBlockDevice {
    /// Opens the file. One that is absent or empty is made, durably, with `pages` pages; another keeps its size.
    pub fn open(path: impl AsRef<Path>, pages: u64) -> io::Result<Self> {
        Self::open_at_most(path, pages, DeviceKind::DirectFixed)
    }

    /// As [`open`](Self::open), but on no rung above `highest`.
    pub fn open_at_most(
        path: impl AsRef<Path>,
        pages: u64,
        highest: DeviceKind,
    ) -> io::Result<Self> {
        let path = path.as_ref();
        Self::open_path(path, pages, highest).map_err(|error| naming(path, &error))
    }

    fn open_path(path: &Path, pages: u64, highest: DeviceKind) -> io::Result<Self> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "not a regular file",
            ));
        }
        lock(&file)?;
        if file.metadata()?.len() == 0 {
            // The name first: a file that has a size then has a durable name, wherever its maker was killed.
            File::open(path.canonicalize()?.with_file_name("."))?.sync_all()?;
            blocking::resize(&file, pages)?;
            file.sync_all()?;
        }
        let kind = match highest {
            #[cfg(target_os = "linux")]
            DeviceKind::Nvme | DeviceKind::DirectFixed | DeviceKind::Direct => {
                direct::climb(&file, highest)
            }
            _ => DeviceKind::Buffered,
        };
        let pages = Arc::new(AtomicU64::new(file.metadata()?.len() / PAGE_BYTES as u64));
        Ok(Self {
            file: Arc::new(file),
            kind,
            pages,
            sync_thread: SyncThread::start()?,
            page_cache: PageCache::default(),
        })
    }

    fn start(&self, mut request: Request) -> Io<Request> {
        if let Err(error) = request.check(self.pages()) {
            return ready(Err(error));
        }
        #[cfg(target_os = "linux")]
        if self.kind != DeviceKind::Buffered
            && let Some(ring) = crate::executor::ring()
        {
            return direct::start(
                &ring,
                &self.file,
                request,
                self.kind == DeviceKind::DirectFixed,
            );
        }
        if matches!(
            request,
            Request::Flush | Request::Write { durable: true, .. }
        ) {
            let file = self.file.clone();
            return self
                .sync_thread
                .run(move || blocking::perform(&file, &mut request).map(|()| request));
        }
        ready(blocking::perform(&self.file, &mut request).map(|()| request))
    }
}

impl BlockDevice for FileBlockDevice {
    request::transfers_by_start!();

    fn kind(&self) -> DeviceKind {
        self.kind
    }

    fn pages(&self) -> u64 {
        self.pages.load(Ordering::Acquire)
    }

    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        check_range(page, buffer.pages(), self.pages())?;
        self.file.read_exact_at(buffer, offset(page))
    }

    fn read_cached(&self, page: u64, buffer: &mut Buffer) -> io::Result<bool> {
        check_range(page, buffer.pages(), self.pages())?;
        match self.page_cache.read(&self.file, offset(page), buffer) {
            Cached::Unknown => self.read_blocking(page, buffer).map(|()| true),
            cached => Ok(cached == Cached::Yes),
        }
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, pages: std::ops::Range<u64>) {
        let bytes = std::num::NonZero::new(offset(pages.end.saturating_sub(pages.start)));
        if bytes.is_some() {
            let advice = rustix::fs::Advice::WillNeed;
            _ = rustix::fs::fadvise(&*self.file, offset(pages.start), bytes, advice);
        }
    }

    fn resize(&self, pages: u64) -> Io<()> {
        let (file, size) = (self.file.clone(), self.pages.clone());
        self.sync_thread.run(move || {
            blocking::resize(&file, pages)?;
            size.store(pages, Ordering::Release);
            Ok(())
        })
    }
}

fn offset(page: u64) -> u64 {
    page.saturating_mul(PAGE_BYTES as u64)
}

pub(super) fn naming(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Waits a moment for the lock: a process that was killed holds it until the kernel has ended its writes, which is
/// what keeps them from landing among ours.
pub(super) fn lock(file: &File) -> io::Result<()> {
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            other => return Ok(other?),
        }
        // The holder may be an operation that was abandoned on this very thread.
        #[cfg(target_os = "linux")]
        if let Some(ring) = crate::executor::ring() {
            ring.drain();
        }
    }
    Err(io::Error::new(
        ErrorKind::WouldBlock,
        "it is open elsewhere: close it there first",
    ))
}
