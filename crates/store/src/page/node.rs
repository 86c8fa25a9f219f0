//! Leaves and branches: sorted cells of a key and a payload.
//!
//! A node is never changed, so it has no gaps to manage. What all its keys begin with is stored once. A slot repeats
//! the next four bytes of its key, so that a search runs over a dense array and seldom looks at a cell.

use std::cmp::Ordering;
use std::ops::Range;

use super::overflow::{INLINE_BYTES_MAX, Overflow};
use super::{COUNT_AT, HEADER_BYTES, Kind, LEVEL_AT, PageRef, head, put, u16_at, u32_at};
use crate::block::PAGE_BYTES;
use crate::error::{Result, intact};
use crate::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

const PREFIX_BYTES_AT: usize = 24;
const END_AT: usize = 26;

const SLOT_BYTES: usize = 8;
const SLOT_OFFSET_AT: usize = 4;
const SLOT_SUFFIX_BYTES_AT: usize = 6;
/// Set in the length of a suffix if the payload is an [`Overflow`].
const OVERFLOWS: usize = 1 << 15;

const PREFETCHED_CELLS: usize = 16;

// Every record fits into a leaf, and every level has fewer nodes than the one below it.
const _: () = assert!(size(1, MAX_KEY_BYTES + INLINE_BYTES_MAX, 0) <= PAGE_BYTES);
const _: () = assert!(size(3, 3 * (MAX_KEY_BYTES + PageRef::BYTES), 0) <= PAGE_BYTES);

/// The bytes that a node of `count` cells takes, whose whole keys and payloads add up to `cell_bytes`.
pub(crate) const fn size(count: usize, cell_bytes: usize, prefix_bytes: usize) -> usize {
    HEADER_BYTES + prefix_bytes + count * SLOT_BYTES + cell_bytes - count * prefix_bytes
}

/// In a leaf, a record. In a branch, a lower bound of the keys of a child, and its [`PageRef`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell<'a> {
    pub key: &'a [u8],
    pub payload: &'a [u8],
    pub overflows: bool,
}

/// Fills `page` with ascending cells that fit and whose keys begin with `prefix`.
pub(crate) fn encode<'a>(
    page: &mut [u8],
    level: u8,
    prefix: &[u8],
    cells: impl ExactSizeIterator<Item = Cell<'a>>,
) {
    let put_u16 =
        |page: &mut [u8], at, number: usize| put(page, at, &(number as u16).to_le_bytes());
    page[..HEADER_BYTES].fill(0);
    page[LEVEL_AT] = level;
    put_u16(page, COUNT_AT, cells.len());
    put_u16(page, PREFIX_BYTES_AT, prefix.len());
    put(page, HEADER_BYTES, prefix);
    let mut slot = HEADER_BYTES + prefix.len();
    let mut end = slot + cells.len() * SLOT_BYTES;
    for cell in cells {
        let suffix = &cell.key[prefix.len()..];
        let flag = if cell.overflows { OVERFLOWS } else { 0 };
        put(page, slot, &head::<4>(suffix));
        put_u16(page, slot + SLOT_OFFSET_AT, end);
        put_u16(page, slot + SLOT_SUFFIX_BYTES_AT, suffix.len() | flag);
        put(page, end, suffix);
        put(page, end + suffix.len(), cell.payload);
        slot += SLOT_BYTES;
        end += suffix.len() + cell.payload.len();
    }
    put_u16(page, END_AT, end);
    page[end..].fill(0);
}

/// A view of a page that [`encode`] made or [`Node::verify`] accepted.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    page: &'a [u8],
    prefix: &'a [u8],
    slots: &'a [[u8; SLOT_BYTES]],
}

impl<'a> Node<'a> {
    #[inline]
    pub fn new(page: &'a [u8]) -> Self {
        let (prefix, rest) = page[HEADER_BYTES..].split_at(u16_at(page, PREFIX_BYTES_AT));
        Self {
            page,
            prefix,
            slots: &rest.as_chunks().0[..u16_at(page, COUNT_AT)],
        }
    }

    /// Checks what came from the device so thoroughly that no other method can fail.
    pub fn verify(page: &'a [u8], pointer: PageRef, level: u8) -> Result<Self> {
        pointer.verify(page, Kind::Node)?;
        intact(
            page[LEVEL_AT] == level,
            pointer.id,
            "it has the wrong tree level",
        )?;
        let count = u16_at(page, COUNT_AT);
        let slots_end = HEADER_BYTES + u16_at(page, PREFIX_BYTES_AT) + count * SLOT_BYTES;
        intact(
            count > 0 && slots_end <= PAGE_BYTES,
            pointer.id,
            "its slots do not fit",
        )?;
        let node = Self::new(page);
        intact(
            (0..count).all(|at| node.is_well_formed(at)),
            pointer.id,
            "a cell is malformed",
        )?;
        let ascending =
            (1..count).all(|at| node.compare(at - 1, node.head(at), node.suffix(at)).is_lt());
        intact(ascending, pointer.id, "its keys are out of order")?;
        Ok(node)
    }

    fn is_well_formed(self, at: usize) -> bool {
        let Some(payload) = self.page.get(self.payload_span(at)) else {
            return false;
        };
        let suffix = self.suffix(at);
        let payload_is_valid = match (self.page[LEVEL_AT], self.overflows(at)) {
            (0, false) => payload.len() <= INLINE_BYTES_MAX,
            (0, true) => {
                payload.len() == Overflow::BYTES
                    && (INLINE_BYTES_MAX + 1..=MAX_VALUE_BYTES)
                        .contains(&Overflow::decode(payload).bytes)
            }
            (_, overflows) => !overflows && payload.len() == PageRef::BYTES,
        };
        payload_is_valid
            && self.prefix.len() + suffix.len() <= MAX_KEY_BYTES
            && self.head(at) == u32::from_be_bytes(head(suffix))
    }

    #[inline]
    pub fn len(self) -> usize {
        self.slots.len()
    }

    /// What all its keys begin with.
    pub fn prefix(self) -> &'a [u8] {
        self.prefix
    }

    /// Makes `key`, which begins with the prefix, the key of a cell.
    #[inline]
    pub fn complete_key(self, at: usize, key: &mut Vec<u8>) {
        key.truncate(self.prefix.len());
        key.extend_from_slice(self.suffix(at));
    }

    pub fn key(self, at: usize) -> Vec<u8> {
        [self.prefix, self.suffix(at)].concat()
    }

    /// Where in the page the payload of a cell is.
    #[inline]
    pub fn payload_span(self, at: usize) -> Range<usize> {
        let end = match self.slots.get(at + 1) {
            Some(next) => u16_at(next, SLOT_OFFSET_AT),
            None => u16_at(self.page, END_AT),
        };
        self.suffix_span(at).end..end
    }

    #[inline]
    pub fn payload(self, at: usize) -> &'a [u8] {
        &self.page[self.payload_span(at)]
    }

    /// Of a leaf: where the value of a cell is, unless the payload is the value.
    #[inline]
    pub fn overflow(self, at: usize) -> Option<Overflow> {
        self.overflows(at)
            .then(|| Overflow::decode(self.payload(at)))
    }

    /// Touches the first of `cells`, so that the processor waits for their memory once and not for each in turn.
    pub fn prefetch(self, cells: impl Iterator<Item = usize>) {
        let bytes = cells
            .take(PREFETCHED_CELLS)
            .filter_map(|at| self.suffix(at).first());
        std::hint::black_box(bytes.fold(0, |all, byte| all ^ byte));
    }

    /// Of a branch.
    pub fn child(self, at: usize) -> PageRef {
        PageRef::decode(self.payload(at))
    }

    /// Of a branch: the only child that can hold `key`.
    pub fn route(self, key: &[u8]) -> usize {
        self.search(key)
            .unwrap_or_else(|above| above.saturating_sub(1))
    }

    /// How many cells are below `key`.
    pub fn rank(self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|above| above)
    }

    /// The cell of `key`, or else the first one above it.
    pub fn search(self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix) else {
            return Err(if key < self.prefix { 0 } else { self.len() });
        };
        let head = u32::from_be_bytes(head(suffix));
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = (low + high) / 2;
            match self.compare(middle, head, suffix) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    #[inline]
    fn compare(self, at: usize, head: u32, suffix: &[u8]) -> Ordering {
        self.head(at)
            .cmp(&head)
            .then_with(|| self.suffix(at).cmp(suffix))
    }

    #[inline]
    fn head(self, at: usize) -> u32 {
        u32_at(&self.slots[at], 0).swap_bytes()
    }

    #[inline]
    fn overflows(self, at: usize) -> bool {
        u16_at(&self.slots[at], SLOT_SUFFIX_BYTES_AT) & OVERFLOWS != 0
    }

    #[inline]
    fn suffix(self, at: usize) -> &'a [u8] {
        &self.page[self.suffix_span(at)]
    }

    #[inline]
    fn suffix_span(self, at: usize) -> Range<usize> {
        let start = u16_at(&self.slots[at], SLOT_OFFSET_AT);
        start..start + (u16_at(&self.slots[at], SLOT_SUFFIX_BYTES_AT) & !OVERFLOWS)
    }
}
