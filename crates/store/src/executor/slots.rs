//! A ring's table of registered buffers, which slabs enter at their first transfer.

use crate::block::Slab;
use io_uring::Submitter;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The kernel's limit: 32 GiB in slabs of 2 MiB.
const SLOTS_MAX: u32 = 1 << 14;

#[derive(Default)]
pub(super) struct Slots {
    slabs: slab::Slab<Weak<Slab>>,
    /// By the address of the `Arc`, which the `Weak` keeps from being used again.
    by_identity: BTreeMap<*const Slab, u16>,
    has_table: bool,
    /// The kernel has refused, and is not asked again until a slot is released.
    is_full: bool,
    hand: usize,
}

impl Slots {
    pub(super) fn slot_of(&mut self, kernel: &Submitter<'_>, slab: &Arc<Slab>) -> Option<u16> {
        let known = self.by_identity.get(&Arc::as_ptr(slab)).copied();
        if known.is_some() || self.is_full {
            return known;
        }
        self.has_table = self.has_table || kernel.register_buffers_sparse(SLOTS_MAX).is_ok();
        let slot = self.slabs.vacant_key() as u16;
        // SAFETY: the kernel touches the span only for entries that name the slot. Those hold a frame of this very
        // slab, which keeps it mapped.
        self.is_full =
            unsafe { kernel.register_buffers_update(slot.into(), &[slab.span()], None) }.is_err();
        if self.is_full {
            return None;
        }
        self.slabs.insert(Arc::downgrade(slab));
        self.by_identity.insert(Arc::as_ptr(slab), slot);
        Some(slot)
    }

    /// Unpins the memory of slabs that are gone. Those of a pool go together, so each call samples one slot.
    pub(super) fn release_dead(&mut self, kernel: &Submitter<'_>) {
        self.hand = (self.hand + 1) % self.slabs.capacity().max(1);
        if self
            .slabs
            .get(self.hand)
            .is_none_or(|slab| slab.strong_count() > 0)
        {
            return;
        }
        let nothing = [libc::iovec {
            iov_base: std::ptr::null_mut(),
            iov_len: 0,
        }];
        self.slabs.retain(|slot, slab| {
            // SAFETY: an empty span names no memory.
            slab.strong_count() > 0
                || unsafe { kernel.register_buffers_update(slot as u32, &nothing, None) }.is_err()
        });
        self.by_identity
            .retain(|_, slot| self.slabs.contains(usize::from(*slot)));
        self.is_full = false;
    }

    /// Returns the locked memory at once: the kernel takes its time over a ring that is closed.
    pub(super) fn release_all(self, kernel: &Submitter<'_>) {
        if self.has_table {
            drop(kernel.unregister_buffers());
        }
    }
}
