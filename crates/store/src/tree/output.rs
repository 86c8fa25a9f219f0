//! The pages of a commit on their way to the device.
//!
//! A page is made in a frame of the cache, written from there, and stays. One window of pages is written, neighbours
//! together, while the next is made.

use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::block::{BlockDevice, Buffer, GATHER_MAX, Io, OnFull, PAGE_BYTES};
use crate::cache::{Access, Cache, Frame, Wanted};
use crate::error::Result;
use crate::executor::yield_now;
use crate::freelist::FreeList;
use crate::page::overflow::{CACHED_BYTES_MAX, Overflow};
use crate::page::{Kind, PageId, PageRef, put, seal};
use crate::writebuf::Change;

/// A file grows by a sixteenth, within these bounds: who watches the free space of the disk sees no great leaps.
const GROWTH_PAGES_MIN: u64 = 16;
const GROWTH_PAGES_MAX: u64 = 2 << 10;

/// Values that are packed back to back look for a lower place this often.
const PACK_BYTES_MAX: usize = 256 << 10;

/// A backlog is copied for writing this much at a time.
const BACKLOG_PIECE_PAGES: usize = 16;

/// Misses and the log get their turn after this many steps, which take about a tenth of a millisecond.
const STEPS_PER_TURN: usize = 64;

pub(crate) struct Output<'a> {
    device: &'a dyn BlockDevice,
    pub on_full: Option<&'a OnFull>,
    cache: &'a Cache,
    free: &'a mut FreeList,
    generation: u64,
    /// Overflow values, back to back, for the pages from `pack_start` on.
    pack: Vec<u8>,
    pack_start: PageId,
    staged: Vec<(PageId, Frame)>,
    staged_pages: usize,
    in_flight: Vec<Io<()>>,
    steps: usize,
    written: Written,
}

/// What a commit has written, none of it durable yet.
#[derive(Default)]
pub(crate) struct Written {
    pub directory: Option<PageRef>,
    pub replaced: Vec<PageId>,
    pub pages: u64,
    pub writes: u64,
}

impl<'a> Output<'a> {
    pub fn new(
        device: &'a dyn BlockDevice,
        cache: &'a Cache,
        free: &'a mut FreeList,
        generation: u64,
    ) -> Self {
        Self {
            device,
            on_full: None,
            cache,
            free,
            generation,
            pack: Vec::new(),
            pack_start: 0,
            staged: Vec::new(),
            staged_pages: 0,
            in_flight: Vec::new(),
            steps: 0,
            written: Written::default(),
        }
    }

    pub(super) fn node(&mut self, level: u8, encode: impl FnOnce(&mut [u8])) -> PageRef {
        let id = self.free.allocate(1);
        let mut vacant = self.cache.vacate(id);
        encode(&mut vacant.buffer);
        let pointer = seal(&mut vacant.buffer, Kind::Node, id, self.generation);
        self.stage(
            pointer.id,
            self.cache
                .insert(Wanted::node(pointer, level), vacant, Access::Sequential),
        );
        pointer
    }

    pub(super) fn value(&mut self, value: &[u8]) -> Overflow {
        let pages = value.len().div_ceil(PAGE_BYTES) as u64;
        let crc = crc32c::crc32c(value);
        let at = |page: PageId, offset: usize| Overflow {
            address: page * PAGE_BYTES as u64 + offset as u64,
            bytes: value.len(),
            crc,
        };
        if value.len() > CACHED_BYTES_MAX {
            let first = self.free.allocate(pages);
            self.stage(first, Arc::new(Buffer::padded(value)));
            return at(first, 0);
        }
        let mut overflow = at(self.pack_start, self.pack.len());
        let room = self.pack.len().wrapping_neg() % PAGE_BYTES;
        // A shared page is free only when all its values are gone, which a sliver of room is not worth.
        if room >= value.len() / 16
            && self.pack.len() < PACK_BYTES_MAX
            && self
                .free
                .are_free(overflow.pages().start + 1..overflow.pages().end)
        {
            self.free.reference(overflow.pages());
        } else {
            self.end_pack();
            self.pack_start = self.free.allocate(pages);
            overflow = at(self.pack_start, 0);
        }
        self.pack.extend_from_slice(value);
        overflow
    }

    /// Stores `changes` as one large value, a piece at a time.
    pub async fn backlog(&mut self, changes: &[Change]) -> Result<Overflow> {
        let bytes: usize = changes.iter().map(|change| change.encoded().len()).sum();
        let first = self.free.allocate(bytes.div_ceil(PAGE_BYTES) as u64);
        let (mut next, mut piece, mut crc) = (first, Vec::new(), 0);
        for change in changes {
            piece.extend_from_slice(change.encoded());
            crc = crc32c::crc32c_append(crc, change.encoded());
            let pages = piece.len() / PAGE_BYTES;
            if pages >= BACKLOG_PIECE_PAGES {
                self.stage(
                    next,
                    Arc::new(Buffer::padded(piece.drain(..pages * PAGE_BYTES).as_slice())),
                );
                next += pages as u64;
                self.pace().await?;
            }
        }
        if !piece.is_empty() {
            self.stage(next, Arc::new(Buffer::padded(&piece)));
        }
        Ok(Overflow {
            address: first * PAGE_BYTES as u64,
            bytes,
            crc,
        })
    }

    pub(super) fn has_room_below(&mut self, value: Overflow) -> bool {
        self.free.first_fit(value.bytes.div_ceil(PAGE_BYTES) as u64) < value.pages().start
    }

    /// The new tree has one reference less to each of `pages`.
    pub fn release(&mut self, pages: Range<PageId>) -> Result<()> {
        self.steps += 1;
        for id in pages {
            if self.free.release(id)? {
                self.written.replaced.push(id);
            }
        }
        Ok(())
    }

    /// To be called often: it bounds the pages in memory, and the time for which other tasks wait.
    pub(super) async fn pace(&mut self) -> Result<()> {
        if self.staged_pages >= self.cache.window_pages() {
            self.submit().await?;
        }
        if self.steps >= STEPS_PER_TURN {
            self.steps = 0;
            yield_now().await;
        }
        Ok(())
    }

    /// Adds the free list, and waits for all writes.
    pub async fn finish(&mut self) -> Result<Written> {
        self.end_pack();
        self.written.directory = self.free.store(self.generation, |id, page| {
            self.staged.push((id, Arc::new(page)))
        });
        self.submit().await?;
        self.settle().await?;
        Ok(std::mem::take(&mut self.written))
    }

    /// Leaves no write in flight, even if one fails.
    pub async fn settle(&mut self) -> Result<()> {
        Ok(join_all(self.in_flight.drain(..))
            .await
            .into_iter()
            .collect::<Result<(), _>>()?)
    }

    fn end_pack(&mut self) {
        for (id, bytes) in
            (self.pack_start..).zip(std::mem::take(&mut self.pack).chunks(PAGE_BYTES))
        {
            let mut vacant = self.cache.vacate(id);
            put(&mut vacant.buffer, 0, bytes);
            vacant.buffer[bytes.len()..].fill(0);
            self.stage(
                id,
                self.cache
                    .insert(Wanted::values(id), vacant, Access::Sequential),
            );
        }
    }

    fn stage(&mut self, id: PageId, frame: Frame) {
        self.steps += frame.pages();
        self.staged_pages += frame.pages();
        self.staged.push((id, frame));
    }

    async fn submit(&mut self) -> Result<()> {
        let end = |(id, frame): &(PageId, Frame)| id + frame.pages() as u64;
        self.settle().await?;
        self.staged.sort_unstable_by_key(|(id, _)| *id);
        self.grow(self.staged.last().map_or(0, end)).await?;
        // A large value begins a write of its own, which bounds the size of one.
        for run in self
            .staged
            .chunk_by(|left, right| end(left) == right.0 && right.1.pages() <= BACKLOG_PIECE_PAGES)
        {
            for run in run.chunks(GATHER_MAX) {
                let frames = run.iter().map(|(_, frame)| frame.clone()).collect();
                self.in_flight.push(self.device.write(run[0].0, frames));
                self.written.pages += end(&run[run.len() - 1]) - run[0].0;
                self.written.writes += 1;
            }
        }
        self.staged.clear();
        self.staged_pages = 0;
        Ok(())
    }

    async fn grow(&self, pages: u64) -> Result<()> {
        let ample = pages + (pages / 16).clamp(GROWTH_PAGES_MIN, GROWTH_PAGES_MAX);
        if pages > self.device.pages() {
            match self.device.resize(ample).await {
                Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => {
                    match self.on_full {
                        Some(repeat) => repeat(&mut || crate::wait(self.device.resize(pages)))?,
                        None => self.device.resize(pages).await?,
                    }
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }
}
