//! Lists a bucket one page at a time.

use super::{Store, listed};
use crate::Result;
use crate::objects::Page;
use object_store::list::{PaginatedListOptions, PaginatedListStore};

/// The client of a bucket that lists names in order, and the archive's prefix with its slash.
pub(super) type Pager = (Box<dyn PaginatedListStore>, String);

impl Store {
    /// None if the store has no pages that follow each other in the order of the names.
    pub(super) fn page(
        &self,
        prefix: &str,
        after: &str,
        token: Option<&str>,
    ) -> Result<Option<Page>> {
        let Some((client, root)) = &self.pager else {
            return Ok(None);
        };
        let options = PaginatedListOptions {
            offset: (after > prefix).then(|| format!("{root}{after}")),
            page_token: token.map(str::to_owned),
            ..PaginatedListOptions::default()
        };
        let scope = Some(format!("{root}{prefix}")).filter(|it| !it.is_empty());
        let response = self.run(
            "list",
            "the archive",
            client.list_paginated(scope.as_deref(), options),
        )?;
        let rows = response.result.objects.iter();
        let rows = rows.filter_map(|it| Some(listed(it.location.as_ref().strip_prefix(root)?, it)));
        // Some servers ignore the start of a listing.
        let rows = Vec::from_iter(
            rows.filter(|it| it.name.as_str() > after && it.name.starts_with(prefix)),
        );
        let next = response.page_token.filter(|it| !it.is_empty());
        let is_usable = next.is_none() || token.is_some() || rows.is_sorted_by_key(|it| &it.name);
        Ok(is_usable.then(|| Page::new(rows, next)))
    }
}
