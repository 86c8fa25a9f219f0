//! The locks on a member's files, and who holds them.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;

pub(super) use rusd_held_files::HeldLock;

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
