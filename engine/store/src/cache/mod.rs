//! The page cache: read by every thread, and filled by the partition's wherever reads of the device are asynchronous.
//!
//! A page never changes while anything can reach it, so a cached page is an `Arc` of its frame and a pin is a clone.
//! There are no latches and no dirty pages. The frames come from a pool of fixed size. If all of them are pinned, a
//! page is read into memory that lasts only as long as its reader holds it: pins slow a partition, but never stop it.

mod buffered;
mod clock;
pub(crate) mod loader;
mod map;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::{RwLock, RwLockReadGuard};

use crate::block::{BlockDevice, Buffer, DeviceKind, FramePool};
use crate::error::Result;
use crate::freelist::Lease;
use crate::mailbox::Mailbox;
use crate::page::{PageId, PageRef};
use clock::Table;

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

pub(crate) struct Cache {
    table: RwLock<Table>,
    pool: FramePool,
    capacity_pages: usize,
    misses: Mailbox<loader::Miss>,
    /// The device, if it is read through the kernel's cache and still open.
    buffered: RwLock<Option<Arc<dyn BlockDevice>>>,
    pub reads: AtomicU64,
    pub pages_read: AtomicU64,
}

impl Cache {
    pub fn new(capacity_pages: usize, device: &Arc<dyn BlockDevice>) -> Self {
        Self {
            table: RwLock::default(),
            pool: FramePool::new(capacity_pages),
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

    /// For looking at pages without pinning them.
    pub fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read()
    }

    pub fn get(&self, wanted: Wanted, access: Access) -> Option<Frame> {
        self.table().get(wanted, access).cloned()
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

    pub fn vacate(&self) -> Vacant {
        let pooled = self.pool.take().or_else(|| self.table.write().evict());
        Vacant {
            is_pooled: pooled.is_some(),
            buffer: pooled.unwrap_or_else(|| Buffer::zeroed(1)),
        }
    }

    /// Replaces whatever was cached for the page.
    pub fn insert(&self, page: Wanted, filled: Vacant, access: Access) -> Frame {
        let frame = Arc::new(filled.buffer);
        if filled.is_pooled {
            self.table.write().insert(page, frame.clone(), access);
        } else {
            self.forget([page.id]);
        }
        frame
    }

    pub fn forget(&self, pages: impl IntoIterator<Item = PageId>) {
        for id in pages {
            self.table.write().remove(id);
        }
    }

    /// Makes a page that the running commit replaces the first to be evicted.
    pub fn doom(&self, id: PageId) {
        self.table.write().doomed.push(id);
    }

    /// Ends a commit. The frames of the pages that it replaced are used again before the pool grows.
    pub fn retire(&self, replaced: Vec<PageId>) {
        self.table.write().doomed.clear();
        self.forget(replaced);
    }

    /// Misses fail from now on.
    pub fn close(&self) {
        self.misses.close();
        self.buffered.write().take();
    }
}
