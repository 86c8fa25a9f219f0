//! Two fields of a slot that each pack two values, so that a slot stays at 40 bytes.

/// The sub revision of a record, and whether the record has a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sub(u32);

impl Sub {
    pub(super) const ZERO: Self = Self(0);

    pub(super) fn new(sub: i64, is_leased: bool) -> Self {
        let sub = u32::try_from(sub).unwrap_or(u32::MAX).min(u32::MAX >> 1);
        Self(sub << 1 | u32::from(is_leased))
    }

    pub(super) fn get(self) -> i64 {
        i64::from(self.0 >> 1)
    }

    pub(super) fn is_leased(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The cell that holds the older revisions of a key, and the bytes of their records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Older(u64);

/// Enough for a billion keys with history. Their index would take over 100 GB.
const ID_BITS: u32 = 30;

impl Older {
    /// No older revision is retained.
    pub(super) const NONE: Self = Self(0);
    /// The history of one key is counted up to 16 GiB.
    pub(super) const BYTES_MAX: u64 = u64::MAX >> ID_BITS;

    pub(super) fn new(id: u64, bytes: u64) -> Self {
        assert!(id >> ID_BITS == 0, "more than 2^30 keys have history");
        Self(bytes.min(Self::BYTES_MAX) << ID_BITS | id)
    }

    pub(super) fn is_none(self) -> bool {
        self.0 == 0
    }

    /// The cell. 0 only for [`NONE`](Self::NONE).
    pub(super) fn id(self) -> u64 {
        self.0 & ((1 << ID_BITS) - 1)
    }

    pub(super) fn bytes(self) -> u64 {
        self.0 >> ID_BITS
    }
}
