//! The index of a write buffer: a skip list in two arrays that only grow.
//!
//! Changes are numbered as they come, and each key has the chain of its changes, newest first. The state at any earlier
//! time is thus named by one number, its *horizon*: how many changes there were.

use std::cmp::Ordering;

use super::Change;
use super::hash::mix;
use super::segmented::Segmented;
use crate::page::head;
use crate::range::Direction;

const LEVELS: usize = 10;

/// The memory that a change takes here, at most.
pub(super) const BYTES_PER_CHANGE: usize = size_of::<Tower>() + size_of::<Version>();

/// The number of a key's tower. It stays valid whatever is inserted.
pub(super) type Place = u32;

/// The list is a ring through this tower, which has no key.
const SENTINEL: Place = 0;

#[derive(Default)]
struct Tower {
    /// Decides most comparisons without a look at the key.
    head: u128,
    next: [Place; LEVELS],
    previous: Place,
    newest: u32,
}

struct Version {
    change: Change,
    older: Option<u32>,
}

pub(super) struct SkipList {
    towers: Segmented<Tower>,
    versions: Segmented<Version>,
    /// The last tower of each level: a key above all others needs no search.
    tails: [Place; LEVELS],
}

impl SkipList {
    pub fn new() -> Self {
        let mut towers = Segmented::new();
        towers.push(Tower::default());
        Self {
            towers,
            versions: Segmented::new(),
            tails: [SENTINEL; LEVELS],
        }
    }

    pub fn keys(&self) -> usize {
        self.towers.len() as usize - 1
    }

    pub fn horizon(&self) -> u32 {
        self.versions.len()
    }

    pub fn insert(&mut self, change: Change) {
        let key = change.key();
        let below = self.below(key);
        let above = self.tower(below[0]).next[0];
        let newest = self.horizon();
        let mut older = None;
        if self.compare(above, key).is_eq() {
            older = Some(std::mem::replace(&mut self.towers[above].newest, newest));
        } else {
            let place = self.towers.len();
            let height = 1 + mix(place.into()).trailing_zeros() as usize / 2;
            let mut next = [SENTINEL; LEVELS];
            for level in 0..height.min(LEVELS) {
                next[level] = std::mem::replace(&mut self.towers[below[level]].next[level], place);
                if next[level] == SENTINEL {
                    self.tails[level] = place;
                }
            }
            self.towers[above].previous = place;
            self.towers.push(Tower {
                head: u128::from_be_bytes(head(key)),
                next,
                previous: below[0],
                newest,
            });
        }
        self.versions.push(Version { change, older });
    }

    /// Whether `key` is between the smallest and the largest key.
    pub fn spans(&self, key: &[u8]) -> bool {
        self.compare(self.tower(SENTINEL).next[0], key).is_le()
            && self.compare(self.tails[0], key).is_ge()
    }

    pub fn get(&self, key: &[u8], horizon: u32) -> Option<&Change> {
        let place = self.tower(self.below(key)[0]).next[0];
        self.compare(place, key)
            .is_eq()
            .then(|| self.change(place, horizon))?
    }

    /// Where a walk begins: forward at `bound` or above, backward below it. Without one, at the very end.
    pub fn seek(&self, bound: Option<&[u8]>, direction: Direction) -> Place {
        match (bound.map(|key| self.below(key)[0]), direction) {
            (Some(below), Direction::Backward) => below,
            (below, _) => self.neighbour(below.unwrap_or(SENTINEL), direction),
        }
    }

    /// The next change of a walk that stands at `place`.
    pub fn step(&self, place: &mut Place, direction: Direction, horizon: u32) -> Option<&Change> {
        while *place != SENTINEL {
            let change = self.change(*place, horizon);
            *place = self.neighbour(*place, direction);
            if change.is_some() {
                return change;
            }
        }
        None
    }

    fn neighbour(&self, place: Place, direction: Direction) -> Place {
        match direction {
            Direction::Forward => self.tower(place).next[0],
            Direction::Backward => self.tower(place).previous,
        }
    }

    fn change(&self, place: Place, horizon: u32) -> Option<&Change> {
        let mut number = self.tower(place).newest;
        while number >= horizon {
            number = self.versions[number].older?;
        }
        Some(&self.versions[number].change)
    }

    /// On each level, the last tower below `key`.
    fn below(&self, key: &[u8]) -> [Place; LEVELS] {
        let head = u128::from_be_bytes(head(key));
        let is_below = |place| self.compare_by(place, head, key).is_lt();
        let mut below = self.tails;
        if !is_below(below[0]) {
            let mut place = SENTINEL;
            for level in (0..LEVELS).rev() {
                while is_below(self.tower(place).next[level]) {
                    place = self.tower(place).next[level];
                }
                below[level] = place;
            }
        }
        below
    }

    fn compare(&self, place: Place, key: &[u8]) -> Ordering {
        self.compare_by(place, u128::from_be_bytes(head(key)), key)
    }

    #[inline]
    fn compare_by(&self, place: Place, head: u128, key: &[u8]) -> Ordering {
        if place == SENTINEL {
            return Ordering::Greater;
        }
        let tower = self.tower(place);
        tower
            .head
            .cmp(&head)
            .then_with(|| self.versions[tower.newest].change.key().cmp(key))
    }

    fn tower(&self, place: Place) -> &Tower {
        &self.towers[place]
    }
}
