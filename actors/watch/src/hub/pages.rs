//! Earlier pages of history. Watchers that replay at the same time need the same revisions a little apart.

use super::Page;
use crate::ring::revision_bytes;
use std::collections::VecDeque;

/// Bounds the search, and the pages without events.
const PAGES_MAX: usize = 256;

/// Complete pages with their sizes, the least recently used first.
#[derive(Debug, Default)]
pub(crate) struct EarlierPages {
    pages: VecDeque<(Page, usize)>,
    bytes: usize,
    pub(super) bytes_max: usize,
}

impl EarlierPages {
    /// Keeps a page, unless it may lack some keys.
    pub(crate) fn keep(&mut self, page: Page) {
        let bytes = size_of::<Page>() + page.revisions.iter().map(revision_bytes).sum::<usize>();
        if page.keys.is_some() || bytes > self.bytes_max {
            return;
        }
        self.bytes += bytes;
        self.pages.push_back((page, bytes));
        while (self.bytes > self.bytes_max || self.pages.len() > PAGES_MAX)
            && let Some((_, bytes)) = self.pages.pop_front()
        {
            self.bytes -= bytes;
        }
    }

    /// Removes a page that has `revision`, with previous records if they are needed.
    pub(crate) fn take(&mut self, revision: i64, needs_previous: bool) -> Option<Page> {
        let at = self.pages.iter().rposition(|(page, _)| {
            (page.from..page.next).contains(&revision) && (page.with_previous || !needs_previous)
        })?;
        let (page, bytes) = self.pages.remove(at)?;
        self.bytes -= bytes;
        Some(page)
    }

    pub(crate) fn clear(&mut self) {
        (self.pages, self.bytes) = (VecDeque::new(), 0);
    }
}
