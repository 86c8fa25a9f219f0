//! Devices that hold pages, and the memory that they read into and write from.
//!
//! | [`DeviceKind`] | made by | when |
//! |---|---|---|
//! | `Nvme` | `nvme::NvmeBlockDevice`, or [`open`] | the path is a namespace's character device, `/dev/ngXnY` |
//! | `DirectFixed` | [`file::FileBlockDevice`] | io_uring (Linux 5.19) and `O_DIRECT` work, and memory may be locked |
//! | `Direct` | the same | `RLIMIT_MEMLOCK` is too low to register a slab |
//! | `Buffered` | the same | asked for; or io_uring is absent or forbidden; or there is no direct I/O |
//! | `Memory` | [`memory::MemoryBlockDevice`], [`simulated::SimulatedBlockDevice`] | tests |

mod buffer;
pub mod file;
pub mod memory;
#[cfg(target_os = "linux")]
pub mod nvme;
mod request;
pub mod simulated;

#[cfg(target_os = "linux")]
pub(crate) use buffer::Slab;
pub use buffer::{Buffer, FramePool};
pub(crate) use request::Request;

use std::ops::Range;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::{fmt, io};

/// The size of a page, and the alignment of every [`Buffer`].
pub const PAGE_BYTES: usize = 4096;

/// The most buffers that one write gathers.
pub const GATHER_MAX: usize = 256;

/// An operation that has been started. It owns its buffers, so it may be dropped at any time; a write that is dropped
/// may still take effect.
pub type Io<T> = Pin<Box<dyn Future<Output = io::Result<T>>>>;

/// An array of pages behind a volatile cache.
///
/// Operations in flight have no order. A read sees every write that has completed. When power fails, any sectors of
/// the writes that are not yet durable may be lost. A transfer is whole or an error, after which the pages of a write
/// hold anything.
pub trait BlockDevice: Send + Sync + 'static {
    /// How the pages are reached.
    fn kind(&self) -> DeviceKind;

    /// The size. Transfers beyond it are refused.
    fn pages(&self) -> u64;

    /// Fills `buffer` from `page` on.
    fn read(&self, page: u64, buffer: Buffer) -> Io<Buffer>;

    /// As [`read`](Self::read), for threads without an executor.
    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()>;

    /// As [`read_blocking`](Self::read_blocking), if that need not wait for the disk. Otherwise it returns false, and
    /// the buffer holds anything. A device that cannot tell reads.
    fn read_cached(&self, page: u64, buffer: &mut Buffer) -> io::Result<bool> {
        self.read_blocking(page, buffer).map(|()| true)
    }

    /// A hint that these pages will be read soon. It does not wait for them.
    fn prefetch(&self, _pages: Range<u64>) {}

    /// Writes up to [`GATHER_MAX`] buffers one behind the other, from `page` on.
    fn write(&self, page: u64, buffers: Vec<Arc<Buffer>>) -> Io<()>;

    /// A write that is durable when it completes. It promises nothing about other writes.
    fn write_durable(&self, page: u64, buffer: Arc<Buffer>) -> Io<()>;

    /// Makes durable the writes and resizes that had completed before the call. After a failure the writes may be
    /// lost whatever a later flush answers.
    fn flush(&self) -> Io<()>;

    /// Grows or truncates. New pages hold anything. No room is [`io::ErrorKind::StorageFull`].
    fn resize(&self, pages: u64) -> Io<()>;
}

impl<D: BlockDevice + ?Sized> BlockDevice for Arc<D> {
    fn kind(&self) -> DeviceKind {
        (**self).kind()
    }
    fn pages(&self) -> u64 {
        (**self).pages()
    }
    fn read(&self, page: u64, buffer: Buffer) -> Io<Buffer> {
        (**self).read(page, buffer)
    }
    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        (**self).read_blocking(page, buffer)
    }
    fn read_cached(&self, page: u64, buffer: &mut Buffer) -> io::Result<bool> {
        (**self).read_cached(page, buffer)
    }
    fn prefetch(&self, pages: Range<u64>) {
        (**self).prefetch(pages);
    }
    fn write(&self, page: u64, buffers: Vec<Arc<Buffer>>) -> Io<()> {
        (**self).write(page, buffers)
    }
    fn write_durable(&self, page: u64, buffer: Arc<Buffer>) -> Io<()> {
        (**self).write_durable(page, buffer)
    }
    fn flush(&self) -> Io<()> {
        (**self).flush()
    }
    fn resize(&self, pages: u64) -> Io<()> {
        (**self).resize(pages)
    }
}

/// Repeats a blocking operation that lacked space, for as long as the program wants to wait.
pub type OnFull = Arc<dyn Fn(&mut dyn FnMut() -> io::Result<()>) -> io::Result<()> + Send + Sync>;

/// The rungs of the ladder, the highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeviceKind {
    /// NVMe commands through io_uring, past file system and block layer.
    Nvme,
    /// `O_DIRECT` through io_uring, with as many slabs registered as may be locked.
    DirectFixed,
    /// `O_DIRECT` through io_uring.
    Direct,
    /// `pread` and `pwrite` through the kernel's page cache, and a thread that syncs.
    Buffered,
    /// Memory of this process.
    Memory,
}

impl fmt::Display for DeviceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nvme => "nvme",
            Self::DirectFixed => "direct-fixed",
            Self::Direct => "direct",
            Self::Buffered => "buffered",
            Self::Memory => "memory",
        })
    }
}

/// Opens a namespace or a file on the highest rung that works. A new file gets `pages` pages.
pub fn open(path: impl AsRef<Path>, pages: u64) -> io::Result<Arc<dyn BlockDevice>> {
    #[cfg(target_os = "linux")]
    if nvme::is_character_device(path.as_ref()) {
        return Ok(Arc::new(nvme::NvmeBlockDevice::open(path)?));
    }
    Ok(Arc::new(file::FileBlockDevice::open(path, pages)?))
}

fn ready<T: 'static>(result: io::Result<T>) -> Io<T> {
    Box::pin(std::future::ready(result))
}
