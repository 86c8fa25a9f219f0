//! A member can execute its command line again. With `--auto-membership` it does so after it was removed or has lost
//! data. Any member does so to load a snapshot whose key index does not fit beside its own.
//!
//! A new process image holds no file, thread or metric of the old member. It keeps the process ID, so a supervisor
//! sees no exit and applies no backoff.

use rusd_settings::consumed_file;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_ALLOWED: AtomicBool = AtomicBool::new(false);
static IS_RESTARTABLE: AtomicBool = AtomicBool::new(false);

/// Declares that executing this program's command line again would start the same member, and do nothing else.
pub fn set_restartable(is_restartable: bool) {
    IS_RESTARTABLE.store(is_restartable, Ordering::SeqCst);
}

/// Whether this process could start again in place.
pub fn is_restartable() -> bool {
    IS_RESTARTABLE.load(Ordering::SeqCst) && consumed_file().is_none()
}

/// Says whether the process starts again in place after its server has ended.
pub fn allow_restart(is_allowed: bool) {
    IS_ALLOWED.store(is_allowed, Ordering::SeqCst);
}

/// What [`allow_restart`] was told last.
pub fn may_restart() -> bool {
    IS_ALLOWED.load(Ordering::SeqCst)
}

/// For a program whose server has ended with `Ended::Removed`. It returns only if the
/// member is not to wait for its cluster, or was asked to stop.
pub fn restart_if_allowed() {
    if may_restart() {
        restart_in_place("to wait for the cluster");
    }
}

/// Returns only if the process was asked to stop.
pub fn restart_in_place(purpose: &str) {
    crate::audit::flush();
    if !super::signals::hold_stop_signals() {
        return;
    }
    if let Some(path) = consumed_file() {
        // The pipe is empty now. With the defaults, the new process would bootstrap an empty cluster.
        tracing::error!(
            fatal = true,
            path = %path.display(),
            "cannot restart in place {purpose}, because the configuration is not a regular file: start the member again"
        );
        crate::logging::flush();
        std::process::exit(1);
    }
    tracing::info!("restarting in place, {purpose}");
    crate::logging::flush();
    let mut words = rusd_command_line::original().iter().cloned();
    let name = words.next().unwrap_or_default();
    // A package upgrade replaces the file that is running.
    let program = std::env::current_exe()
        .ok()
        .filter(|it| it.exists())
        .unwrap_or(name.clone().into());
    let error = Command::new(&program).arg0(name).args(words).exec();
    tracing::error!(fatal = true, program = %program.display(), %error, "cannot restart: start the member again");
    crate::logging::flush();
    std::process::exit(1);
}
