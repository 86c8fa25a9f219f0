//! How a panic on any thread ends the process: half a server is worse than none, and restart recovers from disk.
//!
//! ```text
//!   panic                                      log                        exit
//!   Fatal: a full disk, a broken rule          one line                   1
//!   while the storage opens: a damaged file
//!   may cause one, and is caught there         nothing: it is an answer   -
//!   inside `catch_panic`                       nothing: it is an error    -
//!   any other: a bug of this program           one line with a backtrace  abort
//! ```

use rusd_messages::Fatal;
use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::panic::PanicHookInfo;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

/// What the log says last.
fn last_words() -> &'static str {
    match rusd_held_files::is_any_missing() {
        true => "exiting; files of this member are missing, so a restart may not find its data",
        false => "exiting; a restart recovers from the data on disk",
    }
}

static STORAGE_IS_OPEN: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// For a library call that reports an expected failure by a panic, and changes no shared state. Returns its message.
pub fn catch_panic<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    let outer = IS_CAUGHT.replace(true);
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(call));
    IS_CAUGHT.set(outer);
    result.map_err(|payload| text(&*payload).to_owned())
}

/// From here on, the server has other work in flight. Only the thread that opens an engine may still catch its panic.
pub fn storage_is_open() {
    STORAGE_IS_OPEN.store(true, Ordering::Release);
}

/// Makes every panic end the process, except those of the table above that are caught.
pub fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| std::panic::set_hook(Box::new(end_unless_caught)));
}

fn end_unless_caught(info: &PanicHookInfo<'_>) {
    if let Some(Fatal { doing, error }) = info.payload().downcast_ref() {
        only_the_first_passes();
        if *doing == Fatal::TAKING_PART && super::may_restart() {
            tracing::warn!(error, "this member cannot continue with its data");
            super::restart_if_allowed();
        }
        tracing::error!(fatal = true, doing, error, "{}", last_words());
        crate::audit::flush();
        crate::logging::flush();
        std::process::exit(1);
    }
    let storage_opens = rusd_storage::engine::opening() && !STORAGE_IS_OPEN.load(Ordering::Acquire);
    if storage_opens || IS_CAUGHT.get() || rusd_storage::engine::catches_here() {
        return;
    }
    only_the_first_passes();
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    let reason = text(info.payload());
    let backtrace = Backtrace::force_capture();
    tracing::error!(fatal = true, location, reason, %backtrace, "{}", last_words());
    crate::audit::flush();
    crate::logging::flush();
    std::process::abort();
}

/// What a panic says; empty if its payload is no text.
fn text(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| payload.downcast_ref::<&str>().copied())
        .unwrap_or_default()
}

/// One cause often fails several threads (a full disk, the log and the engine); the first is what the log should say.
fn only_the_first_passes() {
    static ENDING: AtomicBool = AtomicBool::new(false);
    while ENDING.swap(true, Ordering::SeqCst) {
        std::thread::park();
    }
}
