//! What the archive needs of an object store. Tests implement it in memory.

use crate::{ArchiveError, Kind, Result};
use bytes::Bytes;
use std::io::Write;
use std::ops::Range;

/// A line of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The name, relative to the archive.
    pub name: String,
    /// The size.
    pub bytes: u64,
    /// When it was written, by the store's clock.
    pub stored_ms: u64,
}

/// Writes the contents of an object.
pub type Fill<'a> = &'a mut dyn FnMut(&mut dyn Write) -> Result<()>;

/// An object store. An object appears whole or not at all. A write that fails may still take effect, also later.
pub trait Objects {
    /// All objects, or those whose names sort after `after`, in any order.
    fn list(&self, after: Option<&str>) -> Result<Vec<Listed>>;

    /// An object, or a range of it.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes>;

    /// Writes an object. Fails with [`Kind::Exists`] if the name is taken.
    fn create(&self, name: &str, bytes: Bytes) -> Result<()>;

    /// Writes an object of any size in bounded memory.
    fn stream(&self, name: &str, fill: Fill<'_>) -> Result<()>;

    /// Deletes objects. Those that do not exist are ignored.
    fn delete(&self, names: &[String]) -> Result<()>;

    /// The present time by the store's clock, within about a second. Call it directly after a request.
    fn clock(&self) -> Option<u64> {
        None
    }

    /// Whether it is a directory, which a mount can replace at any time.
    fn is_directory(&self) -> bool {
        false
    }

    /// As [`create`](Self::create), but succeeds if an earlier attempt has written the same bytes.
    fn create_once(&self, name: &str, bytes: Bytes) -> Result<()> {
        match self.create(name, bytes.clone()) {
            Err(ArchiveError {
                kind: Kind::Exists, ..
            }) if self.read(name, None)? == bytes => Ok(()),
            created => created,
        }
    }
}
