//! The partition's file as a device whose writes stay in memory.

use std::io;
use std::sync::Arc;

use store::block::{BlockDevice, Buffer, DeviceKind, Io, PAGE_BYTES};

use crate::engine::overlay::Overlay;

fn offset(page: u64) -> u64 {
    page.saturating_mul(PAGE_BYTES as u64)
}

fn done<T: 'static>(result: io::Result<T>) -> Io<T> {
    Box::pin(std::future::ready(result))
}

impl BlockDevice for Overlay {
    fn kind(&self) -> DeviceKind {
        DeviceKind::Buffered
    }

    fn pages(&self) -> u64 {
        self.bytes() / PAGE_BYTES as u64
    }

    fn read(&self, page: u64, mut buffer: Buffer) -> Io<Buffer> {
        done(self.read_blocking(page, &mut buffer).map(|()| buffer))
    }

    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        self.read_at(offset(page), buffer)
    }

    fn write(&self, mut page: u64, buffers: Vec<Arc<Buffer>>) -> Io<()> {
        done(buffers.iter().try_for_each(|buffer| {
            let first = page;
            page += buffer.pages() as u64;
            self.write_at(offset(first), buffer)
        }))
    }

    fn write_durable(&self, page: u64, buffer: Arc<Buffer>) -> Io<()> {
        self.write(page, vec![buffer])
    }

    fn flush(&self) -> Io<()> {
        done(Ok(()))
    }

    fn resize(&self, pages: u64) -> Io<()> {
        Overlay::resize(self, offset(pages));
        done(Ok(()))
    }
}
