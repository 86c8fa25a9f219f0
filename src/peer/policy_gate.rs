//! Keeps peers that do not support quotas and rate limits out of a cluster that has any.

use super::handshake::{self, Refusal, refusal};
use arc_swap::ArcSwap;
use http::{HeaderMap, StatusCode};
use rusd_messages::cells::capabilities::Capability;
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use rusd_state::policy::PolicyView;
use std::sync::Arc;

const NO_POLICIES: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "this cluster has quotas or rate limits, which etcd and rusd release d290ad7 lack: run a newer rusd on \
     that member, or remove them with `rusdctl quota delete` and `rusdctl limit delete`",
);

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct PolicyGate {
    pub(crate) policies: PolicyView,
    pub(crate) published: Arc<ArcSwap<Published>>,
    /// This member, and this start of it.
    pub(crate) own: (MemberId, Incarnation),
}

impl PolicyGate {
    /// Whether the sender of these headers supports policies.
    pub(super) fn is_aware(headers: &HeaderMap) -> bool {
        handshake::capabilities(headers).contains(Capability::Policies)
    }

    /// A member refuses no peer until it has applied its own publication. Before that, its policies may have been
    /// deleted, and that peer may be the leader that has the deletion.
    pub(super) fn admits(&self, is_aware: bool) -> Result<(), Refusal> {
        let (member, incarnation) = &self.own;
        let has_joined = || self.published.load().incarnations.get(member) == Some(incarnation);
        match !is_aware && self.policies.is_any() && has_joined() {
            true => Err(NO_POLICIES),
            false => Ok(()),
        }
    }
}
