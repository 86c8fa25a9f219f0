//! Which keys a request counts for. A range counts for its first key. A request counts once auth has allowed it, so a
//! flood that a quota rejects still shows, and a caller without a login cannot put names into the sample.

use super::Usage;
use super::meter::Meter;
use super::window::Epoch;
use bytes::Bytes;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::response_op::Response;
use rusd_proto::etcdserverpb::{self as pb};
use std::time::Instant;

/// The bytes of the records in a response.
fn record_bytes(response: &pb::RangeResponse) -> usize {
    response.kvs.iter().map(Bytes::len).sum()
}

impl Usage {
    /// Counts a put, or a delete with an empty `value`.
    pub(crate) fn write(&self, key: &[u8], value: &[u8]) {
        if let Some(epoch) = self.meter.epoch(Instant::now()) {
            self.meter.write(epoch, key, value);
        }
    }

    /// Counts a range when the result is answered or dropped.
    pub(crate) fn range<'a>(&'a self, key: &'a [u8]) -> CountedRange<'a> {
        CountedRange {
            meter: &self.meter,
            key,
            bytes: 0,
        }
    }

    /// Counts the operations of a transaction when the result is answered or dropped.
    pub(crate) fn txn<'a>(&'a self, request: &'a pb::TxnRequest) -> CountedTxn<'a> {
        CountedTxn {
            meter: &self.meter,
            request: Some(request),
        }
    }
}

/// A range in progress. It also counts if it fails, or if its client gives up.
pub(crate) struct CountedRange<'a> {
    meter: &'a Meter,
    key: &'a [u8],
    bytes: usize,
}

impl CountedRange<'_> {
    pub(crate) fn answered(mut self, response: &pb::RangeResponse) {
        self.bytes = record_bytes(response);
        drop(self);
    }

    /// For a response whose records are not read yet.
    pub(crate) fn answered_bytes(mut self, record_bytes: usize) {
        self.bytes = record_bytes;
        drop(self);
    }
}

impl Drop for CountedRange<'_> {
    fn drop(&mut self) {
        if let Some(epoch) = self.meter.epoch(Instant::now()) {
            self.meter.reads.count(epoch, self.bytes, || self.key);
        }
    }
}

/// As [`CountedRange`], for a transaction.
pub(crate) struct CountedTxn<'a> {
    meter: &'a Meter,
    /// None once it is counted.
    request: Option<&'a pb::TxnRequest>,
}

impl CountedTxn<'_> {
    /// Counts the branch that ran.
    pub(crate) fn answered(mut self, response: &pb::TxnResponse) {
        self.count(Some(response));
    }

    fn count(&mut self, response: Option<&pb::TxnResponse>) {
        if let Some(request) = self.request.take()
            && let Some(epoch) = self.meter.epoch(Instant::now())
        {
            self.meter.txn(epoch, request, response);
        }
    }
}

impl Drop for CountedTxn<'_> {
    fn drop(&mut self) {
        self.count(None);
    }
}

impl Meter {
    fn write(&self, epoch: Epoch, key: &[u8], value: &[u8]) {
        self.writes.count(epoch, key.len() + value.len(), || key);
    }

    /// Without a response, the success branch counts, unless only the failure branch writes. Recurses no deeper than
    /// decoding the request did.
    fn txn(&self, epoch: Epoch, request: &pb::TxnRequest, response: Option<&pb::TxnResponse>) {
        let writes = |ops: &[pb::RequestOp]| {
            let mut ops = ops.iter();
            ops.any(|op| !matches!(op.request, None | Some(Request::RequestRange(_))))
        };
        let succeeds = match response {
            Some(response) => response.succeeded,
            None => writes(&request.success) || !writes(&request.failure),
        };
        let branch = if succeeds {
            &request.success
        } else {
            &request.failure
        };
        for (at, op) in branch.iter().enumerate() {
            let response = response.and_then(|it| it.responses.get(at)?.response.as_ref());
            match (&op.request, response) {
                (Some(Request::RequestRange(range)), Some(Response::ResponseRange(response))) => {
                    self.reads
                        .count(epoch, record_bytes(response), || &range.key);
                }
                (Some(Request::RequestRange(range)), _) => {
                    self.reads.count(epoch, 0, || &range.key)
                }
                (Some(Request::RequestPut(put)), _) => self.write(epoch, &put.key, &put.value),
                (Some(Request::RequestDeleteRange(delete)), _) => {
                    self.write(epoch, &delete.key, &[])
                }
                (Some(Request::RequestTxn(txn)), Some(Response::ResponseTxn(response))) => {
                    self.txn(epoch, txn, Some(response));
                }
                (Some(Request::RequestTxn(txn)), _) => self.txn(epoch, txn, None),
                (None, _) => {}
            }
        }
    }
}
