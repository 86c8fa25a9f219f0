//! The thread that writes the audit log. Unlike that of the log it gives up on nothing: it tries until it is written.

use super::record;
use crate::logging::RotatingFile;
use flume::{Receiver, Sender};
use prometheus::IntGauge;
use rusd_messages::metrics::gauge;
use rusd_settings::LogRotation;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tracing::{error, info, warn};

/// Never the bound in force: every record holds room.
const RECORDS_MAX: usize = super::ROOM_BYTES / record::OUTCOME_BYTES;
/// Records that share a write.
const BATCH_RECORDS: usize = 256;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Longer would turn a stuck disk into a stuck shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

static FAILING: LazyLock<IntGauge> = LazyLock::new(|| {
    gauge(
        "rusd_audit_failing",
        "Whether the audit log cannot be written.",
    )
});

enum Item {
    Record(String, OwnedSemaphorePermit),
    Flush(Sender<()>),
}

/// The way to the thread, which ends with it.
#[derive(Debug)]
pub(super) struct Writer {
    queue: Sender<Item>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    is_failing: AtomicBool,
    reopen: AtomicBool,
    /// Dropped records that the file does not tell of yet.
    dropped: AtomicU64,
}

impl Writer {
    pub(super) fn start(path: &Path, rotation: LogRotation) -> io::Result<Self> {
        LazyLock::force(&FAILING);
        let (queue, items) = flume::bounded(RECORDS_MAX);
        let shared = Arc::<Shared>::default();
        let output = Output {
            file: RotatingFile::open(path, rotation)?,
            shared: shared.clone(),
            rotates: true,
        };
        let thread = std::thread::Builder::new().name("audit-output".to_owned());
        thread.spawn(move || output.run(&items))?;
        Ok(Self { queue, shared })
    }

    pub(super) fn push(&self, line: String, room: OwnedSemaphorePermit) {
        let _has_room = self.queue.try_send(Item::Record(line, room));
    }

    pub(super) fn is_failing(&self) -> bool {
        self.shared.is_failing.load(Relaxed)
    }

    pub(super) fn note_dropped(&self) {
        self.shared.dropped.fetch_add(1, Relaxed);
    }

    pub(super) fn reopen(&self) {
        self.shared.reopen.store(true, Relaxed);
    }

    pub(super) fn flush(&self) {
        let (done, written) = flume::bounded(1);
        let _has_room = self.queue.try_send(Item::Flush(done));
        if written.recv_timeout(FLUSH_TIMEOUT).is_err() {
            error!("the last records of the audit log could not be written");
        }
    }
}

struct Output {
    file: RotatingFile,
    shared: Arc<Shared>,
    /// False once a rotation has failed, and that was told.
    rotates: bool,
}

impl Output {
    fn run(mut self, items: &Receiver<Item>) {
        while let Ok(first) = items.recv() {
            let batch: Vec<Item> = std::iter::once(first)
                .chain(items.try_iter())
                .take(BATCH_RECORDS)
                .collect();
            let mut text = String::new();
            for item in &batch {
                if let Item::Record(line, _room) = item {
                    text.push_str(line);
                }
            }
            if let dropped @ 1.. = self.shared.dropped.swap(0, Relaxed) {
                text.push_str(&record::gap(dropped));
            }
            self.insist(text.as_bytes());
            for item in batch {
                if let Item::Flush(done) = item {
                    let _may_have_left = done.try_send(());
                }
            }
        }
    }

    fn insist(&mut self, bytes: &[u8]) {
        while let Err(error) = self.write(bytes) {
            if !self.shared.is_failing.swap(true, Relaxed) {
                FAILING.set(1);
                error!(%error, "cannot write the audit log: free disk space for the --audit-log file");
            }
            std::thread::sleep(RETRY_INTERVAL);
            // The remedy may be another file under the name.
            self.shared.reopen.store(true, Relaxed);
        }
        if self.shared.is_failing.swap(false, Relaxed) {
            FAILING.set(0);
            info!("audit log writes have resumed");
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.shared.reopen.swap(false, Relaxed) {
            self.file.reopen()?;
        }
        let rotated = self.file.make_room(bytes.len());
        if let (true, Err(error)) = (self.rotates, &rotated) {
            warn!(%error, "cannot rotate the audit log; the current file keeps growing");
        }
        self.rotates = rotated.is_ok();
        self.file.append(bytes)
    }
}
