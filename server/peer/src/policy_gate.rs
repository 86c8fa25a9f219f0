//! Keeps etcd out while the cluster has quotas or rate limits. It would store other policies.

use super::handshake::{Refusal, refusal};
use arc_swap::ArcSwap;
use http::StatusCode;
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use rusd_state::policy::PolicyView;
use std::sync::Arc;

const NO_POLICIES: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "this cluster has quotas or rate limits, which etcd lacks: run rusd on \
     that member, or remove them with `rusdctl quota delete` and `rusdctl limit delete`",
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
    /// A member refuses no peer until it has applied its own publication. Before that, its policies may have been
    /// deleted, and that peer may be the leader that has the deletion.
    pub(super) fn admits(&self, is_rusd: bool) -> Result<(), Refusal> {
        let (member, incarnation) = &self.own;
        let has_joined = || self.published.load().incarnations.get(member) == Some(incarnation);
        match is_rusd || self.policies.load().is_empty() || !has_joined() {
            true => Ok(()),
            false => Err(NO_POLICIES),
        }
    }
}
