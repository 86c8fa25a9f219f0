//! A file lock that is released when it is dropped.

use std::fs::File;
use std::ops::Deref;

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

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use crate::disk::data_dir::lock;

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
