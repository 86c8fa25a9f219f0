//! The copy-on-write B+tree.
//!
//! There is no insert, split, or rebalance. A [`merge`] walks the old tree beside a sorted run of changes and feeds a
//! [`builder`], which makes a tree bottom-up out of records and of whole subtrees that no change touches. A commit, a
//! bulk load and a compaction are all that one pass.

mod builder;
pub(crate) mod check;
pub(crate) mod merge;
pub(crate) mod output;
mod row;

use std::collections::BTreeSet;

use crate::block::PAGE_BYTES;
use crate::cache::{Access, Cache, Content, Frame, Wanted};
use crate::error::Result;
use crate::freelist::Lease;
use crate::page::meta::{Meta, Root};
use crate::page::node::Node;
use crate::page::overflow::Overflow;
use crate::value::{Source, Value};

/// One durable generation. It can be read for as long as it is held.
#[derive(Clone)]
pub(crate) struct Tree {
    pub meta: Meta,
    pub lease: Lease,
}

impl Root {
    pub fn wanted(self) -> Wanted {
        Wanted::node(self.pointer, self.level)
    }

    /// The subtree of a cell of `node`, which is this one's page.
    pub fn child(self, node: Node, at: usize) -> Self {
        Self {
            pointer: node.child(at),
            level: self.level - 1,
        }
    }

    fn towards(self, page: &[u8], key: &[u8]) -> Self {
        let node = Node::new(page);
        self.child(node, node.route(key))
    }
}

impl Tree {
    pub async fn get(&self, cache: &Cache, key: &[u8]) -> Result<Option<Value>> {
        let Some(mut root) = self.meta.root else {
            return Ok(None);
        };
        let leaf = loop {
            if let Some(leaf) = descend(cache, &mut root, key) {
                break leaf;
            }
            let frame = cache
                .load_first(vec![root.wanted()], Access::Point, &self.lease)
                .await?;
            if root.level == 0 {
                break frame;
            }
            root = root.towards(&frame, key);
        };
        let node = Node::new(&leaf);
        let Ok(at) = node.search(key) else {
            return Ok(None);
        };
        let span = node.payload_span(at);
        Ok(Some(match node.overflow(at) {
            Some(overflow) => {
                Box::pin(self.value(cache, overflow, Access::Point, Vec::new)).await?
            }
            None => Value(Source::Paged(leaf, span)),
        }))
    }

    /// Reads an overflow value and, if it is not cached, the pages that `ahead` names.
    pub async fn value(
        &self,
        cache: &Cache,
        overflow: Overflow,
        access: Access,
        ahead: impl FnOnce() -> Vec<Wanted>,
    ) -> Result<Value> {
        let pages = overflow.pages();
        let count = (pages.end - pages.start) as usize;
        let wanted = pages.clone().map(Wanted::values);
        let frames = if !overflow.is_cached() {
            let extent = Wanted {
                id: pages.start,
                content: Content::Extent {
                    pages: count as u32,
                },
            };
            cache.load(vec![extent], 1, access, &self.lease).await?
        } else if let Some(frames) = all_at_once(cache, wanted.clone(), access)? {
            frames
        } else {
            cache
                .load(wanted.chain(ahead()).collect(), count, access, &self.lease)
                .await?
        };
        let value = join(&frames, overflow);
        // The device may answer better the next time.
        overflow
            .verify(&value)
            .inspect_err(|_| cache.forget(pages))?;
        Ok(value)
    }
}

/// Goes down through cached pages, pinning none but the leaf. At a miss, `root` is what is missing.
fn descend(cache: &Cache, root: &mut Root, key: &[u8]) -> Option<Frame> {
    while root.level > 0 {
        *root = cache.peek(root.wanted(), Access::Point, |page| root.towards(page, key))?;
    }
    cache.get(root.wanted(), Access::Point)
}

/// None if one of the pages needs the disk.
fn all_at_once(
    cache: &Cache,
    pages: impl Iterator<Item = Wanted>,
    access: Access,
) -> Result<Option<Vec<Frame>>> {
    pages.map(|page| cache.get_at_once(page, access)).collect()
}

fn join(frames: &[Frame], overflow: Overflow) -> Value {
    if let [frame] = frames {
        return Value(Source::Paged(frame.clone(), overflow.span()));
    }
    let mut bytes = Vec::with_capacity(overflow.bytes);
    let mut start = overflow.span().start;
    for frame in frames {
        bytes
            .extend_from_slice(&frame[start..PAGE_BYTES.min(start + overflow.bytes - bytes.len())]);
        start = 0;
    }
    Value(Source::Joined(bytes))
}

/// Up to `limit` pages with the overflow values of `cells` of a leaf, for reading ahead.
pub(crate) fn value_pages(
    leaf: Node,
    cells: impl Iterator<Item = usize>,
    limit: usize,
) -> Vec<Wanted> {
    let cached = cells
        .filter_map(|at| leaf.overflow(at))
        .filter(|overflow| overflow.is_cached());
    let mut pages = BTreeSet::new();
    for id in cached.flat_map(Overflow::pages) {
        if pages.len() == limit {
            break;
        }
        pages.insert(id);
    }
    pages.into_iter().map(Wanted::values).collect()
}
