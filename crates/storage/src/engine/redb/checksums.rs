//! Verifies redb's pages when they are read, so that a start need not read them all.
//!
//! redb stores the checksum of each page beside the pointer to it, up to the file's header. It compares them only in a
//! check of the whole file. This module compares them on every read from the file:
//!
//! - At open it verifies the header, the list of tables and all of redb's own tables, which hold the free pages.
//! - A verified branch page supplies the checksums of its children. redb reaches a page only through its parent, so
//!   each page is verified from the root, and a missing, stale or misplaced one is detected.
//! - A page that this process has written is compared with what was written.
//!
//! It reads version 3 of redb's file format. A file that it cannot verify at open gets redb's full check instead. That
//! is a damaged file, or one that was never persisted.

use std::io;

use parking_lot::Mutex;
use redb::StorageBackend;
use twox_hash::XxHash3_128;

const PAGE_BYTES: usize = 4096;
/// The page size, the header pages of a region and its data pages: what redb chooses by default.
const GEOMETRY: [usize; 3] = [PAGE_BYTES, 0, 1 << REGION_BITS];
const REGION_BITS: u32 = 20;
const FORMAT_VERSION: u8 = 3;
/// In the flags of the header: the second commit slot is current, and it was written after its pages were synced.
const SECOND_SLOT: u8 = 1;
const TWO_PHASE: u8 = 4;
const LEAF: u8 = 1;
const BRANCH: u8 = 2;
const NORMAL_TABLE: u8 = 3;

/// The two low bits of an expectation. The others are part of a checksum.
const KIND: u32 = 3;
/// A page of the tree begins here, and its parent has this checksum of it.
const FROM_PARENT: u32 = 1;
/// This process has written these 4 KiB.
const WRITTEN: u32 = 2;

fn field<const N: usize>(data: &[u8], at: usize) -> Option<[u8; N]> {
    data.get(at..)?.first_chunk().copied()
}

fn u32_at(data: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(field(data, at)?) as usize)
}

/// The fixed sizes of a table's keys and values. None is variable.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Widths {
    key: Option<usize>,
    value: Option<usize>,
}

/// A reference to a page.
#[derive(Clone, Copy)]
struct Pointer {
    /// Where the page begins and how long it is, in units of [`PAGE_BYTES`].
    first: usize,
    units: usize,
    checksum: u128,
}

impl Pointer {
    fn read(data: &[u8], number_at: usize, checksum_at: usize) -> Option<Self> {
        let number = u64::from_le_bytes(field(data, number_at)?);
        let (order, mask) = (number >> 59, (1 << REGION_BITS) - 1);
        let (region, index) = ((number >> REGION_BITS) & mask, number & (mask >> order));
        Some(Self {
            // The header takes the first unit.
            first: usize::try_from(1 + (region << REGION_BITS) + (index << order)).ok()?,
            units: 1 << order,
            checksum: u128::from_le_bytes(field(data, checksum_at)?),
        })
    }

    /// The root of a tree at `at`, if the flag at `flag_at` says that there is one.
    fn root(data: &[u8], flag_at: usize, at: usize) -> Option<Option<Self>> {
        let root = Self::read(data, at, at + 8)?;
        Some((*data.get(flag_at)? != 0).then_some(root))
    }
}

/// A page of a tree.
struct Page<'a> {
    data: &'a [u8],
    widths: Widths,
    /// Keys of a branch, or pairs of a leaf. Not 0.
    count: usize,
    is_branch: bool,
}

impl<'a> Page<'a> {
    fn parse(data: &'a [u8], widths: Widths) -> Option<Self> {
        let [kind, _, low, high] = field(data, 0)?;
        let count = usize::from(u16::from_le_bytes([low, high]));
        (count > 0 && [LEAF, BRANCH].contains(&kind)).then_some(Self {
            data,
            widths,
            count,
            is_branch: kind == BRANCH,
        })
    }

    /// Where a leaf lists the ends of its values.
    fn value_ends_at(&self) -> usize {
        4 + self.widths.key.map_or(4 * self.count, |_| 0)
    }

    fn keys_end(&self) -> Option<usize> {
        let key_ends_at = match self.is_branch {
            true => 8 + 24 * (self.count + 1),
            false => 4,
        };
        let Some(width) = self.widths.key else {
            return u32_at(self.data, key_ends_at + 4 * (self.count - 1));
        };
        let has_value_ends = !self.is_branch && self.widths.value.is_none();
        Some(key_ends_at + self.count * (width + 4 * usize::from(has_value_ends)))
    }

    /// Where the first `values` values of a leaf end.
    fn values_end(&self, values: usize) -> Option<usize> {
        match (self.widths.value, values) {
            (Some(width), _) => Some(self.keys_end()? + width * values),
            (None, 0) => self.keys_end(),
            (None, _) => u32_at(self.data, self.value_ends_at() + 4 * (values - 1)),
        }
    }

    fn value(&self, at: usize) -> Option<&'a [u8]> {
        self.data
            .get(self.values_end(at)?..self.values_end(at + 1)?)
    }

    fn checksum(&self) -> Option<u128> {
        let end = match self.is_branch {
            true => self.keys_end()?,
            false => self.values_end(self.count)?,
        };
        Some(XxHash3_128::oneshot(self.data.get(..end)?))
    }

    /// Empty for a leaf.
    fn children(&self) -> Option<Vec<Pointer>> {
        let count = if self.is_branch { self.count + 1 } else { 0 };
        let child = |at| Pointer::read(self.data, 8 + 16 * count + 8 * at, 8 + 16 * at);
        (0..count).map(child).collect()
    }
}

/// The root and the widths in the definition of a table.
fn table(definition: &[u8]) -> Option<(Option<Pointer>, Widths)> {
    let width = |at: usize| {
        let width = u32_at(definition, at + 1)?;
        Some((definition[at] != 0).then_some(width))
    };
    let widths = Widths {
        key: width(42)?,
        value: width(47)?,
    };
    (definition[0] == NORMAL_TABLE).then_some((Pointer::root(definition, 9, 10)?, widths))
}

/// What each page of a file must hash to. The default knows only the pages that are written from then on.
#[derive(Default)]
pub(super) struct Checksums {
    /// One for each [`PAGE_BYTES`] of the file; 0 where nothing is known.
    expected: Mutex<Vec<u32>>,
    /// The length of the file when it was opened. No page of that time lies beyond.
    units_at_open: usize,
}

impl std::fmt::Debug for Checksums {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checksums").finish_non_exhaustive()
    }
}

impl Checksums {
    /// Verifies the file from its header down to the roots of its data. None if that fails for any reason.
    pub(super) fn from_root(file: &dyn StorageBackend) -> Option<Self> {
        let mut header = [0; 320];
        file.read(0, &mut header).ok()?;
        let flags = header[9];
        let slot = &header[64 + 128 * usize::from(flags & SECOND_SLOT)..][..128];
        let is_known = flags & TWO_PHASE != 0
            && [12, 16, 20].map(|at| u32_at(&header, at)) == GEOMETRY.map(Some)
            && slot[0] == FORMAT_VERSION
            && XxHash3_128::oneshot(&slot[..112]).to_le_bytes() == slot[112..];
        if !is_known {
            return None;
        }
        let units_at_open = usize::try_from(file.len().ok()?).ok()? / PAGE_BYTES;
        let checksums = Self {
            expected: Mutex::new(vec![0; units_at_open]),
            units_at_open,
        };
        let (data_tables, system_tables) =
            (Pointer::root(slot, 1, 8)?, Pointer::root(slot, 2, 40)?);
        checksums.walk(file, system_tables, Widths::default(), &mut |definition| {
            let (root, widths) = table(definition)?;
            checksums.walk(file, root, widths, &mut |_| Some(()))
        })?;
        checksums.walk(file, data_tables, Widths::default(), &mut |definition| {
            let (root, widths) = table(definition)?;
            (widths == Widths::default()).then_some(())?;
            checksums.note(root.as_slice())
        })?;
        Some(checksums)
    }

    /// Verifies a whole tree, and visits its values.
    fn walk(
        &self,
        file: &dyn StorageBackend,
        root: Option<Pointer>,
        widths: Widths,
        visit: &mut dyn FnMut(&[u8]) -> Option<()>,
    ) -> Option<()> {
        let mut pending: Vec<Pointer> = root.into_iter().collect();
        while let Some(pointer) = pending.pop() {
            (pointer.first + pointer.units <= self.units_at_open).then_some(())?;
            let mut data = vec![0; pointer.units * PAGE_BYTES];
            let offset = pointer.first as u64 * PAGE_BYTES as u64;
            file.read(offset, &mut data).ok()?;
            let page = Page::parse(&data, widths)?;
            (page.checksum()? == pointer.checksum).then_some(())?;
            pending.extend(page.children()?);
            if !page.is_branch {
                (0..page.count).try_for_each(|at| visit(page.value(at)?))?;
            }
        }
        Some(())
    }

    /// Notes the checksums of pages that were there at open. None if the file was too short for one.
    fn note(&self, pointers: &[Pointer]) -> Option<()> {
        let mut expected = self.expected.lock();
        for pointer in pointers {
            (pointer.first + pointer.units <= self.units_at_open).then_some(())?;
            if expected[pointer.first] & KIND != WRITTEN {
                expected[pointer.first] = tagged(pointer.checksum as u32, FROM_PARENT);
            }
        }
        Some(())
    }

    fn expected(&self, unit: usize) -> u32 {
        self.expected.lock().get(unit).copied().unwrap_or(0)
    }

    /// Fails if what was read at `offset` is not what belongs there.
    pub(super) fn verify(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let first = (offset / PAGE_BYTES as u64) as usize;
        let expected = self.expected(first);
        let is_right = match expected & KIND {
            FROM_PARENT => self.verify_page(data, expected).is_some(),
            WRITTEN => (first..)
                .zip(data.chunks(PAGE_BYTES))
                .all(|(unit, data)| self.expected(unit) == written(data)),
            // The header, and the pages that were verified at open.
            _ => true,
        };
        is_right.then_some(()).ok_or_else(|| {
            let reason =
                format!("the page at byte {offset} has a wrong checksum, or lacks its children");
            io::Error::new(io::ErrorKind::InvalidData, reason)
        })
    }

    fn verify_page(&self, data: &[u8], expected: u32) -> Option<()> {
        let page = Page::parse(data, Widths::default())?;
        (tagged(page.checksum()? as u32, FROM_PARENT) == expected).then_some(())?;
        match page.is_branch {
            true => self.note(&page.children()?),
            false => Some(()),
        }
    }

    /// Notes a write. redb writes the header at offset 0, and otherwise whole pages.
    pub(super) fn wrote(&self, offset: u64, data: &[u8]) {
        if offset == 0 {
            return;
        }
        let first = (offset / PAGE_BYTES as u64) as usize;
        for (unit, data) in (first..).zip(data.chunks(PAGE_BYTES)) {
            let checksum = written(data);
            let mut expected = self.expected.lock();
            if expected.len() <= unit {
                expected.resize(unit + 1, 0);
            }
            expected[unit] = checksum;
        }
    }
}

fn tagged(checksum: u32, kind: u32) -> u32 {
    (checksum & !KIND) | kind
}

fn written(data: &[u8]) -> u32 {
    tagged(crc32c::crc32c(data), WRITTEN)
}
