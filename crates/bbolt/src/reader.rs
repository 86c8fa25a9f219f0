//! Reading a file that nobody vouches for.
//!
//! Only the metas have a checksum. Of the rest, whatever can be checked is: bounds, the number in each page, the order
//! of keys. A walk holds one page for each level, and reads no more pages than the file has, however they are linked.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use thiserror::Error;

use crate::page::{
    self, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, Header, META_BYTES, Meta, u32_at, u64_at,
};

/// With two children to a branch, no disk holds a deeper tree.
const DEPTH_MAX: usize = 48;
/// etcd has ten.
const BUCKETS_MAX: usize = 64;

/// Where the bytes of a file are.
pub trait Source {
    /// How many there are.
    fn size(&self) -> io::Result<u64>;
    /// Fills the buffer with those from an offset on.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl Source for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl Source for Vec<u8> {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|at| self.get(at..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }
}

/// Why a file cannot be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// It does not begin as one.
    #[error("it is not a bbolt file, or both of its meta pages are damaged")]
    NotBbolt,
    /// Its end is missing.
    #[error("it is truncated: it has {found} bytes of {expected}")]
    Short {
        /// Its size.
        found: u64,
        /// What its meta says.
        expected: u64,
    },
    /// bbolt writes no such page.
    #[error("page {0} is damaged: {1}")]
    Page(u64, &'static str),
    /// The system refused.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A named, ordered map in a file.
#[derive(Debug)]
pub struct Bucket {
    /// Its name.
    pub name: Vec<u8>,
    root: u64,
    /// Its only leaf, if `root` is 0.
    inline: Vec<u8>,
}

/// An open file.
pub struct Reader<'a> {
    source: &'a dyn Source,
    meta: Meta,
}

impl<'a> Reader<'a> {
    /// Finds the newest transaction. Bytes behind its last page are passed over.
    pub fn open(source: &'a dyn Source) -> Result<Self, ReadError> {
        let found = source.size()?;
        let mut metas: Vec<Meta> = Vec::new();
        // Where the second one lies, only the first says, and that may be the damaged one.
        for offset in std::iter::once(0).chain(page::page_sizes()) {
            let is_elsewhere = metas.iter().any(|meta| meta.page_bytes != offset);
            if is_elsewhere || u64::from(offset) + META_BYTES as u64 > found {
                continue;
            }
            let mut page = [0; META_BYTES];
            source.fill(&mut page, offset.into())?;
            metas.extend(Meta::read(&page).filter(|meta| offset == 0 || meta.page_bytes == offset));
        }
        let meta = metas.into_iter().max_by_key(|meta| meta.transaction);
        let reader = Self {
            source,
            meta: meta.ok_or(ReadError::NotBbolt)?,
        };
        match reader.size() {
            expected if expected > found => Err(ReadError::Short { found, expected }),
            _ => Ok(reader),
        }
    }

    /// The bytes of all pages, free ones too.
    pub fn size(&self) -> u64 {
        self.meta.pages.saturating_mul(self.meta.page_bytes.into())
    }

    /// The number of the newest transaction.
    pub fn transaction(&self) -> u64 {
        self.meta.transaction
    }

    /// The buckets, in order of their names.
    pub fn buckets(&self) -> Result<Vec<Bucket>, ReadError> {
        let mut buckets = Vec::new();
        let damaged = |reason| ReadError::Page(self.meta.root, reason);
        let mut take = |name: &[u8], value: &[u8]| {
            if buckets.len() == BUCKETS_MAX {
                return Err(damaged("there are too many buckets"));
            }
            let parts = u64_at(value, 0).zip(value.get(BUCKET_BYTES..));
            let (root, inline) = parts.ok_or_else(|| damaged("a bucket is truncated"))?;
            buckets.push(Bucket {
                name: name.to_vec(),
                root,
                inline: inline.to_vec(),
            });
            Ok(())
        };
        Walk::new(self, page::IS_BUCKET).page(self.meta.root, 0, &mut take)?;
        Ok(buckets)
    }

    /// Visits the keys and values of a bucket, ascending, until there is an error.
    pub fn scan<E: From<ReadError>>(
        &self,
        bucket: &Bucket,
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.scan_after(bucket, &[], visit)
    }

    /// The same for the keys greater than `after`. Subtrees without such a key are not read.
    pub fn scan_after<E: From<ReadError>>(
        &self,
        bucket: &Bucket,
        after: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut walk = Walk {
            after,
            ..Walk::new(self, 0)
        };
        match bucket.root {
            0 => walk.node(self.meta.root, &bucket.inline, 0, &mut visit),
            root => walk.page(root, 0, &mut visit),
        }
    }
}

type Visit<'a, E> = dyn FnMut(&[u8], &[u8]) -> Result<(), E> + 'a;

/// One way through one tree.
struct Walk<'a> {
    reader: &'a Reader<'a>,
    /// What each element of a leaf has to have.
    flags: u32,
    pages_left: u64,
    /// Empty before the first, which no key is.
    last_key: Vec<u8>,
    /// Keys up to this one are skipped.
    after: &'a [u8],
}

impl<'a> Walk<'a> {
    fn new(reader: &'a Reader<'a>, flags: u32) -> Self {
        Self {
            reader,
            flags,
            pages_left: reader.meta.pages,
            last_key: Vec::new(),
            after: &[],
        }
    }

    fn read(&mut self, number: u64) -> Result<Vec<u8>, ReadError> {
        let Reader { source, meta } = self.reader;
        let damaged = |reason| ReadError::Page(number, reason);
        if !(page::FIRST_PAGE..meta.pages).contains(&number) {
            return Err(damaged("it lies outside of the file"));
        }
        let page_bytes = meta.page_bytes as usize;
        let mut page = vec![0; page_bytes];
        source.fill(&mut page, number * page_bytes as u64)?;
        let header = Header::read(&page).filter(|header| header.number == number);
        let pages = 1 + u64::from(
            header
                .ok_or_else(|| damaged("its header has the wrong page ID"))?
                .overflow,
        );
        if number + pages > meta.pages {
            return Err(damaged("it ends outside of the file"));
        }
        let left = self.pages_left.checked_sub(pages);
        self.pages_left = left.ok_or_else(|| damaged("pages are used more than once"))?;
        page.resize(pages as usize * page_bytes, 0);
        source.fill(&mut page[page_bytes..], (number + 1) * page_bytes as u64)?;
        Ok(page)
    }

    fn page<E: From<ReadError>>(
        &mut self,
        number: u64,
        depth: usize,
        visit: &mut Visit<'_, E>,
    ) -> Result<(), E> {
        let page = self.read(number)?;
        self.node(number, &page, depth, visit)
    }

    fn node<E: From<ReadError>>(
        &mut self,
        number: u64,
        page: &[u8],
        depth: usize,
        visit: &mut Visit<'_, E>,
    ) -> Result<(), E> {
        let damaged = |reason| E::from(ReadError::Page(number, reason));
        let outside = || damaged("an element has an invalid offset");
        let header = Header::read(page).ok_or_else(outside)?;
        let mut end = HEADER_BYTES + usize::from(header.count) * ELEMENT_BYTES;
        let mut elements = (HEADER_BYTES..end).step_by(ELEMENT_BYTES);
        match header.kind {
            page::BRANCH if depth == DEPTH_MAX => Err(damaged("the tree is too deep")),
            page::BRANCH if header.count > 0 => {
                let mut children = Vec::new();
                for at in elements {
                    let first_key = follow(page, &mut end, at, 0).ok_or_else(outside)?;
                    if !self.after.is_empty() && first_key <= self.after {
                        children.clear();
                    }
                    children.push(u64_at(page, at + 8).ok_or_else(outside)?);
                }
                let mut children = children.into_iter();
                children.try_for_each(|child| self.page(child, depth + 1, visit))
            }
            page::LEAF => elements.try_for_each(|at| {
                let key = follow(page, &mut end, at, 4).ok_or_else(outside)?;
                let value = take(page, &mut end, at + 12).ok_or_else(outside)?;
                if u32_at(page, at) != Some(self.flags) {
                    return Err(damaged("it mixes buckets and values"));
                }
                if key <= self.last_key.as_slice() {
                    return Err(damaged("its keys are out of order"));
                }
                key.clone_into(&mut self.last_key);
                if key <= self.after {
                    return Ok(());
                }
                visit(key, value)
            }),
            _ => Err(damaged("it is neither a branch nor a leaf")),
        }
    }
}

/// The key of an element, whose offset stands `field` bytes into it. bbolt leaves no gaps, so it has to begin at `end`:
/// that shows a wrong count or length, and keeps elements from sharing bytes.
fn follow<'p>(page: &'p [u8], end: &mut usize, element: usize, field: usize) -> Option<&'p [u8]> {
    let start = element.checked_add(u32_at(page, element + field)? as usize)?;
    (start == *end).then(|| take(page, end, element + field + 4))?
}

/// The bytes from `end` on whose length stands at `length_at`.
fn take<'p>(page: &'p [u8], end: &mut usize, length_at: usize) -> Option<&'p [u8]> {
    let bytes = page.get(*end..)?.get(..u32_at(page, length_at)? as usize)?;
    *end += bytes.len();
    Some(bytes)
}
