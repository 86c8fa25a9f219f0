//! The files of the log, as raft-engine is given them: a failed sync ends the process here.
//!
//! raft-engine panics when a sync fails, without naming the file. Nothing can go on after that: the kernel reports once
//! that it could not write a page, and may drop the page, so only a restart finds out what is on disk. Here the process
//! ends with the path, the error and a remedy before raft-engine can panic. Other failures are returned, with the error
//! number that raft-engine leaves out.
//!
//! On macOS raft-engine calls `fsync`, which leaves the data in the drive's cache. There the log is synced through a
//! second descriptor with [`File::sync_data`], which is `F_FULLFSYNC` on Apple's systems.

use super::LogError;
use super::segment::SEGMENT_HEADER_BYTES;
use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};
use rusd_messages::fatal;
use std::fs::File;
use std::io::{Error, ErrorKind, Result, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

type EngineHandle = <DefaultFileSystem as FileSystem>::Handle;
type EngineReader = <DefaultFileSystem as FileSystem>::Reader;
type EngineWriter = <DefaultFileSystem as FileSystem>::Writer;

/// Whether raft-engine's own sync stops short of the disk.
const NEEDS_FULL_SYNC: bool = cfg!(target_vendor = "apple");

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogFiles {
    Writable,
    /// Files are opened for reading only. The repairs that raft-engine makes when it opens are dropped.
    ReadOnly,
}

/// An open file of the log.
pub(crate) struct LogFile {
    path: PathBuf,
    file: Arc<EngineHandle>,
    /// The same file, if it needs a full sync: raft-engine keeps its descriptor private.
    full_sync: Option<File>,
    is_read_only: bool,
}

/// The end of a file of the log.
pub(crate) struct LogFileWriter {
    writer: EngineWriter,
    /// The file is read-only and lacks its header, which raft-engine writes when it opens.
    drops_header: bool,
}

impl LogFile {
    fn new(path: &Path, file: Result<EngineHandle>, is_read_only: bool) -> Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: Arc::new(numbered(file)?),
            full_sync: NEEDS_FULL_SYNC.then(|| File::open(path)).transpose()?,
            is_read_only,
        })
    }

    fn try_sync(&self) -> Result<()> {
        match &self.full_sync {
            _ if self.is_read_only => Ok(()),
            Some(file) => file.sync_data(),
            None => numbered(self.file.sync()),
        }
    }
}

impl FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = EngineReader;
    type Writer = LogFileWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<LogFile> {
        LogFile::new(path.as_ref(), DefaultFileSystem.create(&path), false)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<LogFile> {
        let is_read_only = *self == Self::ReadOnly;
        let permission = match is_read_only {
            true => Permission::ReadOnly,
            false => permission,
        };
        let file = DefaultFileSystem.open(&path, permission);
        LogFile::new(path.as_ref(), file, is_read_only)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        match self {
            Self::Writable => DefaultFileSystem.delete(path),
            Self::ReadOnly => Err(ErrorKind::ReadOnlyFilesystem.into()),
        }
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<LogFile>) -> Result<EngineReader> {
        DefaultFileSystem.new_reader(handle.file.clone())
    }

    fn new_writer(&self, handle: Arc<LogFile>) -> Result<LogFileWriter> {
        Ok(LogFileWriter {
            drops_header: handle.is_read_only && handle.file_size()? < SEGMENT_HEADER_BYTES,
            writer: DefaultFileSystem.new_writer(handle.file.clone())?,
        })
    }
}

impl Handle for LogFile {
    fn truncate(&self, offset: usize) -> Result<()> {
        match self.is_read_only {
            true => Ok(()),
            false => numbered(self.file.truncate(offset)),
        }
    }

    fn file_size(&self) -> Result<usize> {
        numbered(self.file.file_size())
    }

    fn sync(&self) -> Result<()> {
        self.try_sync().map_err(|source| {
            let error = LogError::Io {
                action: "sync",
                path: self.path.clone(),
                source,
            };
            fatal("writing the log", &error)
        })
    }
}

impl Write for LogFileWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        match std::mem::take(&mut self.drops_header) {
            true => Ok(bytes.len()),
            false => numbered(self.writer.write(bytes)),
        }
    }

    fn flush(&mut self) -> Result<()> {
        self.writer.flush()
    }
}

impl Seek for LogFileWriter {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.writer.seek(to)
    }
}

impl WriteExt for LogFileWriter {
    fn truncate(&mut self, offset: usize) -> Result<()> {
        numbered(self.writer.truncate(offset))
    }

    fn allocate(&mut self, offset: usize, bytes: usize) -> Result<()> {
        self.writer.allocate(offset, bytes)
    }
}

/// The error as the operating system says it: raft-engine keeps its kind and puts the name of the call in place of the
/// number, which the thread still has.
fn numbered<T>(result: Result<T>) -> Result<T> {
    result.map_err(|error| {
        let last = Error::last_os_error();
        if error.raw_os_error().is_none() && last.kind() == error.kind() {
            last
        } else {
            error
        }
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::os::fd::OwnedFd;

    #[test]
    fn a_full_sync_goes_through_the_second_descriptor() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = LogFiles::Writable
            .create(directory.path().join("log"))
            .unwrap();
        assert_eq!(file.full_sync.is_some(), cfg!(target_vendor = "apple"));
        file.try_sync().unwrap();
        // A pipe cannot be synced.
        let (_reader, writer) = std::io::pipe().unwrap();
        file.full_sync = Some(OwnedFd::from(writer).into());
        assert!(file.try_sync().is_err());
    }
}
