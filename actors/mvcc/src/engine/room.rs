//! Keeps a defragmentation from taking the disk space that the live engine needs.
//!
//! An engine's files grow some time after a write, so the free space alone does not show what fits. Each page of the
//! copy, and each batch beside it, first reserves the space that it may take. A persist of both engines ends the
//! reservations. If the space is still not there, the copy is removed before the live engine writes.
#![deny(clippy::disallowed_methods)]

use rusd_storage::engine::EngineKind;

/// The reservations of one defragmentation.
pub(super) struct Room {
    kind: EngineKind,
    /// What both engines may still add to their files. None until they were persisted.
    reserved_bytes: Option<u64>,
}

impl Room {
    pub(super) fn new(kind: EngineKind) -> Self {
        Self {
            kind,
            reserved_bytes: None,
        }
    }

    /// Reserves the space for a change that writes and removes so many logical bytes. `check` fails unless so many
    /// bytes can be written. `persists` persist the copy, and then the live engine.
    pub(super) fn reserve<E>(
        &mut self,
        written_bytes: u64,
        removed_bytes: u64,
        check: impl Fn(u64) -> Result<(), E>,
        persists: [&dyn Fn() -> Result<(), E>; 2],
    ) -> Result<(), E> {
        let bytes = match self.kind {
            EngineKind::Store | EngineKind::Memory => written_bytes,
            // It rounds a large value up to a power of two.
            EngineKind::Redb => 2 * written_bytes,
            // It appends changed pages to its file, also after deletes.
            EngineKind::Sled => 3 * (written_bytes + removed_bytes),
        };
        let reserved = self.reserved_bytes.map(|it| it + bytes);
        self.reserved_bytes = reserved.filter(|it| check(*it).is_ok());
        if self.reserved_bytes.is_some() {
            return Ok(());
        }
        for persist in persists {
            // Another program may have filled the disk. A persist could then end the process.
            check(bytes)?;
            persist()?;
        }
        check(bytes)?;
        self.reserved_bytes = Some(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes 10 bytes and removes 100. Returns whether they fit, and the number of persists.
    fn reserve(room: &mut Room, free_bytes: u64) -> (bool, usize) {
        let persists = std::cell::Cell::new(0);
        let persist = || {
            persists.set(persists.get() + 1);
            Ok(())
        };
        let check = |bytes| (bytes <= free_bytes).then_some(()).ok_or(());
        let reserved = room.reserve(10, 100, check, [&persist, &persist]);
        (reserved.is_ok(), persists.get())
    }

    #[test]
    fn the_engines_are_persisted_at_first_and_when_the_reservations_exceed_the_free_space() {
        let mut room = Room::new(EngineKind::Store);
        let results = [30, 30, 30, 30, 20, 9].map(|free| reserve(&mut room, free));
        let (persisted, fits, refused) = ((true, 2), (true, 0), (false, 0));
        assert_eq!(results, [persisted, fits, fits, persisted, fits, refused]);
    }

    #[test]
    fn only_sled_needs_space_for_what_it_removes() {
        use EngineKind::{Redb, Sled, Store};
        for (kind, bytes) in [(Store, 10), (Redb, 20), (Sled, 330)] {
            let fits = |free_bytes| reserve(&mut Room::new(kind), free_bytes).0;
            assert_eq!((fits(bytes - 1), fits(bytes)), (false, true), "{kind:?}");
        }
    }
}
