//! Reading ahead for a group of entries.
//!
//! Applying an entry may read the current record of a key: for `prev_kv`, a compare of a value, or a watcher's previous
//! record. Entries are applied one at a time, so cache misses would add up. One batched read before the group lets the
//! engine wait for them together. It changes no state, and a record that it misses is read during apply as usual.

use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb::compare::CompareTarget;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_storage::{At, ReadAt, RecordRevision};

/// More would push the first records out of a small cache before they are used.
const BYTES_MAX: u64 = 4 << 20;
/// What a record takes of a cache at least: the pages around it are read too.
const RECORD_BYTES_MIN: u32 = 8 << 10;

/// The records that some requests will read.
pub struct Prefetch<'a, R> {
    reader: &'a R,
    /// Whether a watcher wants the previous record of each change.
    is_watched: bool,
    revisions: Vec<RecordRevision>,
    bytes: u64,
}

impl<'a, R: ReadAt> Prefetch<'a, R> {
    /// `is_watched` says whether the previous record of each change is read for watchers.
    pub fn new(reader: &'a R, is_watched: bool) -> Self {
        Self {
            reader,
            is_watched,
            revisions: Vec::new(),
            bytes: 0,
        }
    }

    /// Notes the single keys that an entry reads. `wanted` says whether a caller waits for its reply.
    pub fn add(&mut self, data: &Bytes, wanted: bool) {
        let Ok(request) = InternalRaftRequest::decode(data.clone()) else {
            return;
        };
        if let Some(put) = &request.put {
            self.put(put, wanted);
        } else if let Some(delete) = &request.delete_range {
            self.delete(delete, wanted);
        } else if let Some(txn) = &request.txn {
            self.txn(txn, wanted);
        }
    }

    /// Reads the records, and returns how many. Errors are left to the reads of apply, which report them.
    pub fn read(mut self) -> usize {
        self.revisions.sort_unstable();
        self.revisions.dedup();
        let records = self.reader.records(&self.revisions, At::Newest);
        records.map_or(0, |records| records.len())
    }

    fn put(&mut self, put: &pb::PutRequest, wanted: bool) {
        if self.is_watched || (put.prev_kv && wanted) || put.ignore_value || put.ignore_lease {
            self.key(&put.key, b"");
        }
    }

    fn delete(&mut self, delete: &pb::DeleteRangeRequest, wanted: bool) {
        if self.is_watched || (delete.prev_kv && wanted) {
            self.key(&delete.key, &delete.range_end);
        }
    }

    /// Both branches, because the compares are not evaluated yet. Recurses no deeper than the decoder allows.
    fn txn(&mut self, txn: &pb::TxnRequest, wanted: bool) {
        for compare in &txn.compare {
            let target = CompareTarget::try_from(compare.target);
            if matches!(target, Ok(CompareTarget::Value | CompareTarget::Lease)) {
                self.key(&compare.key, &compare.range_end);
            }
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestPut(put)) => self.put(put, wanted),
                Some(Request::RequestDeleteRange(delete)) => self.delete(delete, wanted),
                Some(Request::RequestTxn(nested)) => self.txn(nested, wanted),
                Some(Request::RequestRange(range))
                    if wanted && !range.keys_only && !range.count_only =>
                {
                    self.key(&range.key, &range.range_end);
                }
                _ => {}
            }
        }
    }

    /// Ranges are left out: their own reads are batched.
    fn key(&mut self, key: &[u8], range_end: &[u8]) {
        if range_end.is_empty()
            && self.bytes < BYTES_MAX
            && let Ok(Some(meta)) = self.reader.get(key, At::Newest)
        {
            self.bytes += u64::from(meta.record_bytes.max(RECORD_BYTES_MIN));
            self.revisions.push(meta.mod_revision);
        }
    }
}
