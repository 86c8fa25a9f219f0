//! Txn: compares, then one of two lists of operations, all at one revision.
//!
//! In three steps. *Plan*: all compares, nested ones too, are evaluated against the state before the transaction
//! (KV-T05), which flattens the request into the operations that will run. *Check*: every condition an operation
//! depends on is checked against that same state, so that an error comes before any effect (KV-T10). *Run*: each
//! operation sees the effects of those before it.

use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::etcdserverpb::response_op::Response;
use rusd_proto::ids::{LeaseId, Revision};
use rusd_storage::{At, Budget, ReadAt, Views, WriteTxn};

use super::compare::{self, Comparing};
use super::range::{AT_ONCE_NS, RangeRead, certain_bytes, estimate, on_newest};
use super::size::ReplySize;
use super::unread::{ReplyReads, Unread};
use super::{delete, header, put};
use crate::error::KvError;
use crate::lease::Leases;

/// Whether the transaction holds nothing but ranges at its top level: it is answered without the log (KV-T11).
pub fn is_read_only(request: &pb::TxnRequest) -> bool {
    all_ops(request).all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Whether all its ranges may be stale. True without any operation: compares alone are answered locally (KV-T11).
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    all_ops(request)
        .all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

fn all_ops(request: &pb::TxnRequest) -> impl Iterator<Item = &pb::RequestOp> {
    request.success.iter().chain(&request.failure)
}

/// Answers a transaction that [`is_read_only`] from what `reader` sees, however long that takes.
pub fn read_only(
    reader: &impl ReadAt,
    request: &pb::TxnRequest,
) -> Result<pb::TxnResponse, KvError> {
    let mut read = TxnRead::new(request.clone());
    loop {
        if let Some(response) = read.step(reader, &Budget::unlimited())? {
            return Ok(response);
        }
    }
}

/// Answers a transaction that [`is_read_only`] from the newest published view, if that is little work. None if it is to
/// be read in slices.
pub fn at_once(
    views: &Views,
    request: &pb::TxnRequest,
) -> Result<Option<pb::TxnResponse>, KvError> {
    on_newest(views, oldest_revision(request), |view| {
        let budget = Budget::of_ns(AT_ONCE_NS);
        let taken = match Comparing::new(&request.compare).step(view, &budget)? {
            Some(true) => &request.success,
            Some(false) => &request.failure,
            None => return Ok(None),
        };
        if ranges_ns(view, taken) > AT_ONCE_NS {
            return Ok(None);
        }
        TxnRead::new(request.clone()).step(view, &budget)
    })
}

/// What the ranges of a branch would cost.
fn ranges_ns(reader: &impl ReadAt, branch: &[pb::RequestOp]) -> u64 {
    let costs = branch.iter().map(|op| match &op.request {
        Some(Request::RequestRange(range)) => estimate(reader, range).ns(),
        _ => 0,
    });
    costs.fold(0, u64::saturating_add)
}

/// The oldest revision that a range of the transaction names; the newest if none does.
pub fn oldest_revision(request: &pb::TxnRequest) -> At {
    all_ops(request)
        .filter_map(|op| match &op.request {
            Some(Request::RequestRange(range)) => {
                Some(range.revision).filter(|&revision| revision > 0)
            }
            _ => None,
        })
        .min()
        .map_or(At::Newest, At::from_wire)
}

/// A transaction that [`is_read_only`], under way. Each step is given the same view.
#[derive(Debug)]
pub struct TxnRead {
    comparing: Comparing,
    response: pb::TxnResponse,
    success: Vec<pb::RequestOp>,
    failure: Vec<pb::RequestOp>,
    /// The ranges of the branch that was taken, the next one last; None before that is known.
    ranges: Option<Vec<RangeRead>>,
    size: ReplySize,
}

impl TxnRead {
    /// Nothing read yet.
    pub fn new(request: pb::TxnRequest) -> Self {
        Self {
            comparing: Comparing::new(&request.compare),
            response: pb::TxnResponse::default(),
            success: request.success,
            failure: request.failure,
            ranges: None,
            size: ReplySize::default(),
        }
    }

    /// The memory that it takes.
    pub fn held_bytes(&self) -> u64 {
        let reading = self.ranges.as_ref().and_then(|ranges| ranges.last());
        self.size.held_bytes() + reading.map_or(0, RangeRead::held_bytes)
    }

    /// Reads until the budget is spent. The response, when it is complete.
    pub fn step(
        &mut self,
        reader: &impl ReadAt,
        budget: &Budget,
    ) -> Result<Option<pb::TxnResponse>, KvError> {
        let ranges = match &mut self.ranges {
            Some(ranges) => ranges,
            None => {
                let Some(succeeded) = self.comparing.step(reader, budget)? else {
                    return Ok(None);
                };
                self.response.succeeded = succeeded;
                let taken = match succeeded {
                    true => std::mem::take(&mut self.success),
                    false => std::mem::take(&mut self.failure),
                };
                self.ranges.insert(begin(reader, taken, &self.size)?)
            }
        };
        while let Some(next) = ranges.last_mut() {
            let Some(range) = next.step(reader, budget, &mut self.size)? else {
                return Ok(None);
            };
            ranges.pop();
            self.response.responses.push(pb::ResponseOp {
                response: Some(Response::ResponseRange(range)),
            });
        }
        self.response.header = header(reader.revision());
        Ok(Some(std::mem::take(&mut self.response)))
    }
}

/// Checks the ranges of a branch before the first is read.
fn begin(
    reader: &impl ReadAt,
    ops: Vec<pb::RequestOp>,
    size: &ReplySize,
) -> Result<Vec<RangeRead>, KvError> {
    let mut reads = Vec::with_capacity(ops.len());
    let mut bytes = 0;
    for op in ops {
        if let Some(Request::RequestRange(range)) = op.request {
            check_range(reader, &range)?;
            bytes += certain_bytes(reader, &range);
            reads.push(RangeRead::new(range));
        }
    }
    size.announce(bytes)?;
    reads.reverse();
    Ok(reads)
}

/// What a transaction wrote besides its changes.
pub(crate) struct Outcome {
    /// The reply.
    pub response: pb::TxnResponse,
    /// For each put with a lease: which change it is, and the lease. In order.
    pub leased: Vec<(usize, LeaseId)>,
    /// What the reply still lacks.
    pub unread: Option<Unread>,
}

/// Plans, checks and runs. On an error the caller drops `txn`, which takes everything back. Ranges are skipped
/// if nobody waits for the reply, and left for later if they are large.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    leases: &Leases,
    request: &pb::TxnRequest,
    wanted: bool,
) -> Result<Outcome, KvError> {
    let plan = plan(txn, request)?;
    for step in &plan {
        match step {
            Step::Range(request) => check_range(txn, request)?,
            Step::Put(request) => put::check(txn, leases, request)?,
            Step::Delete(_) | Step::Begin { .. } | Step::End | Step::Nothing => {}
        }
    }
    let mut responses = Responses::default();
    let mut reads = ReplyReads::new(wanted);
    let mut leased = Vec::new();
    for step in plan {
        match step {
            Step::Begin { succeeded } => responses.begin(succeeded),
            Step::Range(request) => {
                let response = reads.range(txn, request, || responses.place())?;
                responses.push(Some(Response::ResponseRange(response)));
            }
            Step::Put(request) => {
                let (response, lease) = put::execute(txn, request, wanted)?;
                if lease.is_some() {
                    leased.push((txn.changes().len() - 1, lease));
                }
                responses.push(Some(Response::ResponsePut(response)));
            }
            Step::Delete(request) => {
                let response = delete::execute(txn, request, &mut reads, || responses.place())?;
                responses.push(Some(Response::ResponseDeleteRange(response)));
            }
            Step::End => responses.end(),
            Step::Nothing => responses.push(None),
        }
    }
    Ok(Outcome {
        response: responses.finish(txn.revision()),
        leased,
        unread: reads.unread(),
    })
}

/// One thing to do. A transaction is the steps between its `Begin` and its `End`.
enum Step<'a> {
    Begin { succeeded: bool },
    Range(&'a pb::RangeRequest),
    Put(&'a pb::PutRequest),
    Delete(&'a pb::DeleteRangeRequest),
    Nothing,
    End,
}

fn plan<'a>(reader: &impl ReadAt, request: &'a pb::TxnRequest) -> Result<Vec<Step<'a>>, KvError> {
    let mut steps = Vec::with_capacity(2 + request.success.len().max(request.failure.len()));
    plan_into(reader, request, &mut steps)?;
    Ok(steps)
}

/// Recurses no deeper than the decoder let the request nest.
fn plan_into<'a>(
    reader: &impl ReadAt,
    request: &'a pb::TxnRequest,
    steps: &mut Vec<Step<'a>>,
) -> Result<(), KvError> {
    let succeeded = compare::all_hold(reader, &request.compare)?;
    steps.push(Step::Begin { succeeded });
    for op in if succeeded {
        &request.success
    } else {
        &request.failure
    } {
        match &op.request {
            Some(Request::RequestRange(request)) => steps.push(Step::Range(request)),
            Some(Request::RequestPut(request)) => steps.push(Step::Put(request)),
            Some(Request::RequestDeleteRange(request)) => steps.push(Step::Delete(request)),
            Some(Request::RequestTxn(request)) => plan_into(reader, request, steps)?,
            None => steps.push(Step::Nothing),
        }
    }
    steps.push(Step::End);
    Ok(())
}

/// Unlike a range on its own, one in a transaction takes no revision below zero for the newest once something was
/// compacted: as in etcd.
fn check_range(reader: &impl ReadAt, request: &pb::RangeRequest) -> Result<(), EtcdError> {
    match Revision(request.revision) {
        Revision(0) => Ok(()),
        at if at > reader.revision() => Err(EtcdError::FutureRevision),
        at if at < reader.compacted_revision() => Err(EtcdError::Compacted),
        _ => Ok(()),
    }
}

/// The response under construction: the transactions that have begun and not ended, outermost first.
#[derive(Default)]
struct Responses {
    open: Vec<pb::TxnResponse>,
    done: Option<pb::TxnResponse>,
}

impl Responses {
    fn begin(&mut self, succeeded: bool) {
        self.open.push(pb::TxnResponse {
            // Inner headers are there, and empty (G-03).
            header: Some(pb::ResponseHeader::default()),
            succeeded,
            responses: Vec::new(),
        });
    }

    fn push(&mut self, response: Option<Response>) {
        if let Some(txn) = self.open.last_mut() {
            txn.responses.push(pb::ResponseOp { response });
        }
    }

    /// Where the next response will stand.
    fn place(&self) -> Vec<usize> {
        self.open.iter().map(|txn| txn.responses.len()).collect()
    }

    fn end(&mut self) {
        let ended = self.open.pop();
        match (ended, self.open.last_mut()) {
            (Some(inner), Some(outer)) => outer.responses.push(pb::ResponseOp {
                response: Some(Response::ResponseTxn(inner)),
            }),
            (outermost, _) => self.done = outermost,
        }
    }

    fn finish(self, revision: Revision) -> pb::TxnResponse {
        pb::TxnResponse {
            header: header(revision),
            ..self.done.unwrap_or_default()
        }
    }
}
