//! Plain system calls, and a thread for those that wait for the disk.

use super::offset;
use crate::block::{Io, Request, request};
use futures_channel::oneshot;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::mpsc;

/// Beyond so many waiting jobs, whoever adds one waits.
const JOBS_MAX: usize = 64;

/// Does all of `request`, in as many calls as it takes.
pub(super) fn perform(file: &File, request: &mut Request) -> io::Result<()> {
    match request {
        Request::Read { page, buffer } => file.read_exact_at(buffer, offset(*page)),
        Request::Write {
            page,
            buffers,
            durable,
        } => {
            file.write_all_at(&request::joined(buffers), offset(*page))?;
            if *durable { sync(file) } else { Ok(()) }
        }
        Request::Flush => sync(file),
    }
}

fn sync(file: &File) -> io::Result<()> {
    let outcome = file.sync_data();
    // Linux marks the pages that it could not write as clean. Whoever opens the file next must not take them for
    // what the disk holds.
    #[cfg(target_os = "linux")]
    if outcome.is_err() {
        _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    }
    outcome
}

/// Reserves the blocks where the file system can, so that a full disk shows here and not in the middle of a commit.
pub(super) fn resize(file: &File, pages: u64) -> io::Result<()> {
    let bytes = offset(pages);
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{FallocateFlags, fallocate};
        use rustix::io::{Errno, retry_on_intr};
        let old = file.metadata()?.len();
        if bytes > old {
            match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), old, bytes - old)) {
                Ok(()) => return Ok(()),
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => {}
                // Give back the part that it got.
                Err(error) => return file.set_len(old).and(Err(error.into())),
            }
        }
    }
    file.set_len(bytes)
}

/// Runs jobs in order, and ends after the last once it is dropped.
pub(super) struct SyncThread(mpsc::SyncSender<Box<dyn FnOnce() + Send>>);

impl SyncThread {
    pub(super) fn start() -> io::Result<Self> {
        let (sender, jobs) = mpsc::sync_channel::<Box<dyn FnOnce() + Send>>(JOBS_MAX);
        std::thread::Builder::new()
            .name("store-sync".into())
            .spawn(move || jobs.iter().for_each(|job| job()))?;
        Ok(Self(sender))
    }

    pub(super) fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Io<T> {
        let (reply, outcome) = oneshot::channel();
        // A job that is refused drops `reply`, which is reported below.
        drop(self.0.send(Box::new(move || drop(reply.send(job())))));
        Box::pin(async move {
            outcome
                .await
                .map_err(|_| io::Error::other("the sync thread has stopped"))?
        })
    }
}
