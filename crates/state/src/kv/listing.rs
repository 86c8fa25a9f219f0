//! A Range in two passes, so that its first records can be sent while the later ones are read.
//!
//! gRPC sends the length of a message first. The key index has the size of each record, so the first pass reads only
//! the index. The second reads the records, a part at a time. Both must use the same view.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use prost::Message;
use prost::encoding::encoded_len_varint;
use rusd_proto::etcdserverpb as pb;
use rusd_storage::{At, Budget, KeyRange, ReadAt, RecordRevision};

use super::count::Count;
use super::header;
use super::page::{keys, records};
use super::range::{check_revision, is_plain, limit};
use super::size::ReplySize;
use crate::error::KvError;

/// Whether a Range can be a [`Listing`]: it returns whole records in key order.
pub fn is_listing(request: &pb::RangeRequest) -> bool {
    !request.range_end.is_empty() && !request.keys_only && !request.count_only && is_plain(request)
}

/// What a record takes in the response, with its field's key and length.
fn field_bytes(record_bytes: u32) -> u64 {
    1 + encoded_len_varint(record_bytes.into()) as u64 + u64::from(record_bytes)
}

/// See the module.
#[derive(Debug)]
pub struct Listing {
    at: At,
    limit: usize,
    /// The keys that the first pass has not reached.
    rest: Option<KeyRange>,
    count: Count,
    size: ReplySize,
    /// The records that the second pass has not read, with their sizes.
    unread: VecDeque<(RecordRevision, u32)>,
    /// Their size in the response.
    unread_bytes: u64,
    /// The other fields of the response, until they are in a part.
    pub fields: pb::RangeResponse,
}

impl Listing {
    /// For a request that [`is_listing`].
    pub fn new(request: &pb::RangeRequest) -> Self {
        let at = At::from_wire(request.revision);
        Self {
            at,
            limit: limit(request),
            rest: Some(keys(request)),
            count: Count::new(keys(request), at),
            size: ReplySize::default(),
            unread: VecDeque::new(),
            unread_bytes: 0,
            fields: pb::RangeResponse::default(),
        }
    }

    /// Continues the first pass until the budget is spent. True when it is complete.
    pub fn measure(&mut self, reader: &impl ReadAt, budget: &Budget) -> Result<bool, KvError> {
        check_revision(reader, self.at)?;
        if let Some(keys) = self.rest.take() {
            let mut fits = Ok(());
            self.rest = reader.walk_within(&keys, self.at, budget, &mut |_, meta| {
                if self.unread.len() == self.limit {
                    self.fields.more = true;
                    return ControlFlow::Break(());
                }
                self.unread
                    .push_back((meta.mod_revision, meta.record_bytes));
                self.unread_bytes += field_bytes(meta.record_bytes);
                fits = self.size.add(meta.record_bytes as usize);
                match fits {
                    Ok(()) => ControlFlow::Continue(()),
                    Err(_) => ControlFlow::Break(()),
                }
            })?;
            fits?;
        }
        let count = match self.rest {
            Some(_) => None,
            None if self.fields.more => self.count.step(reader, budget)?,
            None => Some(self.unread.len() as i64),
        };
        self.fields.header = header(reader.revision());
        self.fields.count = count.unwrap_or(0);
        Ok(count.is_some())
    }

    /// The records that are left to read.
    pub fn unread_records(&self) -> usize {
        self.unread.len()
    }

    /// The encoded size of the parts that are left.
    pub fn rest_bytes(&self) -> u64 {
        self.unread_bytes + self.fields.encoded_len() as u64
    }

    /// The size of all records that the first pass has found.
    pub fn size(&self) -> &ReplySize {
        &self.size
    }

    /// The memory of the list of records.
    pub fn held_bytes(&self) -> u64 {
        (self.unread.capacity() * size_of::<(RecordRevision, u32)>()) as u64
    }

    /// The next part, with as many records as the budget allows. The encodings of all parts together are that of the
    /// response. The last part leaves no [`rest_bytes`](Self::rest_bytes).
    pub fn next_part(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
    ) -> Result<pb::RangeResponse, KvError> {
        let mut revisions = Vec::new();
        while (revisions.is_empty() || !budget.is_spent())
            && let Some((revision, record_bytes)) = self.unread.pop_front()
        {
            budget.record(record_bytes);
            self.unread_bytes -= field_bytes(record_bytes);
            revisions.push(revision);
        }
        let mut part = match self.unread.is_empty() {
            true => std::mem::take(&mut self.fields),
            false => pb::RangeResponse {
                header: self.fields.header.take(),
                ..pb::RangeResponse::default()
            },
        };
        part.kvs = records(reader, &revisions, self.at)?;
        Ok(part)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_storage::engine::Memory;
    use rusd_storage::{MvccOptions, MvccStore};
    use std::sync::Arc;

    #[test]
    fn kv_r01_the_parts_are_the_response_and_their_size_is_known_first() {
        let mut store = MvccStore::open(Arc::new(Memory::new()), MvccOptions::default()).unwrap();
        for n in 0..60_usize {
            let mut txn = store.begin();
            txn.put(&[b'a' + (n % 25) as u8], &vec![7; n * n * 7], n as i64 % 2);
            txn.end();
        }
        let cases = [
            ("a", 0, 0),
            ("a", 7, 0),
            ("a", 25, 0),
            ("c", 3, 20),
            ("c", 0, 20),
            ("z", 0, 0),
        ];
        for ((key, limit, revision), ns) in cases.into_iter().flat_map(|it| [(it, 1), (it, 30_000)])
        {
            let request = pb::RangeRequest {
                key: key.into(),
                range_end: "\0".into(),
                limit,
                revision,
                ..pb::RangeRequest::default()
            };
            let whole = super::super::range::range(&store, &request)
                .unwrap()
                .encode_to_vec();
            let (mut listing, mut sent) = (Listing::new(&request), Vec::new());
            while !listing.measure(&store, &Budget::of_ns(ns)).unwrap() {}
            while listing.rest_bytes() > 0 {
                assert_eq!(sent.len() + listing.rest_bytes() as usize, whole.len());
                let part = listing.next_part(&store, &Budget::of_ns(ns)).unwrap();
                assert!(ns > 1 || part.kvs.len() <= 1);
                sent.extend(part.encode_to_vec());
            }
            assert!(sent == whole, "{request:?}");
        }
    }
}
