//! The files of the log, as raft-engine is given them.
//!
//! raft-engine's own recovery is unsafe. It truncates a segment at a failed read, overlooks one whose `stat` fails, and
//! gives an empty one the header of an older format. So it is shown each segment as it will be after its
//! [repair](super::repair), it cannot truncate one, and it cannot write before it has opened all of them.
//!
//! raft-engine panics when a sync fails, without naming the file. Nothing can go on after that: the kernel reports once
//! that it could not write a page, and may drop the page, so only a restart finds out what is on disk. Here the process
//! ends with the path, the error and a remedy before raft-engine can panic. Other failures are returned, with the error
//! number that raft-engine leaves out.
//!
//! raft-engine cannot skip a new segment or a delete. Both wait while the member's files are
//! [missing](rusd_held_files).
//!
//! A new segment is the [spare](super::spare), if that is complete. Such a segment keeps its zeros when it is closed.
//!
//! On macOS raft-engine calls `fsync`, which leaves the data in the drive's cache. There the log is synced through a
//! second descriptor with [`File::sync_data`], which is `F_FULLFSYNC` on Apple's systems.

use super::pace::ends_step;
use super::segment::{self, SEGMENT_HEADER_BYTES};
use super::spare::Spare;
use super::verify::Segment;
use super::{LogConfig, LogError};
use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};
use rusd_held_files::when_present;
use rusd_messages::{MemberStatus, fatal};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{Cursor, Error, ErrorKind, Read, Result, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

type EngineHandle = <DefaultFileSystem as FileSystem>::Handle;
type EngineReader = <DefaultFileSystem as FileSystem>::Reader;
type EngineWriter = <DefaultFileSystem as FileSystem>::Writer;

/// Whether raft-engine's own sync stops short of the disk.
const NEEDS_FULL_SYNC: bool = cfg!(target_vendor = "apple");

/// See the module.
pub(crate) struct LogFiles {
    is_read_only: bool,
    /// By file name.
    verified: BTreeMap<OsString, Known>,
    pub(super) member: Member,
    pub(super) spare: Arc<Spare>,
}

/// The running member that the log belongs to. Without one, a write that lacks space fails at once.
#[derive(Clone, Default)]
pub(super) struct Member(pub(super) Arc<OnceLock<MemberStatus>>);

impl Member {
    fn with_space<T>(&self, mut write: impl FnMut() -> Result<T>) -> Result<T> {
        match self.0.get() {
            Some(status) => status.disk.space.repeat(|| numbered(write())),
            None => numbered(write()),
        }
    }
}

/// A verified segment.
struct Known {
    valid_bytes: usize,
    prewritten_bytes: u64,
    is_opened: AtomicBool,
}

/// An open file of the log.
pub(crate) struct LogFile {
    path: PathBuf,
    file: Arc<EngineHandle>,
    /// The same file, if it needs a full sync: raft-engine keeps its descriptor private.
    full_sync: Option<File>,
    is_read_only: bool,
    /// Where its last valid record ended when it was opened. None for a new file.
    valid_bytes: Option<usize>,
    /// The length that it must keep. 0 unless it is prewritten.
    prewritten_bytes: u64,
    /// It was created, and has not been synced yet.
    is_new: AtomicBool,
}

/// Reads a file of the log.
pub(crate) struct LogFileReader {
    reader: EngineReader,
    /// The file had no header when it was opened.
    supplies_header: bool,
}

/// The end of a file of the log.
pub(crate) struct LogFileWriter {
    writer: EngineWriter,
    member: Member,
    /// None in the rewrite queue.
    spare: Option<Arc<Spare>>,
    prewritten_bytes: u64,
}

impl LogFiles {
    pub(super) fn writable(config: &LogConfig, segments: &[Segment]) -> Self {
        let bytes = config.segment_bytes;
        let known = |it: &Segment| {
            let known = Known {
                valid_bytes: it.found.valid_bytes,
                prewritten_bytes: u64::from(it.is_prewritten(bytes)) * bytes,
                is_opened: AtomicBool::new(false),
            };
            Some((it.path.file_name()?.to_owned(), known))
        };
        Self {
            is_read_only: false,
            member: Member::default(),
            spare: Arc::new(Spare::new(&config.dir, bytes)),
            verified: segments.iter().filter_map(known).collect(),
        }
    }

    pub(super) fn read_only(config: &LogConfig, segments: &[Segment]) -> Self {
        Self {
            is_read_only: true,
            ..Self::writable(config, segments)
        }
    }

    fn check_all_opened(&self) -> Result<()> {
        let mut verified = self.verified.iter();
        match verified.find(|(_, it)| !it.is_opened.load(Ordering::Relaxed)) {
            Some((name, _)) => Err(Error::other(format!(
                "cannot examine the segment {}",
                name.display()
            ))),
            None => Ok(()),
        }
    }
}

impl LogFile {
    fn new(path: &Path, file: Result<EngineHandle>) -> Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: Arc::new(numbered(file)?),
            full_sync: NEEDS_FULL_SYNC.then(|| File::open(path)).transpose()?,
            is_read_only: false,
            valid_bytes: None,
            prewritten_bytes: 0,
            is_new: AtomicBool::new(false),
        })
    }

    fn try_sync(&self) -> Result<()> {
        match &self.full_sync {
            _ if self.is_read_only => Ok(()),
            Some(file) => file.sync_data(),
            None => numbered(self.file.sync()),
        }?;
        // raft-engine syncs the directory of a new segment next, and panics if that is missing.
        match self.is_new.swap(false, Ordering::Relaxed) {
            true => rusd_held_files::wait(&self.path),
            false => Ok(()),
        }
    }
}

impl FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = LogFileReader;
    type Writer = LogFileWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<LogFile> {
        self.check_all_opened()?;
        let path = path.as_ref();
        let number = appended_number(path);
        let is_spare = number.is_some() && self.spare.take(path);
        // This keeps the content of an existing file.
        let file = self
            .member
            .with_space(|| when_present(path, || numbered(DefaultFileSystem.create(path))));
        let mut file = LogFile::new(path, file)?;
        if is_spare {
            // It is empty if the spare was moved away since its rename.
            file.prewritten_bytes = file.file_size()? as u64;
        }
        if number.is_some() {
            let is_prewritten = file.prewritten_bytes == self.spare.newest().bytes;
            self.spare.activated(number.filter(|_| is_prewritten));
        }
        file.is_new.store(true, Ordering::Relaxed);
        when_present(path, || rusd_held_files::hold(path)).map(|()| file)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<LogFile> {
        let (path, is_read_only) = (path.as_ref(), self.is_read_only);
        let Some(known) = path.file_name().and_then(|it| self.verified.get(it)) else {
            let path = path.display();
            return Err(Error::other(format!(
                "{path} is named like a segment, but is not one: move it away"
            )));
        };
        known.is_opened.store(true, Ordering::Relaxed);
        let permission = match is_read_only {
            true => Permission::ReadOnly,
            false => permission,
        };
        Ok(LogFile {
            is_read_only,
            valid_bytes: Some(known.valid_bytes),
            prewritten_bytes: known.prewritten_bytes,
            ..LogFile::new(path, DefaultFileSystem.open(path, permission))?
        })
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        if self.is_read_only {
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        when_present(path.as_ref(), || {
            rusd_held_files::release(path.as_ref());
            DefaultFileSystem.delete(&path)
        })
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        rusd_held_files::wait(to.as_ref())?;
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<LogFile>) -> Result<LogFileReader> {
        Ok(LogFileReader {
            reader: DefaultFileSystem.new_reader(handle.file.clone())?,
            supplies_header: handle.valid_bytes == Some(0),
        })
    }

    fn new_writer(&self, handle: Arc<LogFile>) -> Result<LogFileWriter> {
        self.check_all_opened()?;
        Ok(LogFileWriter {
            writer: DefaultFileSystem.new_writer(handle.file.clone())?,
            member: self.member.clone(),
            spare: appended_number(&handle.path).map(|_| self.spare.clone()),
            prewritten_bytes: handle.prewritten_bytes,
        })
    }
}

impl Handle for LogFile {
    /// Only raft-engine's recovery calls it.
    fn truncate(&self, offset: usize) -> Result<()> {
        let path = self.path.display();
        Err(Error::other(format!(
            "refusing to truncate the verified segment {path} at byte {offset}"
        )))
    }

    /// raft-engine asks only before its first write to the file.
    fn file_size(&self) -> Result<usize> {
        match self.valid_bytes {
            Some(bytes) => Ok(bytes.max(SEGMENT_HEADER_BYTES)),
            None => numbered(self.file.file_size()),
        }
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

impl Read for LogFileReader {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let at = self.reader.stream_position()?;
        if !self.supplies_header || at >= SEGMENT_HEADER_BYTES as u64 {
            return numbered(self.reader.read(buffer));
        }
        let mut header = Cursor::new(segment::header());
        header.set_position(at);
        let bytes = header.read(buffer)?;
        self.reader.seek(SeekFrom::Start(header.position()))?;
        Ok(bytes)
    }
}

impl Seek for LogFileReader {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.reader.seek(to)
    }
}

impl Write for LogFileWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        let from = self.writer.stream_position()?;
        // A failed write leaves the position unchanged.
        let written = self.member.with_space(|| self.writer.write(bytes));
        // raft-engine then truncates the segment, and may begin the next one.
        let written = written.inspect_err(|_| self.prewritten_bytes = 0)?;
        let to = from + written as u64;
        if ends_step(from, to)
            && let Some(spare) = &self.spare
        {
            spare.follow(from, to);
        }
        Ok(written)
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
    /// raft-engine calls it when it closes the log, and before the next segment. The zeros are used up by then.
    fn truncate(&mut self, offset: usize) -> Result<()> {
        match (offset as u64) < self.prewritten_bytes {
            true => Ok(()),
            false => numbered(self.writer.truncate(offset)),
        }
    }

    fn allocate(&mut self, offset: usize, bytes: usize) -> Result<()> {
        self.writer.allocate(offset, bytes)
    }
}

/// The number of a segment, unless it is in the rewrite queue.
fn appended_number(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".raftlog")?.parse().ok()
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
        let mut file = LogFiles::writable(&LogConfig::new(directory.path()), &[])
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
