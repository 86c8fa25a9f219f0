//! A map from pages to what is known of them.
//!
//! Page numbers are dense, so four bytes for each buy a lookup without hashing or probing, in which neighbouring pages
//! share lines of the processor's cache.

use slab::Slab;

use crate::page::PageId;

/// No slab has this key.
const ABSENT: u32 = u32::MAX;

pub(super) struct PageMap<T> {
    keys: Vec<u32>,
    values: Slab<T>,
    shard_bits: u32,
}

impl<T> PageMap<T> {
    /// For pages whose numbers all have the same lowest `shard_bits` bits.
    pub fn new(shard_bits: u32) -> Self {
        Self {
            keys: Vec::new(),
            values: Slab::new(),
            shard_bits,
        }
    }

    #[inline]
    fn slot(&self, id: PageId) -> usize {
        (id >> self.shard_bits) as usize
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    #[inline]
    pub fn get(&self, id: PageId) -> Option<&T> {
        self.values.get(*self.keys.get(self.slot(id))? as usize)
    }

    pub fn get_mut(&mut self, id: PageId) -> Option<&mut T> {
        self.values.get_mut(*self.keys.get(self.slot(id))? as usize)
    }

    /// Of a page that is not in the map.
    pub fn insert(&mut self, id: PageId, value: T) {
        let slot = self.slot(id);
        self.keys.resize(self.keys.len().max(slot + 1), ABSENT);
        self.keys[slot] = self.values.insert(value) as u32;
    }

    pub fn remove(&mut self, id: PageId) -> Option<T> {
        let slot = self.slot(id);
        let key = std::mem::replace(self.keys.get_mut(slot)?, ABSENT);
        self.values.try_remove(key as usize)
    }
}
