//! What the archive needs of an object store. Tests implement it in memory.

use crate::{ArchiveError, Kind, Result};
use bytes::Bytes;
use std::io::Write;
use std::ops::Range;

/// No listing keeps more objects in memory.
pub(crate) const OBJECTS_MAX: usize = 2_000_000;

pub(crate) fn too_many() -> ArchiveError {
    ArchiveError::settings(format!(
        "the archive has more than {OBJECTS_MAX} objects: give it a prefix of its own"
    ))
}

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

/// The response to one request for a listing.
#[derive(Clone, Debug)]
pub struct Page {
    /// In the order of their names.
    pub(crate) objects: Vec<Listed>,
    pub(crate) next: Option<String>,
}

impl Page {
    /// `next` is the token for the next page, unless this is the last. Any page may be empty.
    pub fn new(mut objects: Vec<Listed>, next: Option<String>) -> Self {
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Self { objects, next }
    }

    /// A whole range as one page.
    pub(crate) fn whole(
        store: &(impl Objects + ?Sized),
        prefix: &str,
        after: &str,
    ) -> Result<Self> {
        let mut objects = store.list(Some(after))?;
        objects.retain(|it| it.name.starts_with(prefix) && it.name.as_str() > after);
        Ok(Self::new(objects, None))
    }
}

/// Writes the contents of an object.
pub type Fill<'a> = &'a mut dyn FnMut(&mut dyn Write) -> Result<()>;

/// An object store. An object appears whole or not at all. A write that fails may still take effect, also later.
pub trait Objects {
    /// All objects, or those whose names sort after `after`, in any order.
    fn list(&self, after: Option<&str>) -> Result<Vec<Listed>>;

    /// The first objects whose names start with `prefix` and sort after `after`. With a page's token, the next ones.
    fn list_page(&self, prefix: &str, after: &str, _token: Option<&str>) -> Result<Page> {
        Page::whole(self, prefix, after)
    }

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
