//! What the bytes of a page mean. Nothing here does I/O.
//!
//! Every page but those of overflow values and of the log begins with a header. Numbers are little-endian.
//!
//! ```text
//!   0        4      5       6       8            16        24         32
//!   | crc32c | kind | level | count | generation | page id | per kind | body ...
//! ```
//!
//! The checksum covers all that follows it, so a page that was written to the wrong place gives itself away. Whoever
//! points to a page holds that checksum too, so a page that was never written, and is still its intact former self,
//! does as well.

pub(crate) mod meta;
pub(crate) mod node;
pub(crate) mod overflow;

use crate::block::PAGE_BYTES;
use crate::error::{Result, intact};

pub(crate) const HEADER_BYTES: usize = 32;
pub(crate) const BODY_BYTES: usize = PAGE_BYTES - HEADER_BYTES;

const KIND_AT: usize = 4;
const LEVEL_AT: usize = 5;
const COUNT_AT: usize = 6;
const GENERATION_AT: usize = 8;
const ID_AT: usize = 16;

/// The place of a page on its device.
pub(crate) type PageId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Meta = 1,
    Node = 2,
    Counts = 3,
    Directory = 4,
}

/// A pointer that knows what it points to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PageRef {
    pub id: PageId,
    pub crc: u32,
}

impl PageRef {
    pub const BYTES: usize = 10;

    pub fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        put(&mut bytes, 0, &self.id.to_le_bytes()[..6]);
        put(&mut bytes, 6, &self.crc.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Self {
        Self {
            id: u64_at(bytes, 0) & ((1 << 48) - 1),
            crc: u32_at(bytes, 6),
        }
    }

    /// Nothing points to page 0, a meta page, so zeros stand for "no page".
    pub fn non_null(self) -> Option<Self> {
        (self.id != 0).then_some(self)
    }

    /// Whether `page` is the very page that was pointed to.
    pub fn verify(self, page: &[u8], kind: Kind) -> Result<()> {
        verify(page, self.id, kind)?;
        intact(
            u32_at(page, 0) == self.crc,
            self.id,
            "it is not the version that was last written",
        )
    }
}

/// Completes the header of a page whose content is final.
pub(crate) fn seal(page: &mut [u8], kind: Kind, id: PageId, generation: u64) -> PageRef {
    page[KIND_AT] = kind as u8;
    put(page, GENERATION_AT, &generation.to_le_bytes());
    put(page, ID_AT, &id.to_le_bytes());
    let crc = crc32c::crc32c(&page[KIND_AT..]);
    put(page, 0, &crc.to_le_bytes());
    PageRef { id, crc }
}

fn verify(page: &[u8], id: PageId, kind: Kind) -> Result<()> {
    intact(
        u32_at(page, 0) == crc32c::crc32c(&page[KIND_AT..]),
        id,
        "its checksum is wrong",
    )?;
    intact(
        u64_at(page, ID_AT) == id,
        id,
        "its header has the wrong page number",
    )?;
    intact(
        page[KIND_AT] == kind as u8,
        id,
        "it has the wrong page type",
    )
}

#[inline]
pub(crate) fn put(bytes: &mut [u8], at: usize, field: &[u8]) {
    bytes[at..at + field.len()].copy_from_slice(field);
}

#[inline]
fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[at..at + N]);
    field
}

/// The first bytes of `key`, padded with zeros. Where two heads differ they are in the order of their keys.
#[inline]
pub(crate) fn head<const N: usize>(key: &[u8]) -> [u8; N] {
    match key.first_chunk() {
        Some(head) => *head,
        None => std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)),
    }
}

#[inline]
pub(crate) fn u16_at(bytes: &[u8], at: usize) -> usize {
    u16::from_le_bytes(array_at(bytes, at)).into()
}

#[inline]
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

#[inline]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rot_and_misdirected_and_lost_writes_are_told_apart() {
        let mut page = [7; PAGE_BYTES];
        let pointer = seal(&mut page, Kind::Counts, 9, 1);
        let verdict = |page: &[u8]| format!("{:?}", pointer.verify(page, Kind::Counts));
        assert_eq!(verdict(&page), "Ok(())");
        page[PAGE_BYTES - 1] ^= 1;
        assert!(verdict(&page).contains("checksum"));
        page[PAGE_BYTES - 1] ^= 1;
        seal(&mut page, Kind::Counts, 10, 1);
        assert!(verdict(&page).contains("wrong page number"));
        seal(&mut page, Kind::Counts, 9, 0);
        assert!(verdict(&page).contains("last written"));
    }
}
