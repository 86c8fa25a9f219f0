//! The page cache: read by every thread, and filled by the partition's wherever reads of the device are asynchronous.
//!
//! A page never changes while anything can reach it, so a cached page is an `Arc` of its frame and a pin is a clone.
//! There are no latches and no dirty pages. The frames come from a pool of fixed size. If all of them are pinned, a
//! page is read into memory that lasts only as long as its reader holds it: pins slow a partition, but never stop it.
//!
//! The lowest bits of a page's number select its shard. Each shard has its own table, clocks and frames, so a miss
//! locks only that shard.

mod buffered;
mod clock;
pub(crate) mod loader;
mod map;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::RwLock;

use crate::block::{BlockDevice, Buffer, DeviceKind, FramePool};
use crate::error::Result;
use crate::freelist::Lease;
use crate::mailbox::Mailbox;
use crate::page::{PageId, PageRef};
use clock::Table;

/// A smaller shard would evict pages that the whole cache has room for.
const SHARD_PAGES_MIN: usize = 256;
const SHARDS_MAX: usize = 64;

/// A pinned page.
pub(crate) type Frame = Arc<Buffer>;

/// Whether a page is likely to be needed again.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Access {
    Point,
    #[default]
    Sequential,
}

/// A page, and what is expected of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wanted {
    pub id: PageId,
    pub content: Content,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Content {
    /// Verified as it enters the cache.
    Node { crc: u32, level: u8 },
    /// Parts of overflow values, which their readers verify.
    Values,
    /// The pages of one large value, in one buffer that is not cached.
    Extent { pages: u32 },
}

impl Wanted {
    pub fn node(PageRef { id, crc }: PageRef, level: u8) -> Self {
        Self {
            id,
            content: Content::Node { crc, level },
        }
    }

    pub fn values(id: PageId) -> Self {
        Self {
            id,
            content: Content::Values,
        }
    }
}

/// Memory for a page that is about to be read or made.
pub(crate) struct Vacant {
    pub buffer: Buffer,
    is_pooled: bool,
}

/// Aligned, so that the locks of two tables share no cache line.
#[repr(align(128))]
struct Shard {
    table: RwLock<Table>,
    pool: FramePool,
}

pub(crate) struct Cache {
    /// Their number is a power of two.
    shards: Box<[Shard]>,
    capacity_pages: usize,
    misses: Mailbox<loader::Miss>,
    /// The device, if it is read through the kernel's cache and still open.
    buffered: RwLock<Option<Arc<dyn BlockDevice>>>,
    pub reads: AtomicU64,
    pub pages_read: AtomicU64,
}

impl Cache {
    pub fn new(capacity_pages: usize, device: &Arc<dyn BlockDevice>) -> Self {
        let bits = (capacity_pages / SHARD_PAGES_MIN)
            .clamp(1, SHARDS_MAX)
            .ilog2();
        let pool = FramePool::new(capacity_pages);
        let shard = |number: usize| Shard {
            table: RwLock::new(Table::new(bits)),
            // The shares add up to the capacity.
            pool: pool.sub_pool(capacity_pages.saturating_add(number) >> bits),
        };
        Self {
            shards: (0..1 << bits).map(shard).collect(),
            capacity_pages,
            misses: Mailbox::new(),
            buffered: RwLock::new((device.kind() == DeviceKind::Buffered).then(|| device.clone())),
            reads: AtomicU64::new(0),
            pages_read: AtomicU64::new(0),
        }
    }

    /// How many pages to read ahead or write behind: so few that they are not evicted before they are used.
    pub fn window_pages(&self) -> usize {
        (self.capacity_pages / 16).clamp(1, 256)
    }

    #[inline]
    fn shard(&self, id: PageId) -> &Shard {
        &self.shards[id as usize & (self.shards.len() - 1)]
    }

    /// Reads a cached page without pinning it.
    #[inline]
    pub fn peek<T>(
        &self,
        wanted: Wanted,
        access: Access,
        read: impl FnOnce(&Frame) -> T,
    ) -> Option<T> {
        let table = self.shard(wanted.id).table.read();
        table.get(wanted, access).map(read)
    }

    pub fn cached_pages(&self) -> usize {
        self.shards.iter().map(|it| it.table.read().len()).sum()
    }

    pub fn get(&self, wanted: Wanted, access: Access) -> Option<Frame> {
        self.peek(wanted, access, Frame::clone)
    }

    /// As [`get`](Self::get), but also takes a page from the kernel's cache. None if it needs the disk.
    pub fn get_at_once(&self, wanted: Wanted, access: Access) -> Result<Option<Frame>> {
        match self.get(wanted, access) {
            None if self.buffered.read().is_some() => buffered::read(self, wanted, access, false),
            cached => Ok(cached),
        }
    }

    /// Has `pages` read, and returns the first `needed`. The others are read ahead.
    pub async fn load(
        &self,
        pages: Vec<Wanted>,
        needed: usize,
        access: Access,
        lease: &Lease,
    ) -> Result<Vec<Frame>> {
        if self.buffered.read().is_some() {
            return buffered::load(self, &pages, needed, access).await;
        }
        let lease = lease.clone();
        // Boxed, so that the future of a read that hits is small.
        Box::pin(self.misses.ask(|reply| loader::Miss {
            pages,
            needed,
            access,
            lease,
            reply,
        }))
        .await
    }

    /// As [`load`](Self::load), if only the first page is needed.
    pub async fn load_first(
        &self,
        pages: Vec<Wanted>,
        access: Access,
        lease: &Lease,
    ) -> Result<Frame> {
        Ok(self.load(pages, 1, access, lease).await?.swap_remove(0))
    }

    /// Memory for the page `id`.
    pub fn vacate(&self, id: PageId) -> Vacant {
        let Shard { table, pool } = self.shard(id);
        let pooled = pool.take().or_else(|| table.write().evict());
        Vacant {
            is_pooled: pooled.is_some(),
            buffer: pooled.unwrap_or_else(|| Buffer::zeroed(1)),
        }
    }

    /// Replaces whatever was cached for the page.
    pub fn insert(&self, page: Wanted, filled: Vacant, access: Access) -> Frame {
        let frame = Arc::new(filled.buffer);
        if filled.is_pooled {
            let mut table = self.shard(page.id).table.write();
            table.insert(page, frame.clone(), access);
        } else {
            self.forget([page.id]);
        }
        frame
    }

    pub fn forget(&self, pages: impl IntoIterator<Item = PageId>) {
        for id in pages {
            self.shard(id).table.write().remove(id);
        }
    }

    /// Makes a page that the running commit replaces the first to be evicted.
    pub fn doom(&self, id: PageId) {
        self.shard(id).table.write().doomed.push(id);
    }

    /// Ends a commit. The frames of the pages that it replaced are used again before the pool grows.
    pub fn retire(&self, replaced: Vec<PageId>) {
        for shard in &self.shards {
            shard.table.write().doomed.clear();
        }
        self.forget(replaced);
    }

    /// Misses fail from now on.
    pub fn close(&self) {
        self.misses.close();
        self.buffered.write().take();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::block::file::FileBlockDevice;

    #[test]
    fn misses_fill_the_capacity_and_lock_no_other_shard() {
        let dir = tempfile::tempdir().unwrap();
        let pages: Vec<_> = (0..3000_u32)
            .map(|id| id.to_le_bytes().repeat(1024))
            .collect();
        std::fs::write(dir.path().join("db"), pages.concat()).unwrap();
        let device = FileBlockDevice::open_at_most(dir.path().join("db"), 0, DeviceKind::Buffered);
        let cache = Cache::new(1027, &(Arc::new(device.unwrap()) as _));
        let miss = |id: PageId| {
            assert!(cache.get(Wanted::values(id), Access::Point).is_none());
            buffered::read(&cache, Wanted::values(id), Access::Point, true).unwrap();
            let cached = cache.get(Wanted::values(id), Access::Sequential).unwrap();
            assert!(cached[..] == pages[id as usize]);
        };
        (0..2000).for_each(miss);
        assert_eq!((cache.shards.len(), cache.cached_pages()), (4, 1027));
        let _locked = [0, 2, 3].map(|id| cache.shard(id).table.write());
        (2001..3000).step_by(4).for_each(miss);
    }
}
