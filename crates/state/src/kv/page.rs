//! Records of a range in the order of its keys, as far as a limit goes.
//!
//! Stored records are already the marshalled `KeyValue` of the reply and are passed on as they are.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::mvccpb::KeyValue;
use rusd_storage::{At, Budget, KeyMeta, KeyRange, ReadAt, RecordRevision};

use super::size::ReplySize;
use crate::error::KvError;

/// What a request selects, before the header is put on.
#[derive(Debug, Default)]
pub(super) struct Page {
    /// Marshalled `KeyValue`s.
    pub kvs: Vec<Bytes>,
    /// Whether the limit cut something off.
    pub more: bool,
}

/// A page under way.
#[derive(Debug)]
pub(super) struct PageRead {
    at: At,
    keys_only: bool,
    limit: usize,
    /// What was not looked at; None at the end.
    rest: Option<KeyRange>,
    pub(super) page: Page,
}

impl PageRead {
    pub(super) fn new(request: &pb::RangeRequest, limit: usize) -> Self {
        Self {
            at: At::from_wire(request.revision),
            keys_only: request.keys_only,
            limit,
            rest: Some(keys(request)),
            page: Page::default(),
        }
    }

    /// Reads until the budget is spent. True when the page is complete.
    pub(super) fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
        size: &mut ReplySize,
    ) -> Result<bool, KvError> {
        let Some(keys) = self.rest.take() else {
            return Ok(true);
        };
        let Page { kvs, more } = &mut self.page;
        let mut revisions = Vec::new();
        let mut fits = Ok(());
        self.rest = reader.walk_within(&keys, self.at, budget, &mut |key, meta| {
            if kvs.len() + revisions.len() == self.limit {
                *more = true;
                return ControlFlow::Break(());
            }
            let record_bytes = if self.keys_only {
                let kv = key_only(key, meta);
                let bytes = kv.len();
                budget.spend(copy_ns(key));
                kvs.push(kv);
                bytes
            } else {
                budget.record(meta.record_bytes);
                revisions.push(meta.mod_revision);
                meta.record_bytes as usize
            };
            fits = size.add(record_bytes);
            match fits {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        fits?;
        if !revisions.is_empty() {
            kvs.extend(records(reader, &revisions, self.at)?);
        }
        Ok(self.rest.is_none())
    }
}

/// The cost of copying a key. It also bounds what a slice allocates before the memory limit is checked again.
pub(super) fn copy_ns(key: &[u8]) -> u64 {
    key.len() as u64 / 4
}

/// The keys that a request names.
pub(super) fn keys(request: &pb::RangeRequest) -> KeyRange {
    KeyRange::from_wire(request.key.clone(), request.range_end.clone())
}

/// The marshalled `KeyValue`s of these revisions.
pub(super) fn records(
    reader: &impl ReadAt,
    revisions: &[RecordRevision],
    at: At,
) -> Result<Vec<Bytes>, KvError> {
    let records = reader.records(revisions, at)?;
    Ok(records.into_iter().map(|record| record.bytes).collect())
}

/// KV-R07: what the index knows about a key. The lease is not among it.
pub(super) fn key_only(key: &[u8], meta: &KeyMeta) -> Bytes {
    let kv = KeyValue {
        key: Bytes::copy_from_slice(key),
        create_revision: meta.create_revision.0,
        mod_revision: meta.mod_revision.main.0,
        version: meta.version,
        ..KeyValue::default()
    };
    kv.encode_to_vec().into()
}
