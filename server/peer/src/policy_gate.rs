//! Keeps out the peers that do not support the cluster's quotas and rate limits. They would store other policies.

use super::handshake::{self, Refusal, refusal};
use arc_swap::ArcSwap;
use http::{HeaderMap, StatusCode};
use rusd_messages::cells::capabilities::Capability;
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use rusd_state::policy::{PolicyView, Support};
use std::sync::Arc;

const NO_POLICIES: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "this cluster has quotas or rate limits, which etcd and an early rusd 0.1.0 lack: run a newer rusd on \
     that member, or remove them with `rusdctl quota delete` and `rusdctl limit delete`",
);
const NO_HISTORY_BOUNDS: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "this cluster has quotas with a bound on history, which rusd 0.1.0 lacks: run a newer rusd on \
     that member, or repeat `rusdctl quota set` without --max-history-bytes",
);

/// See the module.
#[derive(Debug, Default)]
pub struct PolicyGate {
    /// The quotas and rate limits in effect.
    pub policies: PolicyView,
    /// The members of the cluster.
    pub published: Arc<ArcSwap<Published>>,
    /// This member, and this start of it.
    pub own: (MemberId, Incarnation),
}

impl PolicyGate {
    /// What the sender of these headers supports.
    pub(super) fn support(headers: &HeaderMap) -> Support {
        let has = handshake::capabilities(headers);
        Support::announced(
            has.contains(Capability::Policies),
            has.contains(Capability::HistoryBounds),
        )
    }

    /// A member refuses no peer until it has applied its own publication. Before that, its policies may have been
    /// deleted, and that peer may be the leader that has the deletion.
    pub(super) fn admits(&self, support: Support) -> Result<(), Refusal> {
        let (member, incarnation) = &self.own;
        let has_joined = || self.published.load().incarnations.get(member) == Some(incarnation);
        let is_lacking = support < Support::OWN && support < self.policies.load().needs();
        match (is_lacking && has_joined(), support) {
            (false, _) => Ok(()),
            (true, Support::Nothing) => Err(NO_POLICIES),
            (true, _) => Err(NO_HISTORY_BOUNDS),
        }
    }
}
