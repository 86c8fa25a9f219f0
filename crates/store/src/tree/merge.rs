//! One pass over the old tree and a sorted run of changes, which gives the new tree.

use super::builder::Builder;
use super::output::Output;
use super::{Tree, value_pages};
use crate::block::PAGE_BYTES;
use crate::cache::{Access, Cache, Frame};
use crate::error::Result;
use crate::page::PageId;
use crate::page::meta::Root;
use crate::page::node::{Cell, Node};
use crate::page::overflow::{INLINE_BYTES_MAX, Overflow};
use crate::writebuf::Change;

/// Fewer changed leaves than this do not take their neighbours along.
const DENSE_LEAVES_MIN: usize = 16;

/// What a merge does.
#[derive(Default)]
pub(crate) struct Plan<'a> {
    /// Their keys ascend strictly.
    pub changes: &'a [Change],
    pub sweep: Option<Sweep>,
    /// The merge stops after the leaf with which it has gone through this many pages of the old tree.
    pub budget_pages: usize,
}

/// Rewrites the tree from `start` on, though nothing in it changes: a step of a compaction.
#[derive(Default)]
pub(crate) struct Sweep {
    pub start: Vec<u8>,
    /// Only what lies at or above this page is moved, and only downwards. Without it, everything is packed anew.
    pub boundary: Option<PageId>,
}

pub(crate) struct Merged {
    pub root: Option<Root>,
    pub keys: u64,
    /// If the budget ran out: the key from which on nothing was changed or swept.
    pub stop: Option<Vec<u8>>,
}

/// A part of the old tree, with the changes that belong into it.
struct Subtree<'a> {
    separator: Vec<u8>,
    root: Root,
    changes: &'a [Change],
    /// Whether it reaches the start of a sweep.
    is_swept: bool,
    /// Whether it is taken apart even if nothing is to its left that needs filling up.
    is_touched: bool,
}

impl<'a> Subtree<'a> {
    fn new(separator: Vec<u8>, root: Root, changes: &'a [Change], is_swept: bool) -> Self {
        Self {
            separator,
            root,
            changes,
            is_swept,
            is_touched: is_swept || !changes.is_empty(),
        }
    }
}

struct Merge<'a, 'o> {
    old: &'a Tree,
    cache: &'a Cache,
    output: &'a mut Output<'o>,
    builder: Builder,
    /// What is left of the old tree, the leftmost last.
    ahead: Vec<Subtree<'a>>,
    sweep: Sweep,
    keys: u64,
    budget_pages: usize,
}

pub(crate) async fn merge(
    old: &Tree,
    plan: Plan<'_>,
    cache: &Cache,
    output: &mut Output<'_>,
) -> Result<Merged> {
    let Plan {
        changes,
        sweep,
        budget_pages,
    } = plan;
    let whole = old
        .meta
        .root
        .map(|root| Subtree::new(Vec::new(), root, changes, sweep.is_some()));
    let mut merge = Merge {
        old,
        cache,
        output,
        builder: Builder::new(),
        ahead: Vec::from_iter(whole),
        sweep: sweep.unwrap_or_default(),
        keys: old.meta.keys,
        budget_pages,
    };
    if old.meta.root.is_none() {
        merge.apply(changes).await?;
    }
    let mut stop = None;
    while let Some(mut subtree) = merge.ahead.pop() {
        if subtree.is_touched && merge.budget_pages == 0 {
            stop.get_or_insert_with(|| subtree.separator.clone());
            subtree = Subtree::new(subtree.separator, subtree.root, &[], false);
        }
        if subtree.is_touched || !merge.adopt(&subtree) {
            merge.open(subtree).await?;
        }
        merge.output.pace().await?;
    }
    Ok(Merged {
        root: merge.builder.finish(merge.output),
        keys: merge.keys,
        stop,
    })
}

impl<'a> Merge<'a, '_> {
    fn adopt(&mut self, subtree: &Subtree) -> bool {
        self.builder
            .adopt(&subtree.separator, subtree.root, self.output)
    }

    async fn open(&mut self, mut subtree: Subtree<'a>) -> Result<()> {
        let frame = self.read(subtree.root).await?;
        let (node, id) = (Node::new(&frame), subtree.root.pointer.id);
        let is_leaf = subtree.root.level == 0;
        // Only progress counts, so that any budget makes some.
        if is_leaf && (subtree.is_swept || !subtree.changes.is_empty()) {
            self.budget_pages -= 1;
            if subtree.changes.is_empty() && !self.moves_leaf(id, node) && self.adopt(&subtree) {
                return Ok(());
            }
        }
        self.builder.enter(std::mem::take(&mut subtree.separator));
        self.output.release(id..id + 1)?;
        if is_leaf {
            self.merge_leaf(node, &subtree).await?;
            self.cache.doom(id);
        } else {
            self.distribute(node, &subtree);
        }
        Ok(())
    }

    /// Which pages come next is known, so a miss fetches them too.
    async fn read(&self, root: Root) -> Result<Frame> {
        if let Some(frame) = self.cache.get(root.wanted(), Access::Sequential) {
            return Ok(frame);
        }
        let next = self
            .ahead
            .iter()
            .rev()
            .filter(|subtree| subtree.is_touched)
            .map(|subtree| subtree.root);
        let pages = [root]
            .into_iter()
            .chain(next)
            .map(Root::wanted)
            .take(self.cache.window_pages());
        self.cache
            .load_first(pages.collect(), Access::Sequential, &self.old.lease)
            .await
    }

    fn distribute(&mut self, branch: Node, parent: &Subtree<'a>) {
        let first_swept = branch.route(&self.sweep.start);
        let mut rest = parent.changes;
        for at in (0..branch.len()).rev() {
            let separator = branch.key(at);
            let own = rest
                .iter()
                .rev()
                .take_while(|change| at == 0 || change.key() >= &separator[..])
                .count();
            let (below, changes) = rest.split_at(rest.len() - own);
            rest = below;
            let is_swept = parent.is_swept && at >= first_swept;
            self.ahead.push(Subtree::new(
                separator,
                parent.root.child(branch, at),
                changes,
                is_swept,
            ));
        }
        // Where most leaves change, the few between them are rewritten too. Then all come out full, and they are
        // written, and one day freed, in one run rather than in dozens.
        let first = self.ahead.len() - branch.len();
        let children = &mut self.ahead[first..];
        let changed: Vec<_> = (0..children.len())
            .filter(|at| !children[*at].changes.is_empty())
            .collect();
        if let [first, .., last] = changed[..]
            && parent.root.level == 1
            && changed.len() >= DENSE_LEAVES_MIN.max((last - first) / 2)
        {
            children[first..last]
                .iter_mut()
                .for_each(|leaf| leaf.is_touched = true);
        }
    }

    async fn merge_leaf(&mut self, leaf: Node<'_>, subtree: &Subtree<'a>) -> Result<()> {
        let mut changes = subtree.changes;
        let mut key = leaf.prefix().to_vec();
        for at in 0..leaf.len() {
            leaf.complete_key(at, &mut key);
            let (due, later) = changes.split_at(
                changes
                    .iter()
                    .take_while(|change| change.key() <= &key[..])
                    .count(),
            );
            changes = later;
            self.apply(due).await?;
            let overflow = leaf.overflow(at);
            if due.last().is_some_and(|change| change.key() == key) {
                self.keys = self.keys.saturating_sub(1);
                overflow.map_or(Ok(()), |overflow| self.output.release(overflow.pages()))?;
            } else if let Some(overflow) =
                overflow.filter(|value| subtree.is_swept && self.moves_value(*value))
            {
                let ahead = || value_pages(leaf, at + 1..leaf.len(), self.cache.window_pages());
                let value = self
                    .old
                    .value(self.cache, overflow, Access::Sequential, ahead)
                    .await?;
                self.budget_pages = self
                    .budget_pages
                    .saturating_sub(value.len().div_ceil(PAGE_BYTES));
                self.output.release(overflow.pages())?;
                self.put(&key, &value).await?;
            } else {
                let record = Cell {
                    key: &key,
                    payload: leaf.payload(at),
                    overflows: overflow.is_some(),
                };
                self.builder.push_record(record, self.output);
            }
        }
        self.apply(changes).await
    }

    async fn apply(&mut self, changes: &[Change]) -> Result<()> {
        for change in changes {
            if let Some(value) = change.value() {
                self.keys += 1;
                self.put(change.key(), value).await?;
            }
        }
        Ok(())
    }

    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let overflows = value.len() > INLINE_BYTES_MAX;
        let payload = if overflows {
            &self.output.value(value).encode()[..]
        } else {
            value
        };
        self.builder.push_record(
            Cell {
                key,
                payload,
                overflows,
            },
            self.output,
        );
        self.output.pace().await
    }

    fn moves_leaf(&mut self, id: PageId, leaf: Node) -> bool {
        self.sweep.boundary.is_none_or(|boundary| id >= boundary)
            || (0..leaf.len())
                .filter_map(|at| leaf.overflow(at))
                .any(|value| self.moves_value(value))
    }

    fn moves_value(&mut self, value: Overflow) -> bool {
        self.sweep.boundary.is_none_or(|boundary| {
            value.pages().end > boundary && self.output.has_room_below(value)
        })
    }
}
