//! Who may read the files that the process makes, and whether another process has locked a file.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;

/// Nobody but the owner.
const PRIVATE_UMASK: libc::mode_t = 0o077;

/// What it was before.
static UMASK_BEFORE: OnceLock<u32> = OnceLock::new();

/// Files that are made from now on, by whatever library, are for the owner alone: data, logs, and what comes with them.
pub fn make_files_private() {
    // SAFETY: umask takes a number, has no failure and touches no memory of ours.
    let before = unsafe { libc::umask(PRIVATE_UMASK) };
    #[allow(clippy::useless_conversion, reason = "mode_t has 16 bits on macOS")]
    let _only_once = UMASK_BEFORE.set(u32::from(before));
}

/// The mode that a unix socket would have without [`make_files_private`]: whom it lets in is for who starts the process
/// to say. `None` if that was not called.
pub fn socket_mode() -> Option<u32> {
    UMASK_BEFORE.get().map(|before| 0o777 & !before)
}

/// Whether another process holds an fcntl(2) write lock on a file, as etcd does on its WAL. flock(2) misses those.
pub fn has_record_lock(file: &File) -> bool {
    // SAFETY: the struct consists of integers, for which zero is valid. A start and a length of 0 cover the whole file.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = libc::F_RDLCK as libc::c_short;
    // SAFETY: the descriptor is open while `file` is borrowed, and F_GETLK writes only to the struct that it is given.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GETLK, &raw mut lock) };
    result == 0 && lock.l_type != libc::F_UNLCK as libc::c_short
}
