//! A whole NVMe namespace, by commands that pass the file system and the block layer (Linux 6.1).
//!
//! **Whatever the namespace holds is overwritten.** The commands are tested against a model of a controller; the
//! calls that hand them to the kernel have not run on hardware.

mod command;
mod kernel;

pub use command::Command;

use super::request::{self, check_range};
use super::{BlockDevice, Buffer, DeviceKind, Io, PAGE_BYTES, Request, file, ready};
use command::Geometry;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// What executes commands. Each answers with the status field of its completion, which is zero for success.
pub trait Controller: Send + Sync + 'static {
    /// Executes an admin command.
    fn admin(&self, command: Command, data: &mut Buffer) -> io::Result<u32>;
    /// Executes an I/O command on this thread.
    fn execute(&self, command: Command, data: &mut Buffer) -> io::Result<u32>;
    /// Starts an I/O command.
    fn submit(&self, command: Command, data: Buffer) -> Io<(u32, Buffer)>;
}

/// A namespace. It opens at its full capacity, below which [`resize`](BlockDevice::resize) only moves a bound.
pub struct NvmeBlockDevice {
    controller: Box<dyn Controller>,
    geometry: Geometry,
    pages: AtomicU64,
}

pub(super) fn is_character_device(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|found| found.file_type().is_char_device())
}

impl NvmeBlockDevice {
    /// Opens and locks a namespace's character device, such as `/dev/ng0n1`.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        kernel::open(path.as_ref())
            .and_then(|(controller, namespace)| Self::attach(controller, namespace))
            .map_err(|error| file::naming(path.as_ref(), &error))
    }

    /// Asks `controller` for its limits and for the format of `namespace`.
    pub fn attach(controller: impl Controller, namespace: u32) -> io::Result<Self> {
        let geometry = Geometry::identify(namespace, |command| {
            let mut data = Buffer::zeroed(1);
            command
                .check(controller.admin(command, &mut data)?)
                .map(|()| data)
        })?;
        Ok(Self {
            controller: Box::new(controller),
            pages: AtomicU64::new(geometry.capacity_pages),
            geometry,
        })
    }

    fn submit(&self, command: Command, data: Buffer) -> Io<Buffer> {
        let submitted = self.controller.submit(command, data);
        Box::pin(async move {
            let (status, data) = submitted.await?;
            command.check(status).map(|()| data)
        })
    }

    /// Nothing below splits a transfer that is too large for the controller, so this does.
    fn start(&self, mut request: Request) -> Io<Request> {
        if let Err(error) = request.check(self.pages()) {
            return ready(Err(error));
        }
        let (geometry, step) = (self.geometry, self.geometry.transfer_pages_max);
        let parts: Vec<Io<Buffer>> = match request {
            Request::Read { page, buffer } if (1..=step).contains(&buffer.pages()) => {
                let read = self.submit(geometry.read(page, buffer.len()), buffer);
                return Box::pin(async move {
                    Ok(Request::Read {
                        page,
                        buffer: read.await?,
                    })
                });
            }
            Request::Read { page, ref buffer } => (page..)
                .step_by(step)
                .zip(buffer.chunks(step * PAGE_BYTES))
                .map(|(page, part)| {
                    self.submit(
                        geometry.read(page, part.len()),
                        Buffer::zeroed(part.len() / PAGE_BYTES),
                    )
                })
                .collect(),
            Request::Write {
                page,
                ref buffers,
                durable,
            } => (page..)
                .step_by(step)
                .zip(request::joined(buffers).chunks(step * PAGE_BYTES))
                .map(|(page, part)| {
                    self.submit(
                        geometry.write(page, part.len(), durable),
                        Buffer::padded(part),
                    )
                })
                .collect(),
            Request::Flush => vec![self.submit(geometry.flush(), Buffer::zeroed(0))],
        };
        Box::pin(async move {
            // A failure is told only when no part is in flight any more.
            let mut outcome = Ok(());
            for (at, part) in (0..).step_by(step * PAGE_BYTES).zip(parts) {
                match (part.await, &mut request) {
                    (Ok(part), Request::Read { buffer, .. }) => {
                        buffer[at..][..part.len()].copy_from_slice(&part)
                    }
                    (part, _) => outcome = outcome.and(part.map(drop)),
                }
            }
            outcome.map(|()| request)
        })
    }
}

impl BlockDevice for NvmeBlockDevice {
    request::transfers_by_start!();

    fn kind(&self) -> DeviceKind {
        DeviceKind::Nvme
    }

    fn pages(&self) -> u64 {
        self.pages.load(Ordering::Acquire)
    }

    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        check_range(page, buffer.pages(), self.pages())?;
        let step = self.geometry.transfer_pages_max;
        for (page, part) in (page..)
            .step_by(step)
            .zip(buffer.chunks_mut(step * PAGE_BYTES))
        {
            let (command, mut data) = (
                self.geometry.read(page, part.len()),
                Buffer::zeroed(part.len() / PAGE_BYTES),
            );
            command.check(self.controller.execute(command, &mut data)?)?;
            part.copy_from_slice(&data);
        }
        Ok(())
    }

    fn resize(&self, pages: u64) -> Io<()> {
        let capacity = self.geometry.capacity_pages;
        if pages > capacity {
            let text = format!("{pages} pages are needed, and the namespace has {capacity}");
            return ready(Err(io::Error::new(io::ErrorKind::StorageFull, text)));
        }
        self.pages.store(pages, Ordering::Release);
        ready(Ok(()))
    }
}
