//! Who may read the files that the process makes.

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
