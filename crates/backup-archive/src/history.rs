//! Reads keys and their changes from a replayed store, in memory that does not grow with other keys.

use crate::catalog::no_base;
use crate::replay::{Checks, Replay};
use crate::{Archive, ArchiveError, Base, ChangeTime, Result, Target};
use bytes::Bytes;
use prost::Message;
use rusd_etcd_files::Progress;
use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::ids::Revision;
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::request::ROOT;
use rusd_state::Applied;
use rusd_storage::{
    At, ChangeKind, KeyRange, MvccStore, ReadAt, ReadView, RecordRevision, StorageResult,
};
use std::cell::LazyCell;
use std::ops::ControlFlow;

const PAGE_BYTES: usize = 1 << 20;

/// Who made a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Author {
    /// An authenticated user.
    User(String),
    /// The key's lease expired.
    Expiry,
    /// Authentication was off, or only a base snapshot has the change.
    Unknown,
}

impl Author {
    fn of(entry: &Bytes) -> Self {
        let request = InternalRaftRequest::decode(entry.clone()).unwrap_or_default();
        let header = request.header.unwrap_or_default();
        // The lease timer acts as root. Unlike a client that has logged in as root, it has no auth revision.
        if request.lease_revoke.is_some() && header.username == ROOT && header.auth_revision == 0 {
            Self::Expiry
        } else if header.username.is_empty() {
            Self::Unknown
        } else {
            Self::User(header.username)
        }
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyChange {
    /// Its timeline.
    pub timeline: u32,
    /// When it was made.
    pub time: ChangeTime,
    /// Who made it.
    pub author: Author,
    /// Whether the key was deleted.
    pub is_delete: bool,
    /// The key as written. Of a deletion, the key and the revision.
    pub kv: KeyValue,
}

impl Archive<'_> {
    /// Reports the changes of a range of keys in one timeline or all, oldest first. It omits those that are certainly
    /// older than `since_ms`.
    pub fn history(
        &mut self,
        range: &KeyRange,
        (only, since_ms): (Option<u32>, u64),
        progress: Progress<'_>,
        report: &mut dyn FnMut(KeyChange),
    ) -> Result<()> {
        let mut windows = self.windows(only)?.into_iter().peekable();
        while let Some((window, bases)) = windows.next() {
            // The last changes of a window may be undated, so only the start of the next window bounds their times.
            let latest_ms = windows
                .peek()
                .map(|(next, _)| next.start.time_ms.max(window.end.time_ms));
            if latest_ms.is_some_and(|it| it < since_ms) {
                continue;
            }
            let mut tell = |time, author, is_delete, record: &[u8]| {
                // The record was encoded by this process.
                let kv = KeyValue::decode(record).unwrap_or_default();
                report(KeyChange {
                    timeline: window.timeline,
                    time,
                    author,
                    is_delete,
                    kv,
                });
            };
            let mut replay = match self.start_before(&bases, since_ms, progress)? {
                Some(replay) => replay,
                None => {
                    let first = bases
                        .first()
                        .ok_or_else(|| no_base(window.timeline, None))?;
                    let replay =
                        self.start(first, self.scratch.engine()?, Checks::Cheap, progress)?;
                    let view = replay.machine.views().load();
                    retained_history(&view, range, &mut |is_delete, record| {
                        tell(ChangeTime::Unknown, Author::Unknown, is_delete, record)
                    })
                    .map_err(ArchiveError::local)?;
                    replay
                }
            };
            let mut observe =
                |applied: &Applied, store: &MvccStore, (entry, time): (&Bytes, ChangeTime)| {
                    let author = LazyCell::new(|| Author::of(entry));
                    if !time.precedes(since_ms) {
                        applied_history(applied, store, range, &mut |is_delete, record| {
                            tell(time, Author::clone(&author), is_delete, record)
                        });
                    }
                };
            self.advance(
                &mut replay,
                (Target::Newest, window.end.index),
                progress,
                &mut observe,
            )?;
        }
        Ok(())
    }

    /// Loads the newest base that certainly has no change from this time on.
    fn start_before(
        &self,
        bases: &[Base],
        time_ms: u64,
        progress: Progress<'_>,
    ) -> Result<Option<Replay>> {
        for base in bases.iter().rev().filter(|it| it.point.time_ms < time_ms) {
            let replay = self.start(base, self.scratch.engine()?, Checks::Cheap, progress)?;
            if replay.check_dated(time_ms).is_ok() {
                return Ok(Some(replay));
            }
        }
        Ok(None)
    }
}

/// Receives whether a change is a delete, and its marshalled `KeyValue`.
type Tell<'a> = &'a mut dyn FnMut(bool, &[u8]);

/// Visits the keys of a range in key order, until the visitor returns false.
pub(crate) fn records_at(
    view: &ReadView,
    range: &KeyRange,
    at: At,
    visit: &mut dyn FnMut(KeyValue) -> bool,
) -> StorageResult<()> {
    let mut revisions = Vec::new();
    view.walk(range, at, &mut |_, meta| {
        revisions.push(meta.mod_revision);
        ControlFlow::Continue(())
    })?;
    for revision in revisions {
        if !visit(view.record(revision, at)?.decode()?) {
            break;
        }
    }
    Ok(())
}

/// The changes that a base still has: the versions that its last compaction kept, and all after that.
fn retained_history(view: &ReadView, range: &KeyRange, tell: Tell<'_>) -> StorageResult<()> {
    let main = view.compacted_revision().max(Revision(1));
    records_at(view, range, At::Revision(main), &mut |kv| {
        if kv.mod_revision < main.0 {
            tell(false, &kv.encode_to_vec());
        }
        true
    })?;
    let wanted = |key: &[u8]| !key.is_empty() && range.contains(key);
    let mut from = RecordRevision { main, sub: 0 };
    while from.main <= view.revision() {
        let (changes, next) =
            view.history_part(from, view.revision(), PAGE_BYTES, false, &wanted)?;
        for change in changes {
            tell(change.kind == ChangeKind::Delete, &change.record);
        }
        from = next;
    }
    Ok(())
}

/// The changes of the entry that `store` has just applied, with those of its bulk deletes.
fn applied_history(applied: &Applied, store: &MvccStore, range: &KeyRange, tell: Tell<'_>) {
    let Some(revision) = applied.revision else {
        return;
    };
    let bulk_deletes = store.bulk_deletes(revision);
    for change in &applied.changes {
        if let Some(bulk) = bulk_deletes.iter().find(|it| it.end() == change.revision) {
            bulk.for_each_key(&mut |key| {
                if range.contains(key) {
                    let tombstone = KeyValue {
                        key: key.to_vec().into(),
                        mod_revision: revision.0,
                        ..KeyValue::default()
                    };
                    tell(true, &tombstone.encode_to_vec());
                }
            });
        }
        if range.contains(&change.key) {
            tell(change.kind == ChangeKind::Delete, &change.record);
        }
    }
}
