//! Samples the metrics on a thread of its own, so that no request waits for a scrape.

use rusd_console::history::{History, METRICS};
use std::sync::{Mutex, PoisonError, Weak};
use std::time::Duration;
use std::{io, thread};

/// The thread ends when the history is dropped.
pub(super) fn start(history: Weak<Mutex<History>>) -> io::Result<()> {
    let run = move || {
        while let Some(pause) = history.upgrade().map(|history| sample(&history)) {
            thread::sleep(pause);
        }
    };
    thread::Builder::new()
        .name("sampler".into())
        .spawn(run)
        .map(drop)
}

/// Returns the time until the next sample.
fn sample(history: &Mutex<History>) -> Duration {
    let metrics = super::scrape(&METRICS);
    let mut history = history.lock().unwrap_or_else(PoisonError::into_inner);
    history.record(jiff::Timestamp::now().as_millisecond(), &metrics);
    history.pause()
}
