//! A device in memory, on which nothing fails and nothing waits.

use super::request::{self, check_range};
use super::{BlockDevice, Buffer, DeviceKind, Io, PAGE_BYTES, Request, ready};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// The contents of a device. Pages never written take no memory, and clones share those that neither has changed.
#[derive(Clone, Default)]
pub struct Image {
    written: BTreeMap<u64, Arc<[u8; PAGE_BYTES]>>,
    pages: u64,
}

impl Image {
    /// `pages` pages of zeros.
    pub fn new(pages: u64) -> Self {
        Self {
            written: BTreeMap::new(),
            pages,
        }
    }

    /// The size.
    pub fn pages(&self) -> u64 {
        self.pages
    }

    /// One page.
    pub fn page(&self, page: u64) -> &[u8; PAGE_BYTES] {
        self.written.get(&page).map_or(&ZEROS, |bytes| bytes)
    }

    /// One page, to be changed.
    pub fn page_mut(&mut self, page: u64) -> &mut [u8; PAGE_BYTES] {
        Arc::make_mut(self.written.entry(page).or_insert_with(|| Arc::new(ZEROS)))
    }

    /// The pages that were ever written, ascending.
    pub fn written(&self) -> impl Iterator<Item = u64> {
        self.written.range(..self.pages).map(|(page, _)| *page)
    }

    /// Grows by zeros, or truncates.
    pub fn resize(&mut self, pages: u64) {
        self.written.split_off(&pages.min(self.pages));
        self.pages = pages;
    }

    pub(super) fn write(&mut self, first: u64, bytes: &[u8]) {
        for (page, bytes) in (first..self.pages).zip(bytes.as_chunks::<PAGE_BYTES>().0) {
            self.page_mut(page).copy_from_slice(bytes);
        }
    }

    pub(super) fn read(&self, first: u64, buffer: &mut Buffer) -> io::Result<()> {
        check_range(first, buffer.pages(), self.pages)?;
        for (page, bytes) in (first..).zip(buffer.as_chunks_mut::<PAGE_BYTES>().0) {
            bytes.copy_from_slice(self.page(page));
        }
        Ok(())
    }
}

/// Pages in memory. Clones are the same device, so one can be kept to open it again.
#[derive(Clone)]
pub struct MemoryBlockDevice(Arc<RwLock<Image>>);

impl MemoryBlockDevice {
    /// A device of `pages` pages of zeros.
    pub fn new(pages: u64) -> Self {
        Image::new(pages).into()
    }

    /// What it holds now.
    pub fn image(&self) -> Image {
        self.0.read().clone()
    }

    fn start(&self, mut request: Request) -> Io<Request> {
        ready(self.perform(&mut request).map(|()| request))
    }

    fn perform(&self, request: &mut Request) -> io::Result<()> {
        request.check(self.pages())?;
        match request {
            Request::Read { page, buffer } => self.read_blocking(*page, buffer)?,
            Request::Write { page, buffers, .. } => {
                let (mut image, mut page) = (self.0.write(), *page);
                for buffer in buffers {
                    image.write(page, buffer);
                    page += buffer.pages() as u64;
                }
            }
            Request::Flush => {}
        }
        Ok(())
    }
}

impl From<Image> for MemoryBlockDevice {
    fn from(image: Image) -> Self {
        Self(Arc::new(RwLock::new(image)))
    }
}

impl BlockDevice for MemoryBlockDevice {
    request::transfers_by_start!();

    fn kind(&self) -> DeviceKind {
        DeviceKind::Memory
    }

    fn pages(&self) -> u64 {
        self.0.read().pages
    }

    fn read_blocking(&self, page: u64, buffer: &mut Buffer) -> io::Result<()> {
        self.0.read().read(page, buffer)
    }

    fn resize(&self, pages: u64) -> Io<()> {
        self.0.write().resize(pages);
        ready(Ok(()))
    }
}
