//! HashKV, equal to etcd's at equal revision and compacted revision.
//!
//! etcd hashes its `key` bucket: CRC-32C over the bucket's name and then, in order of revision, over each record's key
//! (see [`RecordRevision::wire_key`]) and stored value, up to the revision asked
//! for. Members remove superseded records at their own pace, so records at or below the compacted revision count only
//! if
//!
//! * a key is alive at the revision asked for, and the record is what it holds there; or
//! * no key at all is alive there, and the record is what compaction left: the newest of its key at the compacted
//!   revision.
//!
//! A tombstone at or below the compacted revision never counts.

use std::sync::Arc;

use rusd_proto::ids::Revision;

use super::kept_hashes::HashKv;
use super::page::PageEnd;
use super::pins::ReadGuard;
use super::view::{ReadView, Views};
use crate::error::{StorageError, StorageResult};
use crate::key_range::KeyRange;
use crate::record::{Fields, tombstone_bytes};
use crate::revision::{At, RecordRevision};

/// The name of etcd's bucket.
pub(super) const BUCKET: &[u8] = b"key";
/// How much is read at a time, and hashed in a step.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// HashKV under way, in steps of a page each. Physical compaction waits for it.
pub struct Hashing {
    views: Views,
    at: At,
    /// None until the first step.
    begun: Option<Begun>,
}

struct Begun {
    view: Arc<ReadView>,
    hash: PartialHash,
    _pin: ReadGuard,
}

impl Hashing {
    /// Nothing is read, and no view held, before the first step.
    pub fn new(views: Views, at: At) -> Self {
        Self {
            views,
            at,
            begun: None,
        }
    }

    /// Hashes the next page. The result, when that was the last.
    pub fn step(&mut self) -> StorageResult<Option<HashKv>> {
        if let Some(begun) = &mut self.begun {
            return begun.hash.step(&begun.view);
        }
        let view = self.views.load();
        if let At::Revision(revision) = self.at
            && let Some(kept) = view.shared.hashes.at(revision)
        {
            return Ok(Some(kept));
        }
        match view.begin_hash(self.at) {
            Ok((hash, pin)) => {
                self.begun = Some(Begun {
                    view,
                    hash,
                    _pin: pin,
                });
                Ok(None)
            }
            // A newer view knows of the compaction that has overtaken this one.
            Err(StorageError::Superseded) if !Arc::ptr_eq(&view, &self.views.load()) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl ReadView {
    /// HashKV at a revision. Reads the whole history up to there; physical compaction
    /// waits for it. [`Superseded`](StorageError::Superseded) if this view is too old to begin with.
    pub fn hash_kv(&self, at: impl Into<At>) -> StorageResult<HashKv> {
        let (hash, _pin) = self.begin_hash(at.into())?;
        hash.finish(self)
    }

    fn begin_hash(&self, at: At) -> StorageResult<(PartialHash, ReadGuard)> {
        let through = at.or_newest(self.revision);
        // Below 1 there is nothing to hash, and nothing of it can be compacted: as in etcd.
        if through > Revision(0) && through < self.compacted {
            return Err(StorageError::Compacted);
        }
        if through > self.revision {
            return Err(StorageError::FutureRevision);
        }
        let pin = self
            .shared
            .pins
            .pin(self.compacted.max(Revision(0)))
            .ok_or(StorageError::Superseded)?;
        Ok((PartialHash::new(through, self.kept_at(through)), pin))
    }

    /// At which revision the records that were compacted have to be their key's newest to count in a hash through
    /// `through`.
    pub(super) fn kept_at(&self, through: Revision) -> Revision {
        if self
            .index
            .count(&KeyRange::all(), At::from(through), self.revision)
            > 0
        {
            through
        } else {
            self.compacted
        }
    }

    /// Whether a record is what its key holds at a revision.
    pub(super) fn holds(&self, key: &[u8], record: RecordRevision, at: Revision) -> bool {
        let held = self.index.get(key, At::from(at));
        held.is_some_and(|meta| meta.mod_revision == record)
    }

    /// Whether a record is part of a hash. `kept_at` comes from [`kept_at`](Self::kept_at).
    pub(super) fn counts(
        &self,
        key: &[u8],
        record: RecordRevision,
        tombstone: bool,
        kept_at: Revision,
    ) -> bool {
        record.main > self.compacted || (!tombstone && self.holds(key, record, kept_at))
    }

    /// Whether a key was deleted at a revision.
    pub(super) fn deletes_at(&self, revision: Revision) -> StorageResult<bool> {
        let mut from = RecordRevision {
            main: revision,
            sub: 0,
        };
        while from.main <= revision {
            let page = self
                .shared
                .page(from, revision, PAGE_BYTES, PageEnd::Record)?;
            if page.records.iter().any(|record| record.tombstone) {
                return Ok(true);
            }
            from = page.next;
        }
        Ok(false)
    }
}

/// The hash of a part of the history.
pub(super) struct PartialHash {
    pub(super) hash: u32,
    /// The first record that is not in it.
    from: RecordRevision,
    through: Revision,
    kept_at: Revision,
}

impl PartialHash {
    /// Of nothing yet. `through` has to be readable in the view of each step: whoever calls has pinned its compacted
    /// revision.
    pub(super) fn new(through: Revision, kept_at: Revision) -> Self {
        Self {
            hash: crc32c::crc32c(BUCKET),
            from: RecordRevision {
                main: Revision(1),
                sub: 0,
            },
            through,
            kept_at,
        }
    }

    /// Hashes all the rest.
    pub(super) fn finish(mut self, view: &ReadView) -> StorageResult<HashKv> {
        loop {
            if let Some(hash) = self.step(view)? {
                return Ok(hash);
            }
        }
    }

    /// Adds a page. The result, once everything is in it.
    fn step(&mut self, view: &ReadView) -> StorageResult<Option<HashKv>> {
        if self.from.main > self.through {
            return Ok(Some(HashKv {
                hash: self.hash,
                revision: self.through,
                compact_revision: view.compacted,
            }));
        }
        let page = view
            .shared
            .page(self.from, self.through, PAGE_BYTES, PageEnd::Record)?;
        self.from = page.next;
        for record in page.records {
            self.add(view, record.revision, record.tombstone, &record.event)?;
        }
        Ok(None)
    }

    /// Adds the next record, if it counts.
    pub(super) fn add(
        &mut self,
        view: &ReadView,
        revision: RecordRevision,
        tombstone: bool,
        record: &[u8],
    ) -> StorageResult<()> {
        let key = &record[Fields::read(record)?.key];
        if view.counts(key, revision, tombstone, self.kept_at) {
            self.append(revision, tombstone, key, record);
        }
        Ok(())
    }

    /// Adds the next record that counts.
    pub(super) fn append(
        &mut self,
        revision: RecordRevision,
        tombstone: bool,
        key: &[u8],
        record: &[u8],
    ) {
        hashed_parts(revision, tombstone, key, record, |part| {
            self.hash = crc32c::crc32c_append(self.hash, part);
        });
    }
}

/// Visits the bytes that a record adds to a hash.
pub(super) fn hashed_parts(
    revision: RecordRevision,
    tombstone: bool,
    key: &[u8],
    record: &[u8],
    mut visit: impl FnMut(&[u8]),
) {
    let (wire_key, length) = revision.wire_key(tombstone);
    visit(&wire_key[..length]);
    let stored = if tombstone {
        tombstone_bytes(key).min(record.len())
    } else {
        record.len()
    };
    visit(&record[..stored]);
}
