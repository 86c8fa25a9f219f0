//! The lowest and the highest create revision, mod revision and version in a subtree.
//!
//! Only sorted and filtered reads need them. So the first such read computes them and caches them in the node, and a
//! write only clears the nodes on its path.

use std::sync::OnceLock;

use rusd_proto::ids::Revision;

use super::KeyMeta;
use super::node::{Node, Slot};
use crate::budget::Budget;

/// Looking at a slot or a child, without its key.
const LOOK_NS: u64 = 10;

/// The lowest and the highest of some numbers. Without any, the first is above the second.
pub(super) type Span = (i64, i64);

/// Of the keys that are alive at the newest revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extremes {
    pub created: Span,
    pub modified: Span,
    pub version: Span,
    /// The newest put or tombstone. The spans hold for reads from this revision on.
    pub changed: Revision,
}

impl Extremes {
    const fn without_keys(changed: Revision) -> Self {
        let none = (i64::MAX, i64::MIN);
        Self {
            created: none,
            modified: none,
            version: none,
            changed,
        }
    }

    pub(super) fn of_key(meta: &KeyMeta) -> Self {
        let (created, changed) = (meta.create_revision.0, meta.mod_revision.main);
        Self {
            created: (created, created),
            modified: (changed.0, changed.0),
            version: (meta.version, meta.version),
            changed,
        }
    }

    fn of_slot(slot: &Slot) -> Self {
        (slot.meta().as_ref()).map_or(Self::without_keys(slot.main), Self::of_key)
    }

    fn plus(self, other: Self) -> Self {
        let both = |a: Span, b: Span| (a.0.min(b.0), a.1.max(b.1));
        Self {
            created: both(self.created, other.created),
            modified: both(self.modified, other.modified),
            version: both(self.version, other.version),
            changed: self.changed.max(other.changed),
        }
    }
}

/// A node is copied only to be changed, so a clone is empty.
#[derive(Debug, Default)]
pub(super) struct CachedExtremes(OnceLock<Box<Extremes>>);

impl Clone for CachedExtremes {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl CachedExtremes {
    pub(super) fn clear(&mut self) {
        if self.0.get().is_some() {
            *self = Self::default();
        }
    }
}

impl Node {
    /// None if the budget is spent first. What was computed until then stays cached.
    pub(super) fn extremes(&self, budget: &Budget) -> Option<Extremes> {
        let Some(CachedExtremes(cached)) = self.cache() else {
            return self.compute_extremes(budget);
        };
        if let Some(extremes) = cached.get() {
            return Some(**extremes);
        }
        if budget.is_spent() {
            return None;
        }
        let extremes = self.compute_extremes(budget)?;
        Some(**cached.get_or_init(|| Box::new(extremes)))
    }

    fn cache(&self) -> Option<&CachedExtremes> {
        match self {
            Self::Leaf(leaf) => Some(&leaf.extremes),
            Self::Inner(inner) => Some(&inner.extremes),
            Self::Deleted(_) => None,
        }
    }

    fn compute_extremes(&self, budget: &Budget) -> Option<Extremes> {
        let none = Extremes::without_keys(Revision(0));
        match self {
            Self::Leaf(leaf) => {
                budget.spend(LOOK_NS * leaf.slots().len() as u64);
                Some((leaf.slots().iter().map(Extremes::of_slot)).fold(none, Extremes::plus))
            }
            Self::Inner(inner) => {
                let mut children = inner.children.iter().map(|it| it.node.extremes(budget));
                let all = children.try_fold(none, |all, child| Some(all.plus(child?)))?;
                budget.spend(LOOK_NS * inner.children.len() as u64);
                Some(all)
            }
            Self::Deleted(deleted) => Some(Extremes::without_keys(deleted.main())),
        }
    }

    /// Panics if the cache of this node is stale.
    pub(super) fn check_extremes(&self) {
        if let Some(cached) = self.cache().and_then(|it| it.0.get()) {
            let computed = self.compute_extremes(&Budget::unlimited());
            assert_eq!(Some(**cached), computed, "stale extremes");
        }
    }
}
