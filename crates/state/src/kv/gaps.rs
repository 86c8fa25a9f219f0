//! What a client gets for a revision that a [raise](crate::raise) has skipped.
//!
//! The client may have seen that revision before a recovery, with writes that are now lost. It is told that the
//! revision is compacted, and so reads its keys again. Handlers check this before they read or propose. The state
//! machine does not, because a member of etcd would apply the same entry without the check.

use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_proto::etcdserverpb::request_op::Request;
use rusd_proto::ids::Revision;
use rusd_storage::{ReadAt, ReadView, Views};

/// Refuses a range at a revision in a gap.
pub fn check_range(views: &Views, request: &pb::RangeRequest) -> Result<(), EtcdError> {
    match request.revision > 0 && views.peek().gap_end(Revision(request.revision)).is_some() {
        true => Err(EtcdError::Compacted),
        false => Ok(()),
    }
}

/// Refuses a transaction with such a range in any branch. It recurses no deeper than the decoder let the request nest.
pub fn check_txn(views: &Views, request: &pb::TxnRequest) -> Result<(), EtcdError> {
    let mut operations = request.success.iter().chain(&request.failure);
    operations.try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => check_range(views, range),
        Some(Request::RequestTxn(nested)) => check_txn(views, nested),
        _ => Ok(()),
    })
}

/// The compacted revision for a watch that starts at `start`: the end of the gap in which the watch would begin, if
/// there is one.
pub fn compacted_for_watch(view: &ReadView, start: Revision) -> Revision {
    let compacted = view.compacted_revision();
    view.gap_end(start.max(compacted)).unwrap_or(compacted)
}
