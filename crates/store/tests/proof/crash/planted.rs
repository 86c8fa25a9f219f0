//! Engines that are known to be bad. They are the good one behind a device that changes its calls, so the product has
//! no switch that makes it lose data.

use std::io;
use std::sync::Arc;
use store::block::simulated::SimulatedBlockDevice;
use store::block::{BlockDevice, Buffer, DeviceKind, Io};

const META_PAGES: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bug {
    /// The pages of a commit are never flushed.
    SkipFlush,
    /// They are flushed after the meta that names them.
    MetaFirst,
    /// The pages of a generation are reused when its successor's meta is written, but not yet durable.
    ReuseEarly,
    /// The log acknowledges what is written, but not yet durable.
    UnsyncedLog,
}

pub struct Planted {
    pub device: SimulatedBlockDevice,
    pub bug: Option<Bug>,
}

impl BlockDevice for Planted {
    fn flush(&self) -> Io<()> {
        match self.bug {
            Some(Bug::SkipFlush | Bug::MetaFirst) => Box::pin(async { Ok(()) }),
            _ => self.device.flush(),
        }
    }

    fn write_durable(&self, page: u64, buffer: Arc<Buffer>) -> Io<()> {
        let device = self.device.clone();
        match (self.bug, page < META_PAGES) {
            (Some(Bug::MetaFirst), true) => Box::pin(async move {
                device.write_durable(page, buffer).await?;
                device.flush().await
            }),
            (Some(Bug::ReuseEarly), true) | (Some(Bug::UnsyncedLog), false) => {
                device.write(page, vec![buffer])
            }
            _ => device.write_durable(page, buffer),
        }
    }

    fn kind(&self) -> DeviceKind {
        self.device.kind()
    }
    fn pages(&self) -> u64 {
        self.device.pages()
    }
    fn read(&self, page: u64, buffer: Buffer) -> Io<Buffer> {
        self.device.read(page, buffer)
    }
    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        self.device.read_blocking(page, buffer)
    }
    fn write(&self, page: u64, buffers: Vec<Arc<Buffer>>) -> Io<()> {
        self.device.write(page, buffers)
    }
    fn resize(&self, pages: u64) -> Io<()> {
        self.device.resize(pages)
    }
}
