//! The changes made to a device, and when each became durable.

use crate::block::memory::Image;
use crate::block::{Buffer, PAGE_BYTES};
use fastrand::Rng;
use std::sync::Arc;

/// What a device writes whole or not at all.
pub const SECTOR_BYTES: usize = 512;

/// A device's own clock, which ticks when a change begins, completes or becomes durable.
pub type Moment = u64;

/// Which of the changes that are not durable outlast a power failure.
#[derive(Clone, Copy, Debug)]
pub enum Survivors {
    /// The first so many.
    Prefix(usize),
    /// Some, by this seed.
    Subset(u64),
    /// Some of their sectors, by this seed.
    Sectors(u64),
}

#[derive(Clone)]
pub(super) enum Change {
    Write { page: u64, bytes: Arc<Buffer> },
    Resize { pages: u64 },
}

#[derive(Clone)]
struct Entry {
    change: Change,
    begun: Moment,
    durable: Moment,
}

/// It holds every byte that was written: for tests of bounded length.
#[derive(Clone, Default)]
pub struct History {
    entries: Vec<Entry>,
    /// The entries that wait for a flush, and when they completed.
    completed: Vec<(usize, Moment)>,
    now: Moment,
}

impl History {
    /// Its last moment.
    pub fn now(&self) -> Moment {
        self.now
    }

    /// The moments at which most is at stake: each just before something became durable, and the last. Whatever a
    /// power failure leaves at another moment, it can also leave at the next of these.
    pub fn critical_moments(&self) -> Vec<Moment> {
        let before = self
            .entries
            .iter()
            .map(|entry| (entry.durable - 1).min(self.now));
        let mut moments: Vec<Moment> = before.chain([self.now]).collect();
        moments.sort_unstable();
        moments.dedup();
        moments
    }

    /// How many changes were begun and not durable at `moment`.
    pub fn volatile_at(&self, moment: Moment) -> usize {
        self.entries
            .iter()
            .filter(|entry| (entry.begun..entry.durable).contains(&moment))
            .count()
    }

    /// What a medium that first held `image` holds after a power failure at `moment`.
    pub fn after_power_failure(
        &self,
        mut image: Image,
        moment: Moment,
        survivors: Survivors,
    ) -> Image {
        let (mut prefix, mut rng) = match survivors {
            Survivors::Prefix(count) => (0..count, Rng::with_seed(0)),
            Survivors::Subset(seed) | Survivors::Sectors(seed) => (0..0, Rng::with_seed(seed)),
        };
        // Losing little is as telling as losing much.
        let one_in = 1 << rng.u32(1..5);
        let mut survives = || match survivors {
            Survivors::Prefix(_) => prefix.next().is_some(),
            _ => rng.u32(..one_in) > 0,
        };
        for entry in self
            .entries
            .iter()
            .take_while(|entry| entry.begun <= moment)
        {
            let is_volatile = entry.durable > moment;
            match (&entry.change, survivors) {
                (Change::Write { page, bytes }, Survivors::Sectors(_)) if is_volatile => {
                    for at in (0..bytes.len())
                        .step_by(SECTOR_BYTES)
                        .filter(|_| survives())
                    {
                        let page = image.page_mut(page + (at / PAGE_BYTES) as u64);
                        page[at % PAGE_BYTES..][..SECTOR_BYTES]
                            .copy_from_slice(&bytes[at..][..SECTOR_BYTES]);
                    }
                }
                _ if is_volatile && !survives() => {}
                (Change::Write { page, bytes }, _) => image.write(*page, bytes),
                (Change::Resize { pages }, _) => image.resize(*pages),
            }
        }
        image
    }

    pub(super) fn begin(&mut self, change: Change) -> usize {
        self.now += 1;
        self.entries.push(Entry {
            change,
            begun: self.now,
            durable: Moment::MAX,
        });
        self.entries.len() - 1
    }

    pub(super) fn complete(&mut self, index: usize) {
        self.now += 1;
        self.completed.push((index, self.now));
    }

    pub(super) fn persist(&mut self, index: usize) {
        self.now += 1;
        self.entries[index].durable = self.entries[index].durable.min(self.now);
    }

    pub(super) fn flush(&mut self, called: Moment, has_succeeded: bool) {
        self.now += 1;
        self.completed.retain(|&(index, completed)| {
            let entry = &mut self.entries[index];
            if completed <= called && has_succeeded {
                entry.durable = entry.durable.min(self.now);
            }
            // A file system gives up on pages that it could not write, but not on the size of a file.
            completed > called || !has_succeeded && matches!(entry.change, Change::Resize { .. })
        });
    }
}
