//! The state as the file of its engine. Neither member decodes or rebuilds a record to transfer it.
//!
//! The receiver reads all records once, as a start without a key index does. They have to add up to the sender's tally.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rusd_storage::engine::{Engine, FileImage, Tally};
use rusd_storage::mvcc::IndexRoom;
use rusd_storage::{MvccOptions, MvccStore, StorageResult};

use super::{Pin, StagingError, install, sums};
use crate::StateMachine;

/// The name of the sum over all of the engine's entries.
const TALLY: &str = "tally";

/// A part of the file. Its tags do not conflict with those of a [`Page`](super::Page).
#[derive(Clone, PartialEq, prost::Message)]
pub struct FilePage {
    /// The last entry of the log that is part of the state.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The size of the file.
    #[prost(uint64, tag = "2")]
    pub total_bytes: u64,
    /// On the last page: what each part of the state comes to, by its name.
    #[prost(btree_map = "string, string", tag = "6")]
    pub sums: BTreeMap<String, String>,
    /// Where `data` is in the file.
    #[prost(uint64, tag = "7")]
    pub offset: u64,
    /// Never empty.
    #[prost(bytes = "bytes", tag = "8")]
    pub data: Bytes,
}

impl FilePage {
    /// The offset of the next page; None if this is the last.
    pub fn next(&self) -> Option<u64> {
        let end = self.offset.saturating_add(self.data.len() as u64);
        (end < self.total_bytes).then_some(end)
    }
}

pub(super) struct PinnedFile {
    image: Box<dyn FileImage>,
    tally: Tally,
}

impl Pin {
    /// Also pins the engine's file, if it offers one. Nothing may have been written since the pin was completed.
    pub fn with_file(mut self, engine: &dyn Engine) -> StorageResult<Self> {
        let pinned = engine.file_image()?.zip(engine.tally());
        self.file = pinned.map(|(image, tally)| PinnedFile { image, tally });
        Ok(self)
    }

    /// About `bytes_max` of the file from an offset on. None if it has no file of this format, or not that offset.
    pub fn file_page(
        &self,
        format: &str,
        offset: u64,
        bytes_max: usize,
    ) -> StorageResult<Option<FilePage>> {
        let fits =
            |file: &&PinnedFile| file.image.format() == format && offset < file.image.bytes();
        let Some(PinnedFile { image, tally }) = self.file.as_ref().filter(fits) else {
            return Ok(None);
        };
        let mut page = FilePage {
            index: self.index().0,
            total_bytes: image.bytes(),
            sums: BTreeMap::new(),
            offset,
            data: image.read(offset, bytes_max)?,
        };
        if page.next().is_none() {
            let keys = self.snapshot.sizes().keys;
            page.sums = sums((TALLY, tally.sum.to_string()), keys, &self.digest);
        }
        Ok(Some(page))
    }
}

/// Opens and verifies the state in an engine that was made of such pages, marks it as installed, and makes it durable.
/// `has_room` is that of [`MvccStore::open_indexed_within`].
pub fn open_imported(
    engine: Arc<dyn Engine>,
    last: &FilePage,
    options: MvccOptions,
    has_room: IndexRoom<'_>,
) -> Result<StateMachine, StagingError> {
    let sum = engine.tally().unwrap_or_default().sum;
    // The file comes without an index, so this reads all records, compares them with the tally, and stores an index.
    let store = MvccStore::open_indexed_within(engine, options, has_room)?;
    install(store, Some(last.index), &last.sums, TALLY, |_, _| {
        Ok(sum.to_string())
    })
}
