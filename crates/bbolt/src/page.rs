//! What reader and writer agree on: the header of a page, and the meta.

pub const HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;
pub(crate) const BUCKET_BYTES: usize = 16;
/// With the header of its page.
pub(crate) const META_BYTES: usize = 80;

pub const BRANCH: u16 = 0x01;
pub const LEAF: u16 = 0x02;
pub const META: u16 = 0x04;
pub(crate) const FREE_LIST: u16 = 0x10;

/// The flag of a leaf's element whose value is a bucket.
pub(crate) const IS_BUCKET: u32 = 1;
/// The first page behind the metas, and where the writer puts the free list.
pub(crate) const FIRST_PAGE: u64 = 2;
/// In place of the free list's page: every page that no bucket reaches is free. etcd's own files are so.
pub(crate) const NO_FREE_LIST: u64 = u64::MAX;

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

pub fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    array(bytes, at).map(u32::from_le_bytes)
}

pub fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    array(bytes, at).map(u64::from_le_bytes)
}

#[derive(Clone, Copy, Default)]
pub struct Header {
    pub number: u64,
    pub kind: u16,
    pub count: u16,
    pub overflow: u32,
}

impl Header {
    pub fn read(page: &[u8]) -> Option<Self> {
        Some(Self {
            number: u64_at(page, 0)?,
            kind: u16::from_le_bytes(array(page, 8)?),
            count: u16::from_le_bytes(array(page, 10)?),
            overflow: u32_at(page, 12)?,
        })
    }

    pub fn write(self, out: &mut Vec<u8>) {
        out.extend(self.number.to_le_bytes());
        out.extend(self.kind.to_le_bytes());
        out.extend(self.count.to_le_bytes());
        out.extend(self.overflow.to_le_bytes());
    }
}

#[derive(Clone, Copy)]
pub struct Meta {
    pub page_bytes: u32,
    pub root: u64,
    pub free_list: u64,
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    /// None unless it is sound.
    pub fn read(page: &[u8; META_BYTES]) -> Option<Self> {
        let body = &page[HEADER_BYTES..];
        let meta = Self {
            page_bytes: u32_at(body, 8)?,
            root: u64_at(body, 16)?,
            free_list: u64_at(body, 32)?,
            pages: u64_at(body, 40)?,
            transaction: u64_at(body, 48)?,
        };
        let is_sound = u32_at(body, 0)? == MAGIC
            && u32_at(body, 4)? == VERSION
            && u64_at(body, 56)? == fnv_1a(&body[..56])
            && page_sizes().any(|bytes| bytes == meta.page_bytes);
        is_sound.then_some(meta)
    }

    /// Without the header.
    pub fn write(self, out: &mut Vec<u8>) {
        let start = out.len();
        for word in [MAGIC, VERSION, self.page_bytes, 0] {
            out.extend(word.to_le_bytes());
        }
        for word in [self.root, 0, self.free_list, self.pages, self.transaction] {
            out.extend(word.to_le_bytes());
        }
        out.extend(fnv_1a(&out[start..]).to_le_bytes());
    }
}

/// bbolt takes the page size of the machine that makes the file.
pub(crate) fn page_sizes() -> impl Iterator<Item = u32> {
    (10..=18).map(|bits| 1 << bits)
}

fn fnv_1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
