//! Reads ranges of names page by page. One page often covers several ranges, so it is kept for the next one.

use crate::objects::Page;
use crate::{ArchiveError, Kind, Listed, Objects, Result};

/// A range with more pages is taken to have no end. A year of segments has 32,000.
const PAGES_MAX: usize = 4_000_000;
/// A page of S3. A larger one counts as several.
const PAGE_OBJECTS: usize = 1_000;

/// Takes some objects in order, and whether they are the last of the range. Returns whether it wants more.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&[Listed], bool) -> Result<bool>;

pub(crate) struct Pages<'a> {
    objects: &'a dyn Objects,
    /// A name, and the page that follows it.
    kept: Option<(String, Page)>,
    pub count: u64,
}

impl<'a> Pages<'a> {
    pub(crate) fn new(objects: &'a dyn Objects) -> Self {
        Self {
            objects,
            kept: None,
            count: 0,
        }
    }

    pub(crate) fn fetch(&mut self, prefix: &str, after: &str, token: Option<&str>) -> Result<Page> {
        let page = self.objects.list_page(prefix, after, token)?;
        self.count += page.objects.len().div_ceil(PAGE_OBJECTS).max(1) as u64;
        Ok(page)
    }

    /// All objects after a name, if one page has them. It always asks the store.
    pub(crate) fn all_after(&mut self, after: &str) -> Result<Option<Vec<Listed>>> {
        self.kept = None;
        let page = self.fetch("", after, None)?;
        if page.next.is_none() {
            return Ok(Some(page.objects));
        }
        self.kept = Some((after.to_owned(), page));
        Ok(None)
    }

    /// A page with the first objects after a name.
    fn around(&mut self, after: &str) -> Result<&Page> {
        let covers = |(start, page): &(String, Page)| {
            let reaches = page
                .objects
                .last()
                .is_some_and(|it| it.name.as_str() > after);
            start == after || start.as_str() < after && (reaches || page.next.is_none())
        };
        let kept = match self.kept.take().filter(covers) {
            Some(kept) => kept,
            None => (after.to_owned(), self.fetch("", after, None)?),
        };
        Ok(&self.kept.insert(kept).1)
    }

    /// Visits the objects with a prefix whose names sort after `after`, which has that prefix too.
    pub(crate) fn scan(&mut self, prefix: &str, after: &str, visit: Visit<'_>) -> Result<()> {
        let page = self.around(after)?;
        let rest = &page.objects[page.objects.partition_point(|it| it.name.as_str() <= after)..];
        let rows = &rest[..rest.partition_point(|it| it.name.starts_with(prefix))];
        let is_last = rows.len() < rest.len() || page.next.is_none();
        if !rows.is_empty() && !visit(rows, is_last)? || is_last {
            return Ok(());
        }
        // An empty page does not show its position. Only the prefix keeps the store from paging beyond the range.
        let (after, mut token) = (rows.last().map_or(after, |it| &it.name).to_owned(), None);
        for _ in 0..PAGES_MAX {
            let Page { objects, next } = self.fetch(prefix, &after, token.as_deref())?;
            if !objects.is_empty() && !visit(&objects, next.is_none())? || next.is_none() {
                return Ok(());
            }
            if std::mem::replace(&mut token, next) == token {
                break;
            }
        }
        let text = format!(
            "the listing after {after} does not end: check the endpoint, and any proxy before it"
        );
        Err(ArchiveError::new(Kind::Unavailable, text))
    }
}
