//! A file lock that is released when it is dropped.

use std::fs::File;
use std::io::Read;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt;

/// A file that is locked with flock(2).
///
/// Closing the file is not enough to release the lock. A child process that another thread has forked shares the
/// descriptor until it calls exec.
#[derive(Debug)]
pub(super) struct HeldLock(pub(super) File);

impl Deref for HeldLock {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        // After a failure, closing the last descriptor still releases the lock.
        let _released = self.0.unlock();
    }
}

/// The ID of the process that holds the lock on a file.
///
/// Only a member that has started writes its ID into the file, which may therefore name an earlier process. So the
/// file is read only where the kernel does not list its locks.
pub(super) fn holder(lock: &File) -> Option<String> {
    let Ok(listed) = std::fs::read_to_string("/proc/locks") else {
        let mut pid = String::new();
        lock.take(20).read_to_string(&mut pid).ok()?;
        return Some(pid.trim().parse::<u32>().ok()?.to_string());
    };
    let inode = format!(":{}", lock.metadata().ok()?.ino());
    let mut pids =
        listed.lines().filter_map(
            |line| match line.split_whitespace().collect::<Vec<_>>()[..] {
                [_, "FLOCK", _, _, pid, file, ..] if file.ends_with(&inode) && pid != "0" => {
                    Some(pid)
                }
                _ => None,
            },
        );
    // The same inode number may be locked on another file system.
    let pid = pids.next()?;
    pids.all(|other| other == pid).then(|| pid.to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use crate::data_dir::lock;

    #[test]
    fn the_lock_is_released_while_a_copy_of_its_descriptor_is_open() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path(), dir.path()).unwrap();
        let _inherited = held.try_clone().unwrap();
        assert!(lock(dir.path(), dir.path()).is_err());
        drop(held);
        lock(dir.path(), dir.path()).unwrap();
    }
}
