//! The partition's file, read by one member and verified by another.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use store::block::PAGE_BYTES;

use super::{FILE, Store, error, wait};
use crate::engine::{Engine, EngineError, EngineOptions, FileImage};

/// The engine directory's format and the partition's. Members exchange files only if theirs are equal.
pub const FILE_FORMAT: &str = "store 3.1";

/// A smaller partition is as quickly sent as records, which also packs it.
const PAGES_MIN: u64 = (8 << 20) / PAGE_BYTES as u64;

struct Pages {
    image: store::Image,
    dir: PathBuf,
}

impl FileImage for Pages {
    fn format(&self) -> &'static str {
        FILE_FORMAT
    }

    fn bytes(&self) -> u64 {
        self.image.pages() * PAGE_BYTES as u64
    }

    fn read(&self, offset: u64, bytes_max: usize) -> Result<Bytes, EngineError> {
        let first = offset / PAGE_BYTES as u64;
        let pages = first..first + bytes_max.div_ceil(PAGE_BYTES) as u64;
        let read = wait(self.image.read(pages)).map(Bytes::from);
        read.map_err(|failed| error(&self.dir, "read", failed))
    }
}

impl Store {
    /// None if the partition is small, or more than a quarter of it is free.
    pub(super) fn image(&self) -> Result<Option<Box<dyn FileImage>>, EngineError> {
        if self.partition.stats().device_pages < PAGES_MIN {
            return Ok(None);
        }
        let image = self.run("persist", self.partition.image())?;
        let image = image.filter(|it| it.used_pages() >= PAGES_MIN.max(it.pages() / 4 * 3));
        let dir = self.dir.clone();
        Ok(image.map(|image| Box::new(Pages { image, dir }) as _))
    }

    /// Where the image goes in the directory of an engine.
    pub fn file(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// Verifies every page of the file in `dir`, the order of its keys, and its free list.
    pub fn check_file(dir: &Path, options: &EngineOptions) -> Result<(), EngineError> {
        let engine = Self::open(dir, options, true)?;
        let checked = engine.run("verify", engine.partition.check());
        let closed = engine.close();
        checked.and(closed)
    }
}
