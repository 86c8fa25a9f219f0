//! A tombstone holds the put that it deletes in its own slot, so a delete adds nothing to the index.
//!
//! Otherwise a member at its memory limit could not delete its keys. A tombstone has no create revision and no version,
//! and those two fields hold the put. A put that does not fit goes to the [older revisions](super::older_revisions).
//!
//! ```text
//!   create    | 32 bits: revisions from the put to the tombstone | 32 bits: from the key's creation to the put |
//!   version   | 1: set | 24 bits: version | 15 bits: sub revision and lease | 24 bits: record size |
//! ```

use rusd_proto::ids::Revision;

use super::fields::Sub;
use super::node::Slot;

const VERSION_BITS: u32 = 24;
const SUB_BITS: u32 = 15;
const SIZE_BITS: u32 = 24;

impl Slot {
    /// This tombstone with the put `before` in it. None if they are no tombstone and put, or if the put does not fit.
    pub(super) fn covering(self, before: &Slot) -> Option<Slot> {
        if self.is_alive() || !before.is_alive() {
            return None;
        }
        let distance = |to: Revision, from: Revision| u32::try_from(to.0.checked_sub(from.0)?).ok();
        let to_tombstone = u64::from(distance(self.main, before.main)?);
        let to_put = u64::from(distance(before.main, before.create)?);
        let sub = before.sub.get() << 1 | i64::from(before.sub.is_leased());
        let size = i64::from(before.record_bytes);
        let fits = before.version >> VERSION_BITS | sub >> SUB_BITS | size >> SIZE_BITS == 0;
        fits.then(|| Slot {
            create: Revision((to_tombstone << 32 | to_put).cast_signed()),
            version: i64::MIN | (before.version << SUB_BITS | sub) << SIZE_BITS | size,
            ..self
        })
    }

    /// The put in this tombstone, as the key's slot was before the delete.
    pub(super) fn covered(&self) -> Option<Slot> {
        if self.version >= 0 {
            return None;
        }
        let field = |packed: i64, shift: u32, bits: u32| packed >> shift & ((1 << bits) - 1);
        let main = self.main.0 - field(self.create.0, 32, 32);
        let sub = field(self.version, SIZE_BITS, SUB_BITS);
        Some(Slot {
            main: Revision(main),
            create: Revision(main - field(self.create.0, 0, 32)),
            version: field(self.version, SUB_BITS + SIZE_BITS, VERSION_BITS),
            sub: Sub::new(sub >> 1, sub & 1 == 1),
            record_bytes: field(self.version, 0, SIZE_BITS) as u32,
            older: self.older,
        })
    }

    /// This slot without a covered put.
    pub(super) fn bare(&self) -> Slot {
        match self.is_alive() {
            true => *self,
            false => Slot {
                create: Revision(0),
                version: 0,
                ..*self
            },
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::fields::Older;
    use super::*;

    fn slot([main, create, version, sub, size]: [i64; 5]) -> Slot {
        Slot {
            main: Revision(main),
            create: Revision(create),
            version,
            sub: Sub::new(sub, true),
            record_bytes: size as u32,
            older: Older::NONE,
        }
    }

    #[test]
    fn a_put_is_kept_exactly_or_not_at_all() {
        let far = i64::from(u32::MAX);
        let tombstone = slot([3 * far, 0, 0, 7, 9]);
        let largest = [2 * far, far, (1 << 24) - 1, (1 << 14) - 1, (1 << 24) - 1];
        for put in [largest, [3 * far, 3 * far, 1, 0, 0]].map(slot) {
            let covering = tombstone.covering(&put).unwrap();
            assert!(!covering.is_alive());
            assert_eq!(
                (covering.covered(), covering.bare()),
                (Some(put), tombstone)
            );
        }
        for (field, step) in [-1, -1, 1, 1, 1].into_iter().enumerate() {
            let mut too_large = largest;
            too_large[field] += step;
            assert_eq!(tombstone.covering(&slot(too_large)), None, "field {field}");
        }
        assert_eq!((tombstone.covered(), slot(largest).covered()), (None, None));
    }
}
