//! Which pages a commit may write.
//!
//! Each generation has the set of the pages that it uses, and a [`Lease`] on that set is held by the partition until
//! the next generation is durable, and by every reader. **A commit writes only pages that are in no leased set.** That
//! one rule keeps the old root valid through a crash and snapshots valid through commits. And however old a snapshot
//! gets, it holds back its own pages and no others.
//!
//! What is stored is a count of references for each page, as overflow values share pages. Snapshots end with their
//! process, so nothing about them is.

mod set;
mod stored;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::error::{Result, intact};
use crate::page::{BODY_BYTES, PageId, PageRef};
pub(crate) use set::PageSet;

/// Keeps the pages of one generation from being reused.
pub(crate) type Lease = Arc<PageSet>;

/// The generations that somebody may still read.
#[derive(Default)]
pub(crate) struct Leases(Mutex<Vec<Weak<PageSet>>>);

impl Leases {
    pub fn grant(&self, pages: PageSet) -> Lease {
        let lease = Arc::new(pages);
        let mut leases = self.0.lock();
        leases.retain(|lease| lease.strong_count() > 0);
        leases.push(Arc::downgrade(&lease));
        // A failed upgrade is a relaxed load. The reads of an ended lease must precede the reuse of its pages.
        fence(Ordering::Acquire);
        lease
    }

    pub fn pages(&self) -> PageSet {
        let mut pages = PageSet::default();
        self.0
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|lease| pages.insert_all(&lease));
        // A failed upgrade is a relaxed load. The reads of an ended lease must precede the reuse of its pages.
        fence(Ordering::Acquire);
        pages
    }
}

/// The counts that one page stores.
struct Chunk {
    counts: Box<[u8]>,
    stored: Option<PageRef>,
    is_dirty: bool,
}

#[derive(Default)]
pub(crate) struct FreeList {
    chunks: Vec<Chunk>,
    directory: Vec<PageId>,
    /// The pages of the generation that is being made, or else of the newest.
    used: PageSet,
    /// What was leased when the commit began, and what it has taken since.
    taken: PageSet,
    /// For a number of pages: no gap that wide begins below this. Gaps only shrink during a commit.
    searched: BTreeMap<u64, PageId>,
}

impl FreeList {
    pub fn used(&self) -> &PageSet {
        &self.used
    }

    pub fn begin_commit(&mut self, leases: &Leases) {
        self.taken = leases.pages();
        self.searched.clear();
    }

    /// The end of the last two generations and of all that was leased between them.
    pub fn end(&self) -> PageId {
        self.taken.end()
    }

    /// Where [`allocate`](Self::allocate) would put `pages`.
    pub fn first_fit(&mut self, pages: u64) -> PageId {
        let start = self
            .searched
            .range(..=pages)
            .next_back()
            .map_or(0, |(_, start)| *start);
        let first = self.taken.first_gap(start, pages);
        self.searched.insert(pages, first);
        first
    }

    /// The lowest consecutive pages that are free: writes ascend, and the end of the file is the last to be used.
    pub fn allocate(&mut self, pages: u64) -> PageId {
        let first = self.first_fit(pages);
        self.reference(first..first + pages);
        first
    }

    pub fn are_free(&self, mut pages: Range<PageId>) -> bool {
        pages.all(|id| !self.taken.contains(id))
    }

    /// Of pages that are free, or that this commit allocated.
    pub fn reference(&mut self, pages: Range<PageId>) {
        for id in pages {
            *self.count_mut(id) += 1;
            self.take(id);
        }
    }

    /// Drops a reference, and says whether it was the last.
    pub fn release(&mut self, id: PageId) -> Result<bool> {
        let count = self.count(id);
        intact(count > 0, id, "it is both free and in use")?;
        *self.count_mut(id) -= 1;
        if count == 1 {
            self.used.remove(id);
        }
        Ok(count == 1)
    }

    pub fn count(&self, id: PageId) -> u8 {
        self.chunks
            .get(id as usize / BODY_BYTES)
            .map_or(0, |chunk| chunk.counts[id as usize % BODY_BYTES])
    }

    fn count_mut(&mut self, id: PageId) -> &mut u8 {
        let at = id as usize / BODY_BYTES;
        while self.chunks.len() <= at {
            self.chunks.push(Chunk {
                counts: [0; BODY_BYTES].into(),
                stored: None,
                is_dirty: true,
            });
        }
        self.chunks[at].is_dirty = true;
        &mut self.chunks[at].counts[id as usize % BODY_BYTES]
    }

    fn take(&mut self, id: PageId) {
        self.taken.insert(id);
        self.used.insert(id);
    }
}
