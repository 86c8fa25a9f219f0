//! Misses of a device that is read through the kernel's page cache. The reader serves them on its own thread.
//!
//! A page that the kernel has costs one system call, which is less than a change of thread. For any other page the
//! reader asks the kernel to fetch it, yields once, and then waits. So a caller sees that a read needs the disk before
//! it blocks, and the reads of joined futures wait for the disk together.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::loader::{admit, within};
use super::{Access, Cache, Content, Frame, Wanted};
use crate::block::Buffer;
use crate::error::{Error, Result};
use crate::executor::yield_now;
use crate::page::PageId;

/// As [`Cache::load`].
pub(super) async fn load(
    cache: &Cache,
    pages: &[Wanted],
    needed: usize,
    access: Access,
) -> Result<Vec<Frame>> {
    let (mut frames, mut may_wait) = (Vec::with_capacity(needed), false);
    while let Some(&page) = pages[..needed].get(frames.len()) {
        let found = match cache.get(page, access) {
            None => read(cache, page, access, may_wait)?,
            cached => cached,
        };
        if let Some(frame) = found {
            frames.push(frame);
            continue;
        }
        prefetch(cache, &pages[frames.len()..]);
        yield_now().await;
        may_wait = true;
    }
    Ok(frames)
}

fn span(page: Wanted) -> Range<PageId> {
    match page.content {
        Content::Extent { pages } => page.id..page.id + u64::from(pages),
        Content::Node { .. } | Content::Values => page.id..page.id + 1,
    }
}

fn prefetch(cache: &Cache, pages: &[Wanted]) {
    if let Some(device) = &*cache.buffered.read() {
        for run in pages.chunk_by(|left, right| (left.id..=left.id + 1).contains(&right.id)) {
            device.prefetch(run[0].id..span(run[run.len() - 1]).end);
        }
    }
}

/// None if it would have to wait for the disk, and may not.
pub(super) fn read(
    cache: &Cache,
    page: Wanted,
    access: Access,
    may_wait: bool,
) -> Result<Option<Frame>> {
    let device = cache.buffered.read();
    let device = device.as_ref().ok_or(Error::Closed)?;
    let (span, pages) = (span(page), span(page).count());
    within(device, span.end)?;
    let fill = |buffer: &mut Buffer| -> Result<bool> {
        if may_wait {
            device.read_blocking(page.id, buffer)?;
        } else if !device.read_cached(page.id, buffer)? {
            return Ok(false);
        }
        cache.reads.fetch_add(1, Relaxed);
        cache.pages_read.fetch_add(pages as u64, Relaxed);
        Ok(true)
    };
    if let Content::Extent { .. } = page.content {
        let mut buffer = Buffer::zeroed(pages);
        return Ok(fill(&mut buffer)?.then(|| Arc::new(buffer)));
    }
    let mut vacant = cache.vacate(page.id);
    match fill(&mut vacant.buffer)? {
        true => admit(cache, page, vacant, access).map(Some),
        false => Ok(None),
    }
}
