//! Where changes wait, sorted, until there are enough of them to be worth a commit.
//!
//! A batch is copied into an arena in one piece and indexed; a key above all others is indexed in constant time. Then
//! the buffer's horizon moves past it, which shows all of it to readers at once. Nothing is ever changed or removed, so
//! a snapshot of a buffer is just its horizon.

mod batch;
mod filter;
mod hash;
mod segmented;
mod skiplist;

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use bytes::BytesMut;
use parking_lot::{RwLock, RwLockWriteGuard};

use crate::range::Direction;
pub use batch::Batch;
pub(crate) use batch::Change;
use filter::Filter;
use skiplist::{BYTES_PER_CHANGE, Place, SkipList};

/// The arena grows by this much.
const CHUNK_BYTES: usize = 64 << 10;

/// A long batch lets waiting readers in this often.
const CHANGES_PER_LOCK: usize = 1024;

/// The horizon before which all changes are.
pub(crate) const EVERYTHING: u32 = u32::MAX;

pub(crate) struct WriteBuffer {
    contents: RwLock<Contents>,
    horizon: AtomicU32,
    bytes: AtomicUsize,
    capacity_bytes: usize,
}

struct Contents {
    /// What is left of the newest chunk of the arena.
    chunk: BytesMut,
    index: SkipList,
    filter: Filter,
}

impl WriteBuffer {
    pub fn new(capacity_bytes: usize) -> Self {
        let filter = Filter::new(capacity_bytes / BYTES_PER_CHANGE);
        Self {
            contents: RwLock::new(Contents {
                chunk: BytesMut::new(),
                index: SkipList::new(),
                filter,
            }),
            horizon: AtomicU32::new(0),
            bytes: AtomicUsize::new(0),
            capacity_bytes,
        }
    }

    /// The memory that `batch` takes in a buffer. One of the two at a time also has its changes listed by a commit.
    pub fn cost(batch: &Batch) -> usize {
        batch.encoded().len() + batch.len() * (BYTES_PER_CHANGE + size_of::<Change>() / 2)
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// How many changes readers see.
    pub fn horizon(&self) -> u32 {
        self.horizon.load(Ordering::Acquire)
    }

    pub fn keys(&self) -> usize {
        self.contents.read().index.keys()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// An empty buffer has room for any batch: one that was split could survive a crash in part.
    pub fn has_room_for(&self, batch: &Batch) -> bool {
        self.is_empty() || self.bytes() + Self::cost(batch) <= self.capacity_bytes
    }

    /// For one writer at a time. Returns the horizon that [reveals](Self::reveal) the batch.
    pub fn append(&self, batch: &Batch) -> u32 {
        let encoded = batch.encoded();
        let stored = if encoded.len() > CHUNK_BYTES / 16 {
            BytesMut::from(encoded)
        } else {
            let chunk = &mut self.contents.write().chunk;
            if chunk.capacity() < encoded.len() {
                *chunk = BytesMut::with_capacity(CHUNK_BYTES);
            }
            chunk.extend_from_slice(encoded);
            chunk.split()
        };
        let mut contents = self.contents.write();
        for (count, change) in (1..).zip(Change::split(stored.freeze())) {
            contents.filter.insert(change.key());
            contents.index.insert(change);
            if count % CHANGES_PER_LOCK == 0 {
                RwLockWriteGuard::bump(&mut contents);
            }
        }
        self.bytes.fetch_add(Self::cost(batch), Ordering::Relaxed);
        contents.index.horizon()
    }

    pub fn reveal(&self, horizon: u32) {
        self.horizon.fetch_max(horizon, Ordering::Release);
    }

    /// The last change to `key` before `horizon`.
    pub fn get(&self, key: &[u8], horizon: u32) -> Option<Change> {
        let Contents { index, filter, .. } = &*self.contents.read();
        (index.spans(key) && filter.may_contain(key)).then(|| index.get(key, horizon).cloned())?
    }

    /// Begins a walk forward from `bound` or backward from below it; without one, over everything.
    pub fn walk(&self, bound: Option<&[u8]>, direction: Direction, horizon: u32) -> Walk {
        Walk {
            place: self.contents.read().index.seek(bound, direction),
            direction,
            horizon,
        }
    }

    /// The last change to the next key of a walk that began in this buffer.
    pub fn step(&self, walk: &mut Walk) -> Option<Change> {
        self.contents
            .read()
            .index
            .step(&mut walk.place, walk.direction, walk.horizon)
            .cloned()
    }
}

/// A position among the keys of a buffer. It holds no lock.
pub(crate) struct Walk {
    place: Place,
    direction: Direction,
    horizon: u32,
}
