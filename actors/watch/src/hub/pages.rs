//! Earlier pages of history. Watchers that replay at the same time need the same revisions a little apart.

use super::Page;
use crate::ring::revision_bytes;
use std::collections::VecDeque;

/// Bounds the search, and the pages without events.
const PAGES_MAX: usize = 256;
/// If no replay advances for this long, the pages are dropped. The streams that wait for them are not being read.
const UNUSED_MS_MAX: u64 = 5_000;

/// Complete pages with their sizes, the least recently used first.
#[derive(Debug, Default)]
pub(crate) struct EarlierPages {
    pages: VecDeque<(Page, usize)>,
    bytes: usize,
    pub(super) bytes_max: usize,
    /// When a page was last kept or taken.
    used_ms: u64,
}

impl EarlierPages {
    /// Keeps a page, unless it may lack some keys.
    pub(crate) fn keep(&mut self, page: Page, now_ms: u64) {
        let bytes = size_of::<Page>() + page.revisions.iter().map(revision_bytes).sum::<usize>();
        if page.keys.is_some() || bytes > self.bytes_max {
            return;
        }
        self.used_ms = now_ms;
        self.bytes += bytes;
        self.pages.push_back((page, bytes));
        while (self.bytes > self.bytes_max || self.pages.len() > PAGES_MAX)
            && let Some((_, bytes)) = self.pages.pop_front()
        {
            self.bytes -= bytes;
        }
    }

    /// Removes a page that has `revision`, with previous records if they are needed.
    pub(crate) fn take(
        &mut self,
        revision: i64,
        needs_previous: bool,
        now_ms: u64,
    ) -> Option<Page> {
        let at = self.pages.iter().rposition(|(page, _)| {
            (page.from..page.next).contains(&revision) && (page.with_previous || !needs_previous)
        })?;
        let (page, bytes) = self.pages.remove(at)?;
        self.bytes -= bytes;
        self.used_ms = now_ms;
        Some(page)
    }

    /// When the pages are dropped, unless they are used first.
    pub(super) fn expires_ms(&self) -> Option<u64> {
        (!self.pages.is_empty()).then_some(self.used_ms + UNUSED_MS_MAX)
    }

    pub(super) fn tick(&mut self, now_ms: u64) {
        if self.expires_ms().is_some_and(|it| it <= now_ms) {
            self.clear();
        }
    }

    pub(crate) fn clear(&mut self) {
        (self.pages, self.bytes) = (VecDeque::new(), 0);
    }
}
