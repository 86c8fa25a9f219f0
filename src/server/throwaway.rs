//! The temporary directory of `--dev`. Its server locks it, so a later server can remove that of a killed one.
//!
//! A directory is deleted as a whole or not at all. It stays if anything shows that somebody else has used it.

use rusd_settings::Config;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const PREFIX: &str = "rusd-dev-";
const DATA: &str = "data";
/// The member's lock file. Each start rewrites it, and a restore creates a new one.
const MEMBER_LOCK: &str = "data/member/LOCK";
/// More than a mark has.
const MARK_BYTES_MAX: u64 = 8192;

/// Dropping it deletes the data.
#[derive(Debug)]
pub struct Throwaway {
    /// It has no symbolic links.
    directory: PathBuf,
    _lock: File,
}

/// The file that marks a locked directory as a throwaway. Its name fits no copy of the directory. It contains the
/// directory's path, which fits no renamed directory. Once the server has started, the [`stamp`] follows.
fn mark(directory: &Path) -> io::Result<PathBuf> {
    let inode = directory.symlink_metadata()?.ino();
    Ok(directory.join(format!("throwaway-{inode}")))
}

/// Identifies the last start on the directory's data, through whichever path or mount. Empty without a lock file.
fn stamp(directory: &Path) -> String {
    let lock = directory.join(MEMBER_LOCK).symlink_metadata();
    let text = |it: fs::Metadata| format!("\n{} {}.{}", it.ino(), it.mtime(), it.mtime_nsec());
    lock.map(text).unwrap_or_default()
}

/// Notes in the mark that this server has made the data in `data_dir`. Call it once, after the start.
pub(super) fn claim(data_dir: &Path) -> io::Result<()> {
    let directory = data_dir.parent().ok_or(ErrorKind::NotFound)?;
    let mut mark = File::options().append(true).open(mark(directory)?)?;
    mark.write_all(stamp(directory).as_bytes())
}

fn has_prefix(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|it| it.as_encoded_bytes().starts_with(PREFIX.as_bytes()))
}

impl Throwaway {
    /// With `--dev`, creates the directory and makes it the member's. Any other member that opens such a directory
    /// wants its data, so that is no throwaway any more.
    pub fn create(config: &mut Config) -> io::Result<Option<Self>> {
        if !config.is_dev {
            let data_dir = fs::canonicalize(&config.member.data_dir).unwrap_or_default();
            if let Some(directory) = data_dir.parent().filter(|it| has_prefix(it)) {
                let _unmarked_already = mark(directory).and_then(fs::remove_file);
            }
            return Ok(None);
        }
        rusd_process::stop_at_hangup()?;
        let parent = std::env::temp_dir().canonicalize()?;
        let created = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        let lock = File::open(created.path())?;
        lock.lock()?;
        File::create_new(mark(created.path())?)?
            .write_all(created.path().as_os_str().as_bytes())?;
        let directory = created.keep();
        config.move_to(directory.join(DATA));
        // A client then notices that another server has taken the address.
        config.cluster.token += &directory.to_string_lossy();
        Ok(Some(Self {
            directory,
            _lock: lock,
        }))
    }
}

impl Drop for Throwaway {
    fn drop(&mut self) {
        if let Err(reason) = remove(&self.directory, true) {
            let path = self.directory.display();
            tracing::warn!(%path, %reason, "the temporary directory was not deleted");
        }
    }
}

/// Deletes the directories of servers that were killed.
pub(super) fn tidy() {
    tokio::task::spawn_blocking(|| {
        let entries = std::env::temp_dir().canonicalize().and_then(fs::read_dir);
        let paths = entries.into_iter().flatten().flatten().map(|it| it.path());
        for path in paths.filter(|it| has_prefix(it)) {
            if remove_if_abandoned(&path).is_ok() {
                tracing::info!(path = %path.display(), "deleted the directory of a killed server");
            }
        }
    });
}

fn remove_if_abandoned(directory: &Path) -> Result<(), Box<dyn Error>> {
    // A server locks its directory before it marks it. Without this test, that lock could find ours.
    fs::metadata(mark(directory)?)?;
    let lock = File::open(directory)?;
    lock.try_lock()?;
    // Another server or a tool may hold the data through a mount. Opening a pipe would block.
    let member = Some(directory.join(MEMBER_LOCK)).filter(|it| it.is_file());
    let member = member
        .map(|it| File::options().write(true).open(it))
        .transpose()?;
    member.iter().try_for_each(File::try_lock)?;
    remove(directory, false)
}

/// Deletes a directory whose lock this process holds. The error says why it stays.
fn remove(directory: &Path, is_own: bool) -> Result<(), Box<dyn Error>> {
    let mark = mark(directory)
        .ok()
        .filter(|it| is_marked(it, directory, is_own));
    let mark = mark.ok_or("it was renamed, or another server has opened it")?;
    if has_mount(directory)? {
        return Err("it is or contains a mount point".into());
    }
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let foreign = match entry.path() {
            path if path == mark => None,
            path if entry.file_name() == DATA && entry.file_type()?.is_dir() => {
                rusd_disk::foreign_entry(&path)?
            }
            path => Some(path),
        };
        if let Some(path) = foreign {
            return Err(format!("this server has not made {}", path.display()).into());
        }
    }
    Ok(fs::remove_dir_all(directory)?)
}

fn is_marked(mark: &Path, directory: &Path, is_own: bool) -> bool {
    let mut found = Vec::new();
    let read = |file: File| file.take(MARK_BYTES_MAX).read_to_end(&mut found);
    // Opening a pipe would block.
    let is_read = mark.is_file() && File::open(mark).and_then(read).is_ok();
    let rest = found.strip_prefix(directory.as_os_str().as_bytes());
    // Only the server whose start has failed knows that data without a stamp is its own.
    is_read && rest.is_some_and(|it| it == stamp(directory).as_bytes() || is_own && it.is_empty())
}

/// Whether Linux lists a mount at or below a directory. A bind mount may have the device of its parent.
fn has_mount(directory: &Path) -> io::Result<bool> {
    match fs::read("/proc/self/mountinfo") {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        table => Ok(lists_mount(&table?, directory)),
    }
}

fn lists_mount(table: &[u8], directory: &Path) -> bool {
    let escape = |byte: &u8| match byte {
        b' ' | b'\t' | b'\n' | b'\\' => format!("\\{byte:03o}").into_bytes(),
        _ => vec![*byte],
    };
    let escaped = Vec::from_iter(directory.as_os_str().as_bytes().iter().flat_map(escape));
    (table.split(|it| *it == b'\n'))
        .filter_map(|line| line.split(|it| *it == b' ').nth(4))
        .filter_map(|point| point.strip_prefix(&escaped[..]))
        .any(|rest| rest.first().is_none_or(|it| *it == b'/'))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const ENGINE: &str = "data/member/snap/db/engine-000001-store";

    /// The directory of a killed server.
    fn abandoned(parent: &Path) -> PathBuf {
        let directory = parent.join("rusd-dev-a");
        fs::create_dir_all(directory.join(ENGINE)).unwrap();
        fs::write(directory.join(ENGINE).join("data.store"), "").unwrap();
        fs::write(mark(&directory).unwrap(), directory.as_os_str().as_bytes()).unwrap();
        fs::write(directory.join(MEMBER_LOCK), "1").unwrap();
        claim(&directory.join(DATA)).unwrap();
        directory
    }

    #[test]
    fn data_that_another_process_holds_or_has_started_or_restored_stays() {
        let parent = tempfile::tempdir().unwrap();
        let directory = abandoned(parent.path());
        let path = directory.join(MEMBER_LOCK);
        let lock = File::open(&path).unwrap();
        let started = lock.metadata().unwrap().modified().unwrap();
        lock.lock().unwrap();
        remove_if_abandoned(&directory).unwrap_err();
        lock.unlock().unwrap();
        lock.set_modified(started + std::time::Duration::from_secs(1))
            .unwrap();
        remove(&directory, false).unwrap_err();
        lock.set_modified(started).unwrap();
        assert!(is_marked(&mark(&directory).unwrap(), &directory, false));
        fs::remove_file(&path).unwrap();
        File::create(&path).unwrap().set_modified(started).unwrap();
        remove(&directory, false).unwrap_err();
        assert!(directory.join(ENGINE).exists());
    }

    #[test]
    fn a_foreign_file_or_a_link_at_any_depth_keeps_the_whole_directory() {
        let parent = tempfile::tempdir().unwrap();
        let directory = abandoned(parent.path());
        for place in Path::new(ENGINE).ancestors() {
            let file = directory.join(place).join("saved.db");
            fs::write(&file, "").unwrap();
            let reason = remove(&directory, false).unwrap_err().to_string();
            assert!(reason.ends_with("saved.db"), "{reason}");
            fs::remove_file(file).unwrap();
        }
        let link = directory.join("data/member/wal");
        std::os::unix::fs::symlink(parent.path(), &link).unwrap();
        remove(&directory, false).unwrap_err();
        fs::remove_file(link).unwrap();
        assert!(directory.join(ENGINE).join("data.store").exists());
        remove(&directory, false).unwrap();
        assert!(!directory.exists());
    }

    #[test]
    fn a_renamed_directory_stays() {
        let parent = tempfile::tempdir().unwrap();
        let renamed = parent.path().join("rusd-dev-a.keep");
        fs::rename(abandoned(parent.path()), &renamed).unwrap();
        remove_if_abandoned(&renamed).unwrap_err();
        assert!(renamed.join(ENGINE).exists());
    }

    #[test]
    fn only_a_mount_at_or_below_the_directory_counts() {
        for (point, counts) in [
            (r"/t\040p/dev", true),
            (r"/t\040p/dev/data/member/wal", true),
            (r"/t\040p/dev2", false),
            (r"/t\040p", false),
        ] {
            let table =
                format!("1 0 8:1 / / rw - ext4 sda1 rw\n2 1 8:1 /home {point} rw - ext4 sda1 rw\n");
            assert_eq!(
                lists_mount(table.as_bytes(), "/t p/dev".as_ref()),
                counts,
                "{point}"
            );
        }
    }
}
