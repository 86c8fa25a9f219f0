//! What the reply to a write says of keys beside those that it writes: ranges of a transaction, and what a delete
//! removed.
//!
//! None of it changes the state, so that none of it need be read while the log is applied, where everybody waits for
//! it. A little is read at once. For more the transaction notes what it saw at that place (a view costs nothing), and
//! whoever has the caller completes the reply later, in slices.

use std::collections::VecDeque;

use rusd_proto::ApplyReply;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::response_op::Response;
use rusd_storage::{At, Budget, PinnedView, ReadAt, WriteTxn};

use super::header;
use super::range::{AT_ONCE_NS, RangeRead, certain_bytes, within};
use super::size::ReplySize;
use crate::error::KvError;

/// Where a range stands in a reply: which operation of the transaction, and if that is a transaction, which of its
/// own, and so on. Empty for the reply to a delete.
type Place = Vec<usize>;

/// A range that is to be read later.
#[derive(Debug)]
struct Late {
    place: Place,
    read: RangeRead,
    view: PinnedView,
}

/// What a reply still lacks.
#[derive(Debug)]
pub struct Unread {
    late: VecDeque<Late>,
    /// What all of them will come to at least.
    certain_bytes: u64,
    size: ReplySize,
}

impl Unread {
    /// Reads until the budget is spent, and puts what it has into `reply`, which is the one that this came with. True
    /// when nothing is lacking.
    pub fn step(&mut self, reply: &mut ApplyReply, budget: &Budget) -> Result<bool, KvError> {
        self.size
            .announce(std::mem::take(&mut self.certain_bytes))?;
        while let Some(next) = self.late.front_mut() {
            let Some(range) = next.read.step(&*next.view, budget, &mut self.size)? else {
                return Ok(false);
            };
            put(reply, &next.place, range);
            self.late.pop_front();
        }
        Ok(true)
    }

    /// The memory that it takes, with what the reply has got.
    pub fn held_bytes(&self) -> u64 {
        let reading = self.late.front().map_or(0, |late| late.read.held_bytes());
        self.size.held_bytes() + reading
    }
}

/// Reads for the reply to one entry of the log.
pub(crate) struct ReplyReads {
    /// Whether anybody waits for the reply.
    wanted: bool,
    /// What may be read at once, all in all.
    budget: Budget,
    late: VecDeque<Late>,
    certain_bytes: u64,
}

impl ReplyReads {
    pub(crate) fn new(wanted: bool) -> Self {
        Self {
            wanted,
            budget: Budget::of_ns(AT_ONCE_NS),
            late: VecDeque::new(),
            certain_bytes: 0,
        }
    }

    /// What a range holds now, in the transaction. Only the header, if nobody waits, or if it is to be read later.
    pub(crate) fn range(
        &mut self,
        txn: &WriteTxn<'_>,
        request: &pb::RangeRequest,
        place: impl FnOnce() -> Place,
    ) -> Result<pb::RangeResponse, KvError> {
        if self.wanted {
            // An error would undo the transaction, and so must not depend on whether anybody waits: the range was
            // checked, and the budget is far below what a reply may hold.
            if let Some(response) = within(txn, request, &self.budget)? {
                return Ok(response);
            }
            self.certain_bytes += certain_bytes(txn, request);
            self.late.push_back(Late {
                place: place(),
                read: RangeRead::new(request.clone()),
                view: txn.pin(At::from_wire(request.revision))?,
            });
        }
        Ok(pb::RangeResponse {
            header: header(txn.revision()),
            ..pb::RangeResponse::default()
        })
    }

    /// What was left for later.
    pub(crate) fn unread(self) -> Option<Unread> {
        (!self.late.is_empty()).then(|| Unread {
            late: self.late,
            certain_bytes: self.certain_bytes,
            size: ReplySize::default(),
        })
    }
}

/// Puts a range into the place that was left for it.
fn put(reply: &mut ApplyReply, place: &[usize], range: pb::RangeResponse) {
    match (reply, place) {
        (ApplyReply::DeleteRange(deleted), []) => deleted.prev_kvs = range.kvs,
        (ApplyReply::Txn(txn), place) => put_into_txn(txn, place, range),
        _ => debug_assert!(false, "a reply without a place for a range"),
    }
}

fn put_into_txn(txn: &mut pb::TxnResponse, place: &[usize], range: pb::RangeResponse) {
    let Some((&at, below)) = place.split_first() else {
        return;
    };
    let operation = txn.responses.get_mut(at).map(|op| &mut op.response);
    match operation {
        Some(Some(Response::ResponseRange(response))) => *response = range,
        Some(Some(Response::ResponseDeleteRange(deleted))) => deleted.prev_kvs = range.kvs,
        Some(Some(Response::ResponseTxn(nested))) => put_into_txn(nested, below, range),
        _ => debug_assert!(false, "an operation without a place for a range"),
    }
}
