//! The Membership service of `--auto-membership`.

use crate::{Api, Caller, Rpc};
use futures_util::future::BoxFuture;
use rusd_proto::rusdpb as pb;
use rusd_proto::{Code, EtcdError};
use std::sync::Arc;

/// The actor that decides on the membership.
pub trait Steering: Send + Sync {
    /// What it is doing, for `rusdctl`.
    fn status(&self) -> pb::MembershipStatus;

    /// The connected members that reject this member's `--auto-membership-token`.
    fn other_tokens(&self) -> BoxFuture<'_, Vec<u64>>;

    /// Commits the intended members, and returns their names.
    fn resize(&self, request: pb::ResizeRequest) -> BoxFuture<'_, Result<Vec<String>, EtcdError>>;
}

impl std::fmt::Debug for dyn Steering {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Steering")
    }
}

impl Api {
    /// Sets the actor of `--auto-membership`. Only the first call has an effect.
    pub fn steer_by(&self, steering: Arc<dyn Steering>) {
        self.steering.get_or_init(|| steering);
    }

    fn steering(&self) -> Result<&Arc<dyn Steering>, EtcdError> {
        let text = "this member runs without --auto-membership: set the flag on all members, or use `etcdctl member`";
        self.steering
            .get()
            .ok_or_else(|| rusd_state::policy::error(Code::FailedPrecondition, text))
    }

    /// Changes the intended members.
    pub async fn membership_resize(
        &self,
        caller: &Caller,
        request: pb::ResizeRequest,
    ) -> Result<pb::ResizeResponse, EtcdError> {
        self.own_unary(Rpc::MembershipResize, caller, request.clone(), async {
            let intended = self.steering()?.resize(request).await?;
            Ok(pb::ResizeResponse { intended })
        })
        .await
    }

    /// The intended members, and the last decisions.
    pub async fn membership_status(
        &self,
        caller: &Caller,
        request: pb::MembershipStatusRequest,
    ) -> Result<pb::MembershipStatus, EtcdError> {
        let status = async { Ok(self.steering()?.status()) };
        self.own_unary(Rpc::MembershipStatus, caller, request, status)
            .await
    }
}
