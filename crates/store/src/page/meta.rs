//! The page that names a generation. Writing it is what commits.

use super::overflow::Overflow;
use super::{GENERATION_AT, Kind, LEVEL_AT, PageId, PageRef, put, seal, u32_at, u64_at, verify};
use crate::block::Buffer;
use crate::error::{Error, Result, intact};

pub(crate) const META_PAGES: u64 = 2;

const MAGIC: &[u8] = b"cowstore";
const FORMAT: u32 = 1;

// All within the first sector, so that a write which is torn between sectors leaves one meta or the other.
const MAGIC_AT: usize = 24;
const FORMAT_AT: usize = 32;
const IDENTITY_AT: usize = 40;
const PAGES_AT: usize = 48;
const KEYS_AT: usize = 56;
const LOG_PAGES_AT: usize = 64;
const LOG_POSITION_AT: usize = 72;
const ROOT_AT: usize = 80;
const DIRECTORY_AT: usize = 90;
const BACKLOG_AT: usize = 104;
const UNLOGGED_GENERATION_AT: usize = 120;

/// Counters stay below this, so that no file can make them overflow.
const COUNTER_MAX: u64 = 1 << 62;

/// The top of a tree that is not empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Root {
    pub pointer: PageRef,
    /// Leaves are level 0.
    pub level: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    pub generation: u64,
    /// Drawn at creation. It salts the log.
    pub identity: u64,
    /// No page from here on is in use.
    pub pages: u64,
    pub keys: u64,
    pub log_pages: u64,
    /// The tree holds what was logged before this.
    pub log_position: u64,
    pub root: Option<Root>,
    /// Of the free list.
    pub directory: Option<PageRef>,
    /// A batch that belongs to this generation, but that its tree may not hold yet.
    pub backlog: Option<Overflow>,
    /// The last generation with changes that were not logged.
    pub unlogged_generation: u64,
}

impl Meta {
    /// Generations take turns, so a commit never overwrites the one before it.
    pub fn slot(&self) -> PageId {
        self.generation % META_PAGES
    }

    /// The metas and the log.
    pub fn reserved_pages(&self) -> u64 {
        META_PAGES.saturating_add(self.log_pages)
    }

    pub fn encode(&self) -> Buffer {
        let mut page = Buffer::zeroed(1);
        put(&mut page, MAGIC_AT, MAGIC);
        put(&mut page, FORMAT_AT, &FORMAT.to_le_bytes());
        put(&mut page, IDENTITY_AT, &self.identity.to_le_bytes());
        put(&mut page, PAGES_AT, &self.pages.to_le_bytes());
        put(&mut page, KEYS_AT, &self.keys.to_le_bytes());
        put(&mut page, LOG_PAGES_AT, &self.log_pages.to_le_bytes());
        put(&mut page, LOG_POSITION_AT, &self.log_position.to_le_bytes());
        put(
            &mut page,
            DIRECTORY_AT,
            &self.directory.unwrap_or_default().encode(),
        );
        put(
            &mut page,
            UNLOGGED_GENERATION_AT,
            &self.unlogged_generation.to_le_bytes(),
        );
        if let Some(backlog) = self.backlog {
            put(&mut page, BACKLOG_AT, &backlog.encode());
        }
        if let Some(root) = self.root {
            put(&mut page, ROOT_AT, &root.pointer.encode());
            page[LEVEL_AT] = root.level;
        }
        seal(&mut page, Kind::Meta, self.slot(), self.generation);
        page
    }

    pub fn decode(page: &[u8], slot: PageId) -> Result<Self> {
        if !page[MAGIC_AT..].starts_with(MAGIC) {
            return Err(Error::NotAStore);
        }
        verify(page, slot, Kind::Meta)?;
        let found = u32_at(page, FORMAT_AT);
        if found != FORMAT {
            return Err(Error::Version { found });
        }
        let level = page[LEVEL_AT];
        let meta = Self {
            generation: u64_at(page, GENERATION_AT),
            identity: u64_at(page, IDENTITY_AT),
            pages: u64_at(page, PAGES_AT),
            keys: u64_at(page, KEYS_AT),
            log_pages: u64_at(page, LOG_PAGES_AT),
            log_position: u64_at(page, LOG_POSITION_AT),
            root: PageRef::decode(&page[ROOT_AT..])
                .non_null()
                .map(|pointer| Root { pointer, level }),
            directory: PageRef::decode(&page[DIRECTORY_AT..]).non_null(),
            backlog: Some(Overflow::decode(&page[BACKLOG_AT..]))
                .filter(|backlog| backlog.bytes > 0),
            unlogged_generation: u64_at(page, UNLOGGED_GENERATION_AT),
        };
        let counters = [meta.generation, meta.pages, meta.keys, meta.log_position];
        let is_plausible = meta.slot() == slot
            && meta.reserved_pages() <= meta.pages
            && meta.unlogged_generation <= meta.generation
            && counters.iter().all(|counter| *counter < COUNTER_MAX);
        intact(is_plausible, slot, "its fields contradict each other")?;
        Ok(meta)
    }
}
