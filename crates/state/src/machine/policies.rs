//! Applies changes of quotas and rate limits.

use std::sync::Arc;

use rusd_proto::etcdserverpb::InternalRaftRequest;
use rusd_proto::rusdpb::PolicyChange;
use rusd_proto::rusdpb::policy_change::Kind;
use rusd_proto::{ApplyReply, Code, EtcdError};

use super::{Applied, StateMachine};
use crate::auth::Identity;
use crate::policy::{self, Policies, PolicyView, history};

impl StateMachine {
    /// Where other threads read the quotas and limits.
    pub fn policy_view(&self) -> PolicyView {
        self.policies.clone()
    }

    /// None if the entry is no change of a policy. No alarm blocks one.
    pub(super) fn apply_policy(
        &mut self,
        request: &InternalRaftRequest,
        data: &[u8],
    ) -> Option<Applied> {
        let change = request.auth_status.and_then(|_| policy::change_in(data))?;
        Some(
            match self.change_policy(request, change, history::bound_in(data)) {
                Ok(()) => Applied::reply(ApplyReply::Done),
                Err(refused) => Applied::error(refused),
            },
        )
    }

    fn change_policy(
        &mut self,
        request: &InternalRaftRequest,
        change: PolicyChange,
        max_history_bytes: u64,
    ) -> Result<(), EtcdError> {
        self.auth.rights(Identity::of(request)).root()?;
        let kind = change.kind.ok_or(EtcdError::UnknownMethod)?;
        let mut members = self.members.list().iter();
        if matches!(kind, Kind::SetQuota(_) | Kind::SetLimit(_))
            && let Some(added) = members.find(|it| !change.members.contains(&it.id))
        {
            let text = format!(
                "member {:x} has just been added: start it, and try again",
                added.id
            );
            return Err(policy::error(Code::FailedPrecondition, &text));
        }
        let mut policies = Policies::clone(&self.policies.load());
        policies.change_with_history(kind, max_history_bytes)?;
        policies.write(self.store.batch());
        self.policies.publish(Arc::new(policies));
        Ok(())
    }

    /// Publishes this machine's policies where the readers of `older` look.
    pub(super) fn succeed_policies(&mut self, older: &Self) {
        older.policies.publish(Arc::clone(&self.policies.load()));
        self.policies = older.policy_view();
    }
}
