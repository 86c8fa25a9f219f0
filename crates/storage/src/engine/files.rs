//! Files and directories whose existence survives power loss.
//!
//! Each change first checks that the directory is still that of the running member.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use super::crash;
use rusd_held_files::check;

/// A large file is synced whenever so much has been written to it. A sync of the Raft log waits behind the disk's other
/// work, and a sync of 60 MB delays it by 100 ms.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;

/// Counts the bytes that were written to a file since its last sync.
#[derive(Debug, Default)]
pub struct Unsynced(AtomicUsize);

impl Unsynced {
    /// Counts a write. True if the file is due for a sync.
    pub fn add(&self, bytes: usize) -> bool {
        self.0.fetch_add(bytes, Ordering::Relaxed) + bytes >= UNSYNCED_BYTES_MAX
    }

    /// The file is being synced.
    pub fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// The metadata of a path, or None if nothing is there. Unlike with [`Path::exists`], a failure is not absence.
pub fn examine(path: &Path) -> io::Result<Option<fs::Metadata>> {
    match fs::metadata(path) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// False only if the path is known to be absent.
pub(crate) fn may_exist(path: &Path) -> bool {
    !matches!(examine(path), Ok(None))
}

/// Syncs a directory: the names in it survive power loss. A failure never counts as a full disk, because a caller would
/// wait for space and repeat it. A second sync can succeed without having written anything.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    crash::point()?;
    crash::syncing_dir(dir);
    File::open(dir)?
        .sync_all()
        .map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => io::Error::other(error),
            _ => error,
        })
}

/// Syncs the files of a directory, those of its directories, and the
/// directories themselves.
pub fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => sync_tree(&path)?,
            Ok(_) => File::open(&path)?.sync_all()?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    sync_dir(dir)
}

/// Creates a file that is not there yet.
pub fn create(path: &Path) -> io::Result<File> {
    crash::point()?;
    check(path)?;
    File::create_new(path)
}

/// Creates a directory that is not there yet.
pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    check(path)?;
    fs::create_dir(path)
}

/// Creates a directory and its parents, unless they exist.
pub(super) fn create_dir_all(path: &Path) -> io::Result<()> {
    check(path)?;
    fs::create_dir_all(path)
}

/// Syncs a file.
pub fn sync(file: &File) -> io::Result<()> {
    crash::point()?;
    crash::syncing(file);
    file.sync_all()
}

/// Syncs the content and the length of a file.
pub fn sync_data(file: &File) -> io::Result<()> {
    crash::syncing(file);
    file.sync_data()
}

/// Lets go of what the system has in memory of a synced file, so that reading it asks the disk.
pub fn forget_cached(file: &File) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    #[cfg(not(target_os = "linux"))]
    let _not_there = file;
    Ok(())
}

/// Replaces `dir/name` such that after power loss it has the old content or
/// the new one.
pub fn replace(dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    write_synced(&temporary, content)?;
    rename(&temporary, &dir.join(name))?;
    sync_dir(dir)
}

/// Creates or overwrites a file, and syncs its content.
pub fn write_synced(path: &Path, content: &[u8]) -> io::Result<()> {
    crash::point()?;
    check(path)?;
    let mut file = File::create(path)?;
    crash::point()?;
    file.write_all(content)?;
    file.sync_all()
}

/// Copies the content of a directory into an empty one. The copies are writable. Links to directories are left out.
pub fn copy_below(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            fs::create_dir(&to)?;
            copy_below(&from, &to)?;
        } else if examine(&from)?.is_some_and(|it| it.is_file()) {
            io::copy(&mut File::open(from)?, &mut File::create(to)?)?;
        }
    }
    Ok(())
}

/// What changes when a file is written, truncated or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    inode: u64,
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Stamp {
    /// None if the file is missing or cannot be examined.
    pub fn of(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        Some(Self {
            inode: std::os::unix::fs::MetadataExt::ino(&metadata),
            bytes: metadata.len(),
            modified: metadata.modified().ok(),
        })
    }
}

/// Moves a file or a directory. Lasting once the directory it is in is synced.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    crash::point()?;
    check(to)?;
    fs::rename(from, to)
}

/// Removes a file such that it stays removed after power loss. That there is
/// none is fine.
pub fn remove_if_there(path: &Path) -> io::Result<()> {
    crash::point()?;
    check(path)?;
    match fs::remove_file(path) {
        Ok(()) => path.parent().map_or(Ok(()), sync_dir),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Removes a file, or a directory with all that is in it. That there is none is
/// fine.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    crash::point()?;
    check(path)?;
    let removed = match path.is_file() {
        true => fs::remove_file(path),
        false => fs::remove_dir_all(path),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// What a file takes on the disk. Engines make files longer than what is in
/// them; the rest is a hole.
#[cfg(unix)]
fn disk_bytes(metadata: &fs::Metadata) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    std::os::unix::fs::MetadataExt::blocks(metadata) * BLOCK_BYTES
}

#[cfg(not(unix))]
fn disk_bytes(metadata: &fs::Metadata) -> u64 {
    metadata.len()
}

/// What all files below a directory take on the disk; what vanishes meanwhile
/// counts as nothing.
pub fn bytes_below(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes += bytes_below(&entry.path())?,
            Ok(metadata) => bytes += disk_bytes(&metadata),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}

/// The content of a small text file; `None` if it does not exist. What is no
/// text in a damaged one shows as such.
pub fn read_text(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
