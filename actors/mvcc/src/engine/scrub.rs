//! The thread that verifies the live engine in the background.
//!
//! A start from the stored key index reads no records, so a pass follows its warm-up. Further passes follow daily.
//! Damage ends the process, and the next start rebuilds the engine from the checkpoint or from a peer.
#![allow(clippy::disallowed_methods)]

use crate::readers::priority::lower_priority;
use flume::RecvTimeoutError;
use rusd_messages::fatal;
use rusd_storage::engine::{EngineDir, EngineError, IndexFiles};
use rusd_storage::mvcc::Scrub;
use rusd_storage::{StorageError, StorageResult};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A page and the pause before it: at most 16 MiB a second.
pub(super) const PAGE_BYTES: u64 = 1 << 20;
pub(super) const PAGE_PAUSE: Duration = Duration::from_micros(62_500);
/// The pause between two passes.
pub(super) const PASS_PAUSE: Duration = Duration::from_secs(24 * 60 * 60);
/// How often a pass logs its progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Disconnects when the thread is to stop.
pub(super) type Stopped = flume::Receiver<Infallible>;

/// Dropping it stops the thread.
pub(super) struct Scrubber {
    running: Option<(flume::Sender<Infallible>, JoinHandle<()>)>,
}

impl Scrubber {
    /// Starts no thread for an engine that every start reads in full.
    pub(super) fn spawn(engines: Arc<EngineDir>, warm_bytes_max: u64) -> io::Result<Self> {
        let Some(is_due) = engines.engine().index_files().map(IndexFiles::was_loaded) else {
            return Ok(Self { running: None });
        };
        Self::start("engine-scrub", move |stopped| {
            if is_due {
                super::warm_up::run(&engines, warm_bytes_max, stopped);
            }
            run(&engines, is_due, stopped)
        })
    }

    /// Runs `work` at low priority. It must return when [`pause`] says so.
    pub(super) fn start(
        name: &str,
        work: impl FnOnce(&Stopped) + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = flume::bounded(0);
        let thread = std::thread::Builder::new().name(name.to_owned());
        let thread = thread.spawn(move || {
            lower_priority();
            work(&stopped);
        })?;
        Ok(Self {
            running: Some((stop, thread)),
        })
    }

    pub(super) fn stop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _aborted_already = thread.join();
        }
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Waits. False if the thread is to stop.
pub(super) fn pause(stopped: &Stopped, time: Duration) -> bool {
    matches!(stopped.recv_timeout(time), Err(RecvTimeoutError::Timeout))
}

fn run(engines: &EngineDir, mut is_due: bool, stopped: &Stopped) {
    while std::mem::take(&mut is_due) || pause(stopped, PASS_PAUSE) {
        match pass(engines, stopped) {
            Ok(()) => {}
            // It was replaced just as the pass began.
            Err(StorageError::Engine(EngineError::Closed { .. })) => {
                is_due = pause(stopped, PAGE_PAUSE);
            }
            Err(error) if error.is_damage() => fatal("verifying the storage", &error),
            Err(error) => {
                tracing::error!(%error, "cannot verify the storage; check the disk. The next attempt is in 24 hours");
            }
        }
    }
}

fn pass(engines: &EngineDir, stopped: &Stopped) -> StorageResult<()> {
    let (started, mut reported) = (Instant::now(), Instant::now());
    let total_bytes = engines.engine().tally().map(|tally| tally.bytes);
    let mut scrub = Scrub::begin(&*engines.engine())?;
    tracing::info!(total_bytes, "verifying the storage in the background");
    while pause(stopped, PAGE_PAUSE) {
        match scrub.step(&*engines.engine(), PAGE_BYTES) {
            Ok(true) => {
                let took_ms = started.elapsed().as_millis() as u64;
                tracing::info!(bytes = scrub.bytes(), took_ms, "verified the storage");
                break;
            }
            // A closed engine was replaced: the next step reads its successor.
            Ok(false) | Err(StorageError::Engine(EngineError::Closed { .. })) => {}
            Err(error) => return Err(error),
        }
        if reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            let bytes = scrub.bytes();
            tracing::info!(bytes, total_bytes, "still verifying the storage");
        }
    }
    Ok(())
}
