//! Walks a range in any order that the index knows, and skips the subtrees that a filter rules out.
//!
//! It is a best-first search. A heap holds the unvisited subtrees, each ranked as the best key that it can have by its
//! [`Extremes`]. So the first k keys open O(k log n) nodes. A subtree must also be opened if it straddles an edge of
//! the range or a bound of the filter, or has changed after the revision that is read.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use super::extremes::{Extremes, Span};
use super::node::{Inner, Leaf, Node};
use super::tree::is_before;
use super::{IndexView, KeyMeta};
use crate::budget::{Budget, KEY_NS};
use crate::key_range::KeyRange;
use crate::revision::At;

/// What keys are sorted by. Keys that compare equal stay in key order, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortBy {
    /// The key.
    Key,
    /// Its create revision.
    Create,
    /// Its mod revision.
    Mod,
    /// Its version.
    Version,
}

/// The revisions that a key must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    /// Its create revision.
    pub created: RangeInclusive<i64>,
    /// Its mod revision.
    pub modified: RangeInclusive<i64>,
}

impl Filter {
    const ALL: Self = Self {
        created: i64::MIN..=i64::MAX,
        modified: i64::MIN..=i64::MAX,
    };

    /// Whether a key has them.
    pub fn passes(&self, meta: &KeyMeta) -> bool {
        self.created.contains(&meta.create_revision.0)
            && self.modified.contains(&meta.mod_revision.main.0)
    }
}

/// The position in each node from the root down. Paths sort as keys with equal ranks are visited.
type Path = Vec<u8>;

#[derive(Debug)]
enum Pending {
    /// A subtree, and whether it holds the start and the end of the range.
    Subtree(Node, [bool; 2]),
    /// The ranks and positions of the unvisited keys of a leaf. The next one is last.
    Keys(Arc<Leaf>, Vec<(i64, u8)>),
}

/// A walk under way. Each step must be given the same view.
#[derive(Debug)]
pub struct SortedWalk {
    range: KeyRange,
    by: SortBy,
    descending: bool,
    filter: Filter,
    /// How many keys are still to be visited.
    wanted: usize,
    /// The lowest rank is next. None before the first step.
    heap: Option<BTreeMap<(i64, Path), Pending>>,
    /// The keys in the heap.
    listed: usize,
}

impl SortedWalk {
    /// A walk of the first `wanted` keys that pass `filter`.
    pub fn new(
        range: KeyRange,
        by: SortBy,
        descending: bool,
        filter: Filter,
        wanted: usize,
    ) -> Self {
        Self {
            range,
            by,
            descending,
            filter,
            wanted,
            heap: None,
            listed: 0,
        }
    }

    /// The memory that it takes, about.
    pub fn held_bytes(&self) -> u64 {
        let entries = self.heap.as_ref().map_or(0, BTreeMap::len);
        (2 * entries * size_of::<(i64, Path, Pending)>() + self.listed * size_of::<(i64, u8)>())
            as u64
    }

    /// The lowest rank that a key with these extremes can have. None if no such key passes the filter.
    fn rank(&self, extremes: &Extremes) -> Option<i64> {
        let clip = |(low, high): Span, to: &RangeInclusive<i64>| {
            Some((low.max(*to.start()), high.min(*to.end()))).filter(|(low, high)| low <= high)
        };
        let created = clip(extremes.created, &self.filter.created)?;
        let modified = clip(extremes.modified, &self.filter.modified)?;
        let (low, high) = match self.by {
            SortBy::Key => return Some(i64::MIN),
            SortBy::Create => created,
            SortBy::Mod => modified,
            SortBy::Version => extremes.version,
        };
        Some(if self.descending { !high } else { low })
    }

    /// Turns a position in a node into a step of a path, and back.
    fn step(&self, at: u8) -> u8 {
        match self.by == SortBy::Key && self.descending {
            true => !at,
            false => at,
        }
    }

    fn push(&mut self, rank: i64, path: Path, pending: Pending) {
        self.heap
            .get_or_insert_default()
            .insert((rank, path), pending);
    }

    /// Adds the children that may have a key of the walk. None, and nothing is added, if the budget is spent first.
    fn open_inner(
        &mut self,
        inner: &Inner,
        path: &[u8],
        edges: [bool; 2],
        at: At,
        budget: &Budget,
    ) -> Option<()> {
        let first = edges[0].then(|| inner.child_of(self.range.start()));
        let last = match self.range.end() {
            Bound::Included(end) | Bound::Excluded(end) if edges[1] => Some(inner.child_of(end)),
            _ => None,
        };
        let needs_extremes = self.by != SortBy::Key || self.filter != Filter::ALL;
        let mut found = Vec::new();
        let end = last.map_or(inner.children.len(), |last| last + 1);
        for (position, child) in inner
            .children
            .iter()
            .enumerate()
            .take(end)
            .skip(first.unwrap_or(0))
        {
            let edges = [first == Some(position), last == Some(position)];
            if at == At::Newest && child.summary.live == 0 {
                continue;
            }
            // Computing those of an edge would visit keys outside the range.
            let extremes = match needs_extremes && !edges.contains(&true) {
                true => Some(child.node.extremes(budget)?),
                false => None,
            };
            let extremes = extremes.filter(|it| !is_before(at, it.changed));
            let rank = extremes.map_or(Some(i64::MIN), |it| self.rank(&it));
            found.extend(rank.map(|rank| (rank, position as u8, child, edges)));
        }
        budget.spend(KEY_NS * inner.children.len() as u64);
        for (rank, position, child, edges) in found {
            let path = [path, &[self.step(position)]].concat();
            self.push(rank, path, Pending::Subtree(child.node.clone(), edges));
        }
        Some(())
    }

    /// The keys of a leaf that the walk may visit, the first one last.
    fn open_leaf(&mut self, index: &IndexView, leaf: &Leaf, at: At) -> Vec<(i64, u8)> {
        let from = |key| leaf.keys.search(key).unwrap_or_else(|at| at);
        let end = match self.range.end() {
            Bound::Unbounded => leaf.keys.len(),
            Bound::Excluded(end) => from(end),
            Bound::Included(end) => leaf.keys.search(end).map_or_else(|at| at, |at| at + 1),
        };
        let ranked = (from(self.range.start())..end).filter_map(|position| {
            let meta = index.alive_at(&leaf.slots()[position], at)?;
            Some((
                self.rank(&Extremes::of_key(&meta))?,
                self.step(position as u8),
            ))
        });
        let mut keys: Vec<_> = ranked.collect();
        keys.sort_unstable_by_key(|key| Reverse(*key));
        let keys = keys[keys.len().saturating_sub(self.wanted)..].to_vec();
        self.listed += keys.len();
        keys
    }

    fn push_keys(&mut self, path: Path, leaf: Arc<Leaf>, keys: Vec<(i64, u8)>) {
        if let Some(&(rank, _)) = keys.last() {
            self.push(rank, path, Pending::Keys(leaf, keys));
        }
    }
}

impl IndexView {
    /// Continues a walk of the keys that are alive at `at`, until the budget is spent. True at its end.
    pub(crate) fn walk_sorted(
        &self,
        walk: &mut SortedWalk,
        at: At,
        budget: &Budget,
        visit: &mut dyn FnMut(&[u8], &KeyMeta),
    ) -> bool {
        if walk.heap.is_none() && !walk.range.is_empty() {
            let root = Pending::Subtree(self.tree.root().clone(), [true; 2]);
            walk.push(i64::MIN, Path::new(), root);
        }
        let mut key = Vec::new();
        while walk.wanted > 0 {
            if budget.is_spent() {
                return false;
            }
            let Some(((rank, path), next)) = walk.heap.as_mut().and_then(BTreeMap::pop_first)
            else {
                break;
            };
            match next {
                Pending::Subtree(Node::Inner(ref inner), edges) => {
                    if walk.open_inner(inner, &path, edges, at, budget).is_none() {
                        walk.push(rank, path, next);
                    }
                }
                Pending::Subtree(Node::Deleted(deleted), edges) => {
                    if is_before(at, deleted.main()) {
                        walk.push(rank, path, Pending::Subtree(deleted.below.clone(), edges));
                    }
                }
                Pending::Subtree(Node::Leaf(leaf), _) => {
                    budget.spend(KEY_NS * leaf.keys.len() as u64);
                    let keys = walk.open_leaf(self, &leaf, at);
                    walk.push_keys(path, leaf, keys);
                }
                Pending::Keys(leaf, mut keys) => {
                    let position = keys.pop().map(|(_, step)| usize::from(walk.step(step)));
                    if let Some(position) = position
                        && let Some(meta) = self.alive_at(&leaf.slots()[position], at)
                    {
                        leaf.keys.read(position, &mut key);
                        visit(&key, &meta);
                    }
                    budget.key();
                    (walk.wanted, walk.listed) = (walk.wanted - 1, walk.listed - 1);
                    walk.push_keys(path, leaf, keys);
                }
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
