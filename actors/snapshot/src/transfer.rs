//! The order of the steps of one incoming snapshot.
//!
//! ```text
//!   first page -> StageAndFetch, Refetch ... -> StageLast -+-> Offer -> Install -> ResetLog -> End
//!   image ------------------------------------> StageImage-+-> Replace (in a rescue) --------> End
//!   a failure, or a snapshot that is not needed -------------> Discard ----------------------> End
//! ```

use rusd_messages::snapshot::{Failure, FailureKind, Outcome, Step};
use rusd_messages::{MemberId, RaftStatus};

/// Where the snapshot comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// This member fetches it from its leader.
    Leader(MemberId),
    /// An etcd leader pushes it.
    Push,
    /// This member fetches it from any other before it starts.
    Rescue { takes_etcd: bool },
}

#[derive(Debug)]
pub(crate) struct Transfer {
    pub(crate) origin: Origin,
    /// The running step; None while the first page or a pushed image arrives.
    step: Option<Step>,
    /// Until when a failed page request is repeated.
    retry_until_ms: u64,
    /// Why the staged data is being discarded.
    failure: Option<Failure>,
}

impl Transfer {
    pub(crate) fn new(origin: Origin) -> Self {
        Self {
            origin,
            step: None,
            retry_until_ms: 0,
            failure: None,
        }
    }

    /// The step that follows an outcome.
    pub(crate) fn next(
        &mut self,
        outcome: Outcome,
        raft: &RaftStatus,
        now_ms: u64,
        timeout_ms: u64,
    ) -> Step {
        let is_rescue = matches!(self.origin, Origin::Rescue { .. });
        let next = match (self.step.take(), outcome) {
            (_, Outcome::Fetched { is_last: true }) => Step::StageLast,
            (_, Outcome::Fetched { is_last: false }) => {
                self.retry_until_ms = now_ms + timeout_ms;
                Step::StageAndFetch
            }
            (_, Outcome::FetchFailed(failure)) if self.retries(&failure, raft, now_ms) => {
                Step::Refetch
            }
            (None, Outcome::Failed(failure))
                if failure.kind == FailureKind::NoPages
                    && self.origin == (Origin::Rescue { takes_etcd: true }) =>
            {
                Step::StageImage
            }
            (_, Outcome::Spooled(index)) if index > raft.committed() => Step::StageImage,
            (Some(Step::StageLast | Step::StageImage), Outcome::Done) if is_rescue => Step::Replace,
            (Some(Step::StageLast | Step::StageImage), Outcome::Done) => Step::Offer,
            (Some(Step::Offer), Outcome::Done) => Step::Install,
            (Some(Step::Install), Outcome::Done) => Step::ResetLog,
            (Some(Step::ResetLog | Step::Replace | Step::Discard), Outcome::Done) => {
                Step::End(self.failure.take().map_or(Ok(()), Err))
            }
            // These steps have consumed the staging engine, which may be the live engine by now.
            (
                Some(Step::Install | Step::ResetLog | Step::Replace | Step::Discard),
                Outcome::Failed(failure),
            ) => Step::End(Err(self.failure.take().unwrap_or(failure))),
            (_, Outcome::Failed(failure) | Outcome::FetchFailed(failure)) => {
                self.failure = Some(failure);
                Step::Discard
            }
            // Not a failure: a leader resumes replication only after a snapshot has arrived.
            (_, Outcome::Spooled(_) | Outcome::Declined | Outcome::Done) => Step::Discard,
        };
        self.step = Some(next.clone());
        next
    }

    /// Whether a failed page request is repeated.
    fn retries(&self, failure: &Failure, raft: &RaftStatus, now_ms: u64) -> bool {
        let has_new_leader = match self.origin {
            Origin::Leader(source) => raft.leader().is_some_and(|leader| leader != source),
            Origin::Push | Origin::Rescue { .. } => false,
        };
        failure.kind == FailureKind::Other && now_ms <= self.retry_until_ms && !has_new_leader
    }
}
