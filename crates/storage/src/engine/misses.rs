//! Cache misses: reads that wait for the disk.
//!
//! An engine tries each read without waiting first, so a hit costs nothing extra. Only a miss passes through here. That
//! lets a thread with other work hand the work over before it waits, and lets a batch of reads continue concurrently.
//! redb and `store` report their misses. sled does not. `store` can also give a read up ([`without_waiting`]).

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use super::EngineError;

/// Calls its argument once. That call waits for the disk.
pub type WaitHook = fn(&mut dyn FnMut());

/// Reads of one batch that wait for the disk together.
const CONCURRENT_READS: usize = 8;
/// A thread is started only for at least so many keys.
const THREAD_KEYS_MIN: usize = 2;
/// Threads that read for others, in the whole process.
const THREADS_MAX: usize = 64;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static HOOK: Cell<Option<WaitHook>> = const { Cell::new(None) };
    static MISSES: Cell<u64> = const { Cell::new(0) };
    /// `MISSES` when `missed_recently` was last called.
    static REPORTED: Cell<u64> = const { Cell::new(0) };
    /// Inside `without_waiting`: whether a read has been given up.
    static GAVE_UP: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Runs reads that have no effects. Returns None if one of them needed the disk and was given up. The disk then fetches
/// the missing pages in the background, so a later attempt may succeed. An engine that cannot give up waits as usual.
pub fn without_waiting<T>(read: impl FnOnce() -> T) -> Option<T> {
    let outer = GAVE_UP.replace(Some(false));
    let answer = read();
    (GAVE_UP.replace(outer) == Some(false)).then_some(answer)
}

/// Whether a read that needs the disk is to be given up. It may then fail with any error: its caller discards that.
pub(super) fn gives_up() -> bool {
    GAVE_UP.set(GAVE_UP.get().map(|_| true));
    GAVE_UP.get().is_some()
}

/// From now on, this thread waits for the disk inside `hook`.
pub fn set_wait_hook(hook: WaitHook) {
    HOOK.set(Some(hook));
}

/// Whether a read on this thread has waited for the disk since the thread last asked.
pub fn missed_recently() -> bool {
    let misses = MISSES.get();
    REPORTED.replace(misses) != misses
}

/// How often this thread has waited for the disk.
pub(super) fn count() -> u64 {
    MISSES.get()
}

/// Runs something that waits for the disk.
pub(super) fn wait<T>(mut read: impl FnMut() -> T) -> T {
    MISSES.set(MISSES.get() + 1);
    let mut done = None;
    if let Some(hook) = HOOK.get() {
        hook(&mut || done = Some(read()));
    }
    done.unwrap_or_else(read)
}

type Values = Result<Vec<Option<Bytes>>, EngineError>;

/// A place among the [`THREADS_MAX`].
struct Permit;

impl Permit {
    fn take() -> Option<Self> {
        let one_more = |threads| (threads < THREADS_MAX).then_some(threads + 1);
        let taken = THREADS.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        taken.ok().map(|_| Self)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        THREADS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Reads parts of `keys` on several threads, and returns the values in order. A part that gets no thread is read here.
pub(super) fn read_concurrently(
    keys: &[&[u8]],
    read: impl Fn(&[&[u8]]) -> Values + Sync,
) -> Values {
    if keys.len() <= THREAD_KEYS_MIN {
        return read(keys);
    }
    let (part_keys, read) = (
        keys.len().div_ceil(CONCURRENT_READS).max(THREAD_KEYS_MIN),
        &read,
    );
    wait(|| {
        std::thread::scope(|scope| {
            let mut parts = Vec::new();
            for part in keys.chunks(part_keys) {
                let permit = (!parts.is_empty()).then(Permit::take).flatten();
                let thread = permit.and_then(|permit| {
                    let thread = std::thread::Builder::new().name("engine-read".to_owned());
                    let reads = move || {
                        let _permit = permit;
                        read(part)
                    };
                    thread.spawn_scoped(scope, reads).ok()
                });
                parts.push((part, thread));
            }
            let mut values = Vec::with_capacity(keys.len());
            for (part, thread) in parts {
                values.extend(match thread.map(|thread| thread.join()) {
                    Some(Ok(values)) => values,
                    Some(Err(panic)) => std::panic::resume_unwind(panic),
                    None => read(part),
                }?);
            }
            Ok(values)
        })
    })
}
