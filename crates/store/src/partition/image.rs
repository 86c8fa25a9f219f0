//! The pages of one generation, to copy a partition without reading its records.

use std::ops::Range;

use super::Handle;
use crate::block::PAGE_BYTES;
use crate::cache::{Access, Content, Wanted};
use crate::error::Result;
use crate::page::meta::{META_PAGES, Meta};
use crate::tree::Tree;

/// A device as one commit has left it. Written to another device, its pages are a partition with the same records.
///
/// It keeps its pages from being reused, as a [`Snapshot`](crate::Snapshot) does. Reading does not verify them: open
/// the copy and [`check`](Handle::check) it.
pub struct Image {
    handle: Handle,
    tree: Tree,
}

impl Handle {
    /// Commits, and returns the image of all that was written before the call. None if the partition has a log.
    pub async fn image(&self) -> Result<Option<Image>> {
        self.flush().await?;
        let (handle, tree) = (self.clone(), self.shared().layers().tree.clone());
        Ok((tree.meta.log_pages == 0).then_some(Image { handle, tree }))
    }
}

impl Image {
    /// Its size.
    pub fn pages(&self) -> u64 {
        self.tree.meta.pages
    }

    /// How many of its pages are not free.
    pub fn used_pages(&self) -> u64 {
        self.tree.lease.len()
    }

    /// The bytes of these pages, as far as it has them. Free pages are zeros.
    pub async fn read(&self, pages: Range<u64>) -> Result<Vec<u8>> {
        let (Tree { meta, lease }, shared) = (&self.tree, self.handle.shared());
        shared.ensure_open()?;
        let count = pages.end.min(meta.pages).saturating_sub(pages.start);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        if count == 0 {
            return Ok(Vec::new());
        }
        let extent = vec![Wanted {
            id: pages.start,
            content: Content::Extent { pages: count },
        }];
        let read = shared.cache.load_first(extent, Access::Sequential, lease);
        let mut bytes = read.await?.to_vec();
        for (id, page) in pages.zip(bytes.chunks_mut(PAGE_BYTES)) {
            if id < META_PAGES {
                // The device's metas are later ones by now. Both of the copy name this tree.
                let generation = meta.generation + u64::from(id != meta.slot());
                let meta = Meta {
                    generation,
                    ..*meta
                };
                page.copy_from_slice(&meta.encode());
            } else if !lease.contains(id) {
                page.fill(0);
            }
        }
        Ok(bytes)
    }
}
