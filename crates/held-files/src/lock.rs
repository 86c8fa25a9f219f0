//! A file lock that is released when it is dropped.

use std::fs::File;
use std::ops::Deref;

/// A file that is locked with flock(2).
///
/// Closing the file is not enough to release the lock. A child process that another thread has forked shares the
/// descriptor until it calls exec.
#[derive(Debug)]
pub struct HeldLock(pub File);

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
