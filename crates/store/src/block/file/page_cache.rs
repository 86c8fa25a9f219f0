//! Reads from the kernel's page cache that never wait for the disk.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether a read was served from the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cached {
    /// The buffer is filled.
    Yes,
    /// A read would wait for the disk. The buffer holds anything.
    No,
    /// The system cannot tell. Nothing was read.
    Unknown,
}

/// The page cache of one file.
#[derive(Debug, Default)]
pub struct PageCache {
    /// The kernel or the file system has refused such a read.
    is_unsupported: AtomicBool,
}

impl PageCache {
    /// Fills `out` if all of it is cached. Errors are left to the ordinary read that follows otherwise.
    pub fn read(&self, file: &File, offset: u64, out: &mut [u8]) -> Cached {
        if self.is_unsupported.load(Ordering::Relaxed) {
            return Cached::Unknown;
        }
        match read_without_waiting(file, offset, out) {
            Ok(bytes) if bytes == out.len() => Cached::Yes,
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                self.is_unsupported.store(true, Ordering::Relaxed);
                Cached::Unknown
            }
            Ok(_) | Err(_) => Cached::No,
        }
    }
}

#[cfg(target_os = "linux")]
fn read_without_waiting(file: &File, offset: u64, out: &mut [u8]) -> io::Result<usize> {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    match preadv2(
        file,
        &mut [io::IoSliceMut::new(out)],
        offset,
        ReadWriteFlags::NOWAIT,
    ) {
        // A system call filter answers with EPERM or ENOSYS.
        Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS | Errno::PERM) => {
            Err(ErrorKind::Unsupported.into())
        }
        read => Ok(read?),
    }
}

#[cfg(not(target_os = "linux"))]
fn read_without_waiting(_: &File, _: u64, _: &mut [u8]) -> io::Result<usize> {
    Err(ErrorKind::Unsupported.into())
}
