//! The thread that compresses a page of a checkpoint while the engine writer writes batches.
#![allow(clippy::disallowed_methods)]

use rusd_storage::engine::{PartFrame, PartPage};
use std::io;
use std::time::{Duration, Instant};

/// It holds one page at a time. The thread touches no file, and exits after this is dropped.
pub(super) struct Compressor {
    pages: flume::Sender<PartPage>,
    frames: flume::Receiver<(PartFrame, Duration)>,
}

impl Compressor {
    pub(super) fn spawn() -> io::Result<Self> {
        let (pages, queue) = flume::bounded::<PartPage>(1);
        let (done, frames) = flume::bounded(1);
        // It keeps the normal priority, because the engine writer may wait for it.
        let thread = std::thread::Builder::new().name("checkpoint-zstd".to_owned());
        thread.spawn(move || {
            for page in queue {
                let began = Instant::now();
                let _abandoned = done.send((page.compress(), began.elapsed()));
            }
        })?;
        Ok(Self { pages, frames })
    }

    /// The page before must be [finished](Self::finish).
    pub(super) fn start(&self, page: PartPage) {
        let _reported_by_finish = self.pages.send(page);
    }

    /// Waits for the page that was started, and returns how long it took. None if the thread has failed.
    pub(super) fn finish(&self) -> Option<(PartFrame, Duration)> {
        self.frames.recv().ok()
    }
}
