//! Writing a file from sorted keys: bottom up, each page once, in the order of the file.
//!
//! Only the beginning of the file is known last, as it names the root. Who cannot seek writes the same keys twice: once
//! to learn the [`Head`], and once for the pages behind it. Or it [reserves](Writer::reserve) pages for the last
//! bucket, which fixes the root's place. The pages that the bucket leaves over are free.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::page::{self, ELEMENT_BYTES, HEADER_BYTES, Header, Meta};

const PAGE_BYTES: usize = 4096;
/// Two metas and a free list.
const HEAD_PAGES: u64 = 3;
/// bbolt's limits.
const KEY_BYTES_MAX: usize = 32 << 10;
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;
/// bbolt panics when it deletes below a branch with fewer.
const CHILDREN_MIN: usize = 2;
/// A leaf overflows rather than leave more than one in so many bytes empty: values of 2 KiB would double the file.
const SLACK_DIVISOR: usize = 8;
/// The same within reserved pages, of which this bounds the number.
const RESERVED_SLACK_DIVISOR: usize = 64;

/// What no file can hold.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum WriteError {
    /// A key or a name that is empty, or has been; a key below the one before.
    #[error("keys must be non-empty and in ascending order")]
    Order,
    /// The sizes of the key and the value.
    #[error("a key of {0} bytes with a value of {1} bytes exceeds bbolt's limits")]
    TooLarge(usize, usize),
}

/// The beginning of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    root: u64,
    free_list: u64,
    pages: u64,
}

impl Head {
    /// The size of the whole file.
    pub fn file_bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// What comes before all that was [taken](Writer::take).
    pub fn encode(self) -> Vec<u8> {
        let Self {
            root,
            free_list,
            pages,
        } = self;
        let mut out = Vec::new();
        for (kind, number) in [page::META, page::META, page::FREE_LIST]
            .into_iter()
            .zip(0..)
        {
            Header {
                number,
                kind,
                ..Header::default()
            }
            .write(&mut out);
            if kind == page::META {
                Meta {
                    page_bytes: PAGE_BYTES as u32,
                    root,
                    free_list,
                    pages,
                    transaction: number,
                }
                .write(&mut out);
            }
            pad(&mut out);
        }
        out
    }
}

fn pad(out: &mut Vec<u8>) {
    out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
}

/// A page that waits for its parent.
struct Child {
    first_key: Vec<u8>,
    number: u64,
}

fn branch_bytes(children: &[Child]) -> usize {
    let each = children
        .iter()
        .map(|child| ELEMENT_BYTES + child.first_key.len());
    HEADER_BYTES + each.sum::<usize>()
}

/// A file in the making. Beside what was not taken yet, it holds a page for each level of one tree.
#[derive(Default)]
pub struct Writer {
    out: Vec<u8>,
    /// Behind the head.
    pages: u64,
    /// The lengths of each key and value of the open leaf, and all their bytes.
    lengths: Vec<(usize, usize)>,
    data: Vec<u8>,
    flags: u32,
    last_key: Vec<u8>,
    /// The open branch of each level, from the lowest up.
    branches: Vec<Vec<Child>>,
    roots: BTreeMap<Vec<u8>, u64>,
    reserved: Option<Head>,
}

impl Writer {
    /// Adds to the bucket that will be ended next.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), WriteError> {
        if key <= self.last_key.as_slice() {
            return Err(WriteError::Order);
        }
        if key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return Err(WriteError::TooLarge(key.len(), value.len()));
        }
        let used = self.leaf_bytes();
        let room = used.next_multiple_of(PAGE_BYTES);
        let slack_max = room
            / self
                .reserved
                .map_or(SLACK_DIVISOR, |_| RESERVED_SLACK_DIVISOR);
        if used + ELEMENT_BYTES + key.len() + value.len() > room && room - used <= slack_max {
            self.write_leaf();
        }
        key.clone_into(&mut self.last_key);
        self.lengths.push((key.len(), value.len()));
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        Ok(())
    }

    /// Makes a bucket of what was put since the last one. Names may come in any order.
    pub fn end_bucket(&mut self, name: &[u8]) -> Result<(), WriteError> {
        let root = self.end_tree();
        match self.roots.insert(name.to_vec(), root) {
            None => Ok(()),
            Some(_) => Err(WriteError::Order),
        }
    }

    /// Reserves pages for one more bucket, and returns the head that [`finish`](Self::finish) will return if the bucket
    /// stays within these bounds. `bytes` counts its keys and values. With short keys, up to 3% of the pages stay free.
    /// The names of all buckets must fit one page.
    pub fn reserve(&mut self, records: u64, bytes: u64, key_bytes_max: u8) -> Head {
        let leaf_bytes_min = PAGE_BYTES - PAGE_BYTES / RESERVED_SLACK_DIVISOR - HEADER_BYTES;
        let children = (PAGE_BYTES - HEADER_BYTES) / (ELEMENT_BYTES + usize::from(key_bytes_max));
        // The last page of each level may be nearly empty.
        let mut level = (bytes + records * ELEMENT_BYTES as u64) / leaf_bytes_min as u64 + 2;
        let mut root = HEAD_PAGES + self.pages + level;
        while level > 1 {
            level = level / (children - CHILDREN_MIN) as u64 + 1;
            root += level;
        }
        *self.reserved.insert(Head {
            root,
            free_list: page::NO_FREE_LIST,
            pages: root + 1,
        })
    }

    /// Adds up to `bytes_max` of the reserved pages that the last bucket has left over. False if there are no more.
    pub fn pad(&mut self, bytes_max: usize) -> bool {
        let root = self.reserved.map_or(0, |head| head.root);
        let left = root.saturating_sub(HEAD_PAGES + self.pages);
        let pages = left.min(bytes_max.div_ceil(PAGE_BYTES) as u64);
        self.pages += pages;
        self.out
            .resize(self.out.len() + pages as usize * PAGE_BYTES, 0);
        pages < left
    }

    /// The pages that were completed since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        // With no margin, every piece that is longer than the one before would be copied to grow.
        let next = Vec::with_capacity(self.out.len() + self.out.len() / 4);
        std::mem::replace(&mut self.out, next)
    }

    /// The beginning of the file, and its last pages. End the last bucket first.
    pub fn finish(mut self) -> Result<(Head, Vec<u8>), WriteError> {
        debug_assert!(self.lengths.is_empty(), "keys without a bucket");
        self.pad(usize::MAX);
        self.flags = page::IS_BUCKET;
        for (name, root) in std::mem::take(&mut self.roots) {
            self.put(&name, [root.to_le_bytes(), [0; 8]].as_flattened())?;
        }
        let root = self.end_tree();
        let pages = HEAD_PAGES + self.pages;
        let free_list = self
            .reserved
            .map_or(page::FIRST_PAGE, |head| head.free_list);
        Ok((
            Head {
                root,
                free_list,
                pages,
            },
            self.out,
        ))
    }

    fn leaf_bytes(&self) -> usize {
        HEADER_BYTES + self.lengths.len() * ELEMENT_BYTES + self.data.len()
    }

    /// Writes all that is open. Returns the root.
    fn end_tree(&mut self) -> u64 {
        self.write_leaf();
        self.last_key.clear();
        let mut level = 0;
        // Only the top has a single child: a level that was written to has kept two.
        while self.branches[level].len() > 1 {
            let children = std::mem::take(&mut self.branches[level]);
            self.write_branch(level, children);
            level += 1;
        }
        std::mem::take(&mut self.branches)[level][0].number
    }

    fn begin_page(&mut self, kind: u16, count: usize, bytes: usize) -> u64 {
        let (number, pages) = (HEAD_PAGES + self.pages, bytes.div_ceil(PAGE_BYTES));
        self.pages += pages as u64;
        Header {
            number,
            kind,
            count: count as u16,
            overflow: pages as u32 - 1,
        }
        .write(&mut self.out);
        number
    }

    fn write_leaf(&mut self) {
        let number = self.begin_page(page::LEAF, self.lengths.len(), self.leaf_bytes());
        let first_key = self.data[..self.lengths.first().map_or(0, |(key, _)| *key)].to_vec();
        let mut offset = self.lengths.len() * ELEMENT_BYTES;
        for (key, value) in self.lengths.drain(..) {
            let element = [self.flags, offset as u32, key as u32, value as u32];
            self.out
                .extend_from_slice(element.map(u32::to_le_bytes).as_flattened());
            offset = offset + key + value - ELEMENT_BYTES;
        }
        self.out.append(&mut self.data);
        pad(&mut self.out);
        self.adopt(0, Child { first_key, number });
    }

    fn write_branch(&mut self, level: usize, mut children: Vec<Child>) {
        let number = self.begin_page(page::BRANCH, children.len(), branch_bytes(&children));
        let mut offset = children.len() * ELEMENT_BYTES;
        for child in &children {
            self.out.extend((offset as u32).to_le_bytes());
            self.out
                .extend((child.first_key.len() as u32).to_le_bytes());
            self.out.extend(child.number.to_le_bytes());
            offset = offset + child.first_key.len() - ELEMENT_BYTES;
        }
        for child in &children {
            self.out.extend_from_slice(&child.first_key);
        }
        pad(&mut self.out);
        let first_key = children.swap_remove(0).first_key;
        self.adopt(level + 1, Child { first_key, number });
    }

    fn adopt(&mut self, level: usize, child: Child) {
        if level == self.branches.len() {
            self.branches.push(Vec::new());
        }
        let open = &mut self.branches[level];
        open.push(child);
        if open.len() >= 2 * CHILDREN_MIN && branch_bytes(open) > PAGE_BYTES {
            let full = open.drain(..open.len() - CHILDREN_MIN).collect();
            self.write_branch(level, full);
        }
    }
}
