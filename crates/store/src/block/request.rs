//! An operation as a value, which owns the memory that it touches.

use super::{Buffer, GATHER_MAX, Io};
use std::io::{self, ErrorKind};
use std::sync::Arc;

pub(crate) enum Request {
    Read {
        page: u64,
        buffer: Buffer,
    },
    Write {
        page: u64,
        buffers: Vec<Arc<Buffer>>,
        durable: bool,
    },
    Flush,
}

impl Request {
    pub(super) fn write(page: u64, buffers: Vec<Arc<Buffer>>) -> Self {
        Self::Write {
            page,
            buffers,
            durable: false,
        }
    }

    pub(super) fn write_durable(page: u64, buffer: Arc<Buffer>) -> Self {
        Self::Write {
            page,
            buffers: vec![buffer],
            durable: true,
        }
    }

    /// How many pages it transfers.
    pub(super) fn pages(&self) -> usize {
        match self {
            Self::Read { buffer, .. } => buffer.pages(),
            Self::Write { buffers, .. } => buffers.iter().map(|buffer| buffer.pages()).sum(),
            Self::Flush => 0,
        }
    }

    /// Refuses what no device of that size takes.
    pub(super) fn check(&self, device_pages: u64) -> io::Result<()> {
        match self {
            Self::Write { buffers, .. } if buffers.len() > GATHER_MAX => {
                let text = format!(
                    "a write of {} buffers: at most {GATHER_MAX} are gathered",
                    buffers.len()
                );
                Err(io::Error::new(ErrorKind::InvalidInput, text))
            }
            Self::Read { page, .. } | Self::Write { page, .. } => {
                check_range(*page, self.pages(), device_pages)
            }
            Self::Flush => Ok(()),
        }
    }
}

pub(super) fn check_range(page: u64, pages: usize, device_pages: u64) -> io::Result<()> {
    if page
        .checked_add(pages as u64)
        .is_some_and(|end| end <= device_pages)
    {
        return Ok(());
    }
    let text = format!("{pages} pages from page {page} on: the device has only {device_pages}");
    Err(io::Error::new(ErrorKind::UnexpectedEof, text))
}

/// The buffers as one, for interfaces that do not gather.
pub(super) fn joined(buffers: &[Arc<Buffer>]) -> Arc<Buffer> {
    if let [only] = buffers {
        return only.clone();
    }
    let mut whole = Buffer::zeroed(buffers.iter().map(|buffer| buffer.pages()).sum());
    let mut at = 0;
    for buffer in buffers {
        whole[at..][..buffer.len()].copy_from_slice(buffer);
        at += buffer.len();
    }
    Arc::new(whole)
}

/// The buffer of a read, once it has completed.
pub(super) fn filled(started: Io<Request>) -> Io<Buffer> {
    Box::pin(async {
        match started.await? {
            Request::Read { buffer, .. } => Ok(buffer),
            _ => Err(io::Error::other("a read completed as another operation")),
        }
    })
}

/// The outcome alone.
pub(super) fn done(started: Io<Request>) -> Io<()> {
    Box::pin(async { started.await.map(drop) })
}

/// The transfers of [`BlockDevice`](super::BlockDevice), for a device with `fn start(&self, Request) -> Io<Request>`.
macro_rules! transfers_by_start {
    () => {
        fn read(&self, page: u64, buffer: Buffer) -> Io<Buffer> {
            request::filled(self.start(Request::Read { page, buffer }))
        }
        fn write(&self, page: u64, buffers: Vec<Arc<Buffer>>) -> Io<()> {
            request::done(self.start(Request::write(page, buffers)))
        }
        fn write_durable(&self, page: u64, buffer: Arc<Buffer>) -> Io<()> {
            request::done(self.start(Request::write_durable(page, buffer)))
        }
        fn flush(&self) -> Io<()> {
            request::done(self.start(Request::Flush))
        }
    };
}
pub(super) use transfers_by_start;
