//! Keys with revisions and history, by etcd's rules.

use std::sync::Arc;

use bytes::Bytes;
use rusd_storage::mvcc as inner;
use rusd_storage::{At, ChangeKind, KeyRange, MainRevision, ReadAt, Record};

pub use rusd_storage::mvcc::CompareResult;

use super::backend::{History, check_limit, check_size};
use super::{Backend, StorageError, StorageResult};

/// How much history is read at a time.
const PAGE_BYTES: usize = 1 << 20;

/// A key at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Vec<u8>,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of this value.
    pub mod_revision: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// The lease of the put, or 0. The store does not expire it.
    pub lease: i64,
}

/// The result of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// The keys, in order.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit left keys out.
    pub more: bool,
    /// The number of keys in the range, whatever the limit.
    pub count: usize,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// `"PUT"` or `"DELETE"`.
    pub event_type: String,
    /// The key after the change. After a delete, only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// The key at the revision before, if it existed and that revision is not compacted.
    pub prev_kv: Option<KeyValue>,
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The key.
    pub key: Vec<u8>,
    /// The field of the key, and the value to compare it with.
    pub target: CompareTarget,
    /// The order that the field must have to that value.
    pub result: CompareResult,
}

/// A field of a [`KeyValue`]. The numbers of a missing key are 0, and no comparison of its value holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// [`KeyValue::version`].
    Version(i64),
    /// [`KeyValue::create_revision`].
    CreateRevision(i64),
    /// [`KeyValue::mod_revision`].
    ModRevision(i64),
    /// [`KeyValue::value`].
    Value(Vec<u8>),
    /// [`KeyValue::lease`].
    Lease(i64),
}

/// An operation of a transaction. Its fields are the arguments of the method that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TxnOp {
    /// [`MvccStore::put`].
    Put {
        key: Vec<u8>,
        value: Vec<u8>,
        lease: i64,
    },
    /// [`MvccStore::delete_range`].
    Delete { start: Vec<u8>, end: Vec<u8> },
    /// [`MvccStore::range`] at the newest revision. It sees the earlier operations of its transaction.
    Range {
        start: Vec<u8>,
        end: Vec<u8>,
        limit: usize,
    },
}

/// The result of a [`TxnOp`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOpResult {
    /// The revision of the put.
    Put(i64),
    /// The number of deleted keys.
    Deleted(usize),
    /// The keys that were read.
    Range(RangeResult),
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The revision of the store after the transaction.
    pub revision: i64,
    /// One result for each operation that ran.
    pub results: Vec<TxnOpResult>,
}

/// A multi-version store. Threads can share it: writes run one at a time and share their syncs, and
/// reads do not delay them.
///
/// A range is `[start, end)`. An empty `end` selects the one key `start`, and `b"\0"` selects all keys from `start` on.
#[derive(Clone)]
pub struct MvccStore {
    pub(super) backend: Arc<Backend>,
    pub(super) history: History,
}

impl MvccStore {
    /// Opens the store of a backend. The first call reads all records. Later calls return handles of the same store.
    pub fn new(backend: Arc<Backend>) -> StorageResult<Arc<Self>> {
        drop(backend.enter()?);
        let history = backend.history()?.clone();
        Ok(Arc::new(Self { backend, history }))
    }

    /// Sets a key, with a lease or 0. Returns the new revision and the stored key.
    pub fn put(&self, key: &[u8], value: &[u8], lease: i64) -> StorageResult<(i64, KeyValue)> {
        check_put(key, value)?;
        let _open = self.backend.enter()?;
        let (revision, stored) = self
            .history
            .write(|it| it.stage_put(key, value, lease.into()))?;
        Ok((revision.main.0, stored.into()))
    }

    /// Deletes a range. Returns the store's revision, which moves only if a key existed, and the deleted keys.
    pub fn delete_range(&self, start: &[u8], end: &[u8]) -> StorageResult<(i64, Vec<KeyValue>)> {
        let _open = self.backend.enter()?;
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let delete = [inner::TxnOp::Delete(KeyRange::from_wire(
            start.clone(),
            end.clone(),
        ))];
        let (revision, deleted) = self.history.write(|store| {
            let deleted = store.range(&start, &end, At::Newest, 0, false)?;
            Ok((store.stage_txn(&[], &delete, &[])?.revision.0, deleted))
        })?;
        Ok((revision, RangeResult::from(deleted).kvs))
    }

    /// Reads a range at a revision. Revision 0 is the newest. `limit` is an integer of any type, and 0 is no limit.
    pub fn range(
        &self,
        start: &[u8],
        end: &[u8],
        revision: i64,
        limit: impl TryInto<usize>,
        count_only: bool,
    ) -> StorageResult<RangeResult> {
        let limit = check_limit(limit).map_err(StorageError::InvalidArgument)?;
        let (_open, at) = (self.backend.enter()?, At::from(revision));
        let view = self.history.views.pin(at);
        let view = view.map_err(|error| self.explain(error, revision))?;
        Ok(view.range(start, end, at, limit, count_only)?.into())
    }

    /// Runs `success` if all of `compares` hold, and `failure` otherwise. All its writes share one revision.
    pub fn txn(
        &self,
        compares: impl AsRef<[Compare]>,
        success: impl AsRef<[TxnOp]>,
        failure: impl AsRef<[TxnOp]>,
    ) -> StorageResult<TxnResult> {
        let compares = Vec::from_iter(compares.as_ref().iter().map(Compare::to_inner));
        let (success, failure) = (operations(success.as_ref())?, operations(failure.as_ref())?);
        let _open = self.backend.enter()?;
        let done = self
            .history
            .write(|it| it.stage_txn(&compares, &success, &failure))?;
        let results = done.results.into_iter().map(|result| match result {
            inner::TxnOpResult::Put(revision) => TxnOpResult::Put(revision.main.0),
            inner::TxnOpResult::Deleted(keys) => TxnOpResult::Deleted(keys),
            inner::TxnOpResult::Range(range) => TxnOpResult::Range(range.into()),
        });
        Ok(TxnResult {
            succeeded: done.succeeded,
            revision: done.revision.0,
            results: results.collect(),
        })
    }

    /// All changes from `start_revision` on, in order. With 0, it starts at the oldest revision that is not compacted.
    pub fn watch_events(&self, start_revision: i64) -> StorageResult<Vec<Event>> {
        let _open = self.backend.enter()?;
        // The lock keeps a compaction from starting before the oldest revision is pinned.
        let writer = self.history.writer.lock();
        let oldest = MainRevision(self.compact_revision());
        let view = self.history.views.pin(At::Revision(oldest))?;
        drop(writer);
        let mut next = if start_revision > 0 {
            start_revision.into()
        } else {
            oldest
        };
        let mut events = Vec::new();
        while next <= view.revision() {
            let page = view.history(next, view.revision(), PAGE_BYTES, true);
            let page = page.map_err(|error| self.explain(error, start_revision))?;
            for change in page.changes.into_iter().flat_map(|(_, changes)| changes) {
                let before = At::Revision(change.revision.main.previous());
                let previous = change.previous.map(|it| view.record(it, before)?.decode());
                let event_type = match change.kind {
                    ChangeKind::Put => "PUT",
                    ChangeKind::Delete => "DELETE",
                };
                events.push(Event {
                    event_type: event_type.to_owned(),
                    kv: Record {
                        bytes: change.record,
                    }
                    .decode()?
                    .into(),
                    prev_kv: previous.transpose()?.map(KeyValue::from),
                });
            }
            next = page.next_revision;
        }
        Ok(events)
    }

    /// The newest revision. An empty store is at 1.
    pub fn current_revision(&self) -> i64 {
        self.history.views.peek().revision().0
    }

    /// The revision of the last compaction, or 0. Older revisions cannot be read.
    pub fn compact_revision(&self) -> i64 {
        self.history.views.peek().compacted_revision().0.max(0)
    }

    /// Removes the history below `revision`. 0 or less does nothing. A compacted or future revision is an error.
    pub fn compact(&self, revision: i64) -> StorageResult<()> {
        let _open = self.backend.enter()?;
        let compacted = self.history.compact(revision);
        compacted.map_err(|error| self.explain(error, revision))
    }

    /// Makes all earlier writes durable.
    pub fn flush(&self) -> StorageResult<()> {
        Ok(self.backend.flush()?)
    }

    /// Adds the numbers to an error about a revision.
    fn explain(&self, error: rusd_storage::StorageError, revision: i64) -> StorageError {
        let mut error = StorageError::from(error);
        if let StorageError::Compaction(text) | StorageError::InvalidArgument(text) = &mut error {
            let (oldest, newest) = (self.compact_revision(), self.current_revision());
            *text += &format!(": {revision} was asked for, and the store has {oldest} to {newest}");
        }
        error
    }
}

impl std::fmt::Debug for MvccStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MvccStore").finish_non_exhaustive()
    }
}

fn check_put(key: &[u8], value: &[u8]) -> StorageResult<()> {
    let checked = match key {
        [] => Err("the key of a put is empty: it needs at least one byte".to_owned()),
        _ => check_size(key, value),
    };
    checked.map_err(StorageError::InvalidArgument)
}

fn operations(operations: &[TxnOp]) -> StorageResult<Vec<inner::TxnOp>> {
    let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let range = |start: &[u8], end: &[u8]| KeyRange::from_wire(copy(start), copy(end));
    let convert = |operation: &TxnOp| match operation {
        TxnOp::Put { key, value, lease } => {
            check_put(key, value)?;
            let (key, value, lease) = (copy(key), copy(value), (*lease).into());
            Ok(inner::TxnOp::Put { key, value, lease })
        }
        TxnOp::Delete { start, end } => Ok(inner::TxnOp::Delete(range(start, end))),
        TxnOp::Range { start, end, limit } => {
            let (range, at, limit) = (range(start, end), At::Newest, *limit);
            Ok(inner::TxnOp::Range { range, at, limit })
        }
    };
    operations.iter().map(convert).collect()
}

impl Compare {
    fn to_inner(&self) -> inner::Compare {
        let target = match self.target.clone() {
            CompareTarget::Version(it) => inner::CompareTarget::Version(it),
            CompareTarget::CreateRevision(it) => inner::CompareTarget::CreateRevision(it.into()),
            CompareTarget::ModRevision(it) => inner::CompareTarget::ModRevision(it.into()),
            CompareTarget::Value(it) => inner::CompareTarget::Value(it.into()),
            CompareTarget::Lease(it) => inner::CompareTarget::Lease(it.into()),
        };
        let (key, result) = (self.key.clone().into(), self.result);
        inner::Compare {
            key,
            target,
            result,
        }
    }
}

impl From<rusd_storage::KeyValue> for KeyValue {
    fn from(stored: rusd_storage::KeyValue) -> Self {
        Self {
            key: stored.key.to_vec(),
            value: stored.value.to_vec(),
            create_revision: stored.create_revision,
            mod_revision: stored.mod_revision,
            version: stored.version,
            lease: stored.lease,
        }
    }
}

impl From<inner::RangeResult> for RangeResult {
    fn from(range: inner::RangeResult) -> Self {
        Self {
            kvs: range.kvs.into_iter().map(KeyValue::from).collect(),
            more: range.more,
            count: range.count as usize,
        }
    }
}
