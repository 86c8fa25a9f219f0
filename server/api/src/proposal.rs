//! Requests that go through the log: what each is wrapped in, and which reply it gets.

use super::auth::Principal;
use super::consensus::{Consensus, refusal};
use super::context::answered;
use rusd_messages::{Timed, Turn, fatal};
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::{ApplyReply, ApplyResult, EtcdError, RequestKind};
use rusd_storage::ReadAt;
use std::time::Duration;
use tokio::time::timeout;

/// Raft expires a proposal within a tick of the request timeout, unless its thread stalls.
const EXPIRY_GRACE: Duration = Duration::from_secs(2);

/// A request that every member applies.
pub trait Proposal: Sized {
    /// What a client gets for it.
    type Reply;
    /// Its kind in metrics.
    const KIND: RequestKind;
    /// Puts it into the envelope that the log holds.
    fn wrap(self) -> InternalRaftRequest;
    /// Takes its reply out of what applying came to; None if that is the reply of another request.
    fn reply(reply: ApplyReply) -> Option<Self::Reply>;
    /// The header of the reply, to be completed.
    fn header(reply: &mut Self::Reply) -> &mut Option<pb::ResponseHeader>;
}

/// The response in a reply of this kind. For `Done` it is nothing but a header.
macro_rules! response {
    ($reply:ident, Done) => {
        matches!($reply, ApplyReply::Done).then(Default::default)
    };
    ($reply:ident, $kind:ident) => {
        match $reply {
            ApplyReply::$kind(response) => Some(response),
            _ => None,
        }
    };
}

macro_rules! proposals {
    ($($request:ident, $field:ident, $kind:ident, $reply:ident -> $response:ident;)*) => {
        $(impl Proposal for pb::$request {
            type Reply = pb::$response;
            const KIND: RequestKind = RequestKind::$kind;

            fn wrap(self) -> InternalRaftRequest {
                InternalRaftRequest {
                    $field: Some(self),
                    ..InternalRaftRequest::default()
                }
            }

            fn reply(reply: ApplyReply) -> Option<Self::Reply> {
                response!(reply, $reply)
            }

            fn header(reply: &mut Self::Reply) -> &mut Option<pb::ResponseHeader> {
                &mut reply.header
            }
        })*
    };
}

proposals! {
    PutRequest, put, Put, Put -> PutResponse;
    DeleteRangeRequest, delete_range, DeleteRange, DeleteRange -> DeleteRangeResponse;
    TxnRequest, txn, Txn, Txn -> TxnResponse;
    CompactionRequest, compaction, Compaction, Compact -> CompactionResponse;
    LeaseGrantRequest, lease_grant, LeaseGrant, LeaseGrant -> LeaseGrantResponse;
    LeaseRevokeRequest, lease_revoke, LeaseRevoke, LeaseRevoke -> LeaseRevokeResponse;
    AlarmRequest, alarm, Alarm, Alarm -> AlarmResponse;
    AuthEnableRequest, auth_enable, AuthEnable, Done -> AuthEnableResponse;
    AuthDisableRequest, auth_disable, AuthDisable, Done -> AuthDisableResponse;
    AuthUserAddRequest, auth_user_add, AuthUserAdd, Done -> AuthUserAddResponse;
    AuthUserDeleteRequest, auth_user_delete, AuthUserDelete, Done -> AuthUserDeleteResponse;
    AuthUserChangePasswordRequest, auth_user_change_password, AuthUserChangePassword,
        Done -> AuthUserChangePasswordResponse;
    AuthUserGrantRoleRequest, auth_user_grant_role, AuthUserGrantRole, Done -> AuthUserGrantRoleResponse;
    AuthUserRevokeRoleRequest, auth_user_revoke_role, AuthUserRevokeRole, Done -> AuthUserRevokeRoleResponse;
    AuthRoleAddRequest, auth_role_add, AuthRoleAdd, Done -> AuthRoleAddResponse;
    AuthRoleDeleteRequest, auth_role_delete, AuthRoleDelete, Done -> AuthRoleDeleteResponse;
    AuthRoleGrantPermissionRequest, auth_role_grant_permission, AuthRoleGrantPermission,
        Done -> AuthRoleGrantPermissionResponse;
    AuthRoleRevokePermissionRequest, auth_role_revoke_permission, AuthRoleRevokePermission,
        Done -> AuthRoleRevokePermissionResponse;
}

fn entry(who: &Principal, request: impl Proposal) -> InternalRaftRequest {
    let mut entry = request.wrap();
    entry.header = who.user.as_deref().map(|user| pb::RequestHeader {
        username: user.to_owned(),
        auth_revision: who.revision,
        ..pb::RequestHeader::default()
    });
    entry
}

impl Consensus<'_> {
    /// Puts a request into the log and waits until it is applied here. The reply has a complete header.
    pub(super) async fn propose<P: Proposal>(self, request: P) -> Result<P::Reply, EtcdError> {
        self.propose_for(&Principal::default(), request, None).await
    }

    /// As [`propose`](Self::propose), for a user whose permissions are checked again when the request is applied. A
    /// turn ends then.
    pub(super) async fn propose_for<P: Proposal>(
        self,
        who: &Principal,
        request: P,
        turn: Option<Turn>,
    ) -> Result<P::Reply, EtcdError> {
        self.check_serving()?;
        let applied = answered(self.proposer().propose_in_turn(entry(who, request), turn)?);
        let timed = Timed::proposal(P::KIND);
        self.reply::<P>(timed, self.outcome(applied).await)
    }

    /// Compacts, and waits until what was superseded is removed: that may take long.
    pub(super) async fn compact_physically(
        self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, EtcdError> {
        self.check_serving()?;
        let revision = request.revision;
        let is_applied = || self.views().peek().compacted_revision().0 >= revision;
        let removed = answered(self.proposer().propose(request.wrap())?);
        let timed = Timed::proposal(RequestKind::Compaction);
        let answer = self.at_length(removed, is_applied).await;
        self.reply::<pb::CompactionRequest>(timed, answer)
    }

    /// Proposes although this member cannot follow the log. It times out unless the member catches up.
    pub(super) async fn propose_while_behind<P: Proposal>(
        self,
        who: &Principal,
        request: P,
    ) -> Result<P::Reply, EtcdError> {
        let applied = answered(self.proposer().propose(entry(who, request))?);
        let timed = Timed::proposal(P::KIND);
        self.reply::<P>(timed, self.outcome(applied).await)
    }

    /// Waits for a proposal until the request timeout. Without a leader, only Raft knows whether it was ever sent.
    async fn outcome(self, applied: impl Future<Output = ApplyResult>) -> ApplyResult {
        let mut applied = std::pin::pin!(applied);
        let mut outcome = timeout(self.limits().request_timeout, &mut applied).await;
        if outcome.is_err() && self.raft().leader().is_none() {
            outcome = timeout(EXPIRY_GRACE, applied).await;
        }
        match outcome {
            Ok(Err(EtcdError::Unhealthy)) => Err(refusal()),
            Ok(outcome) => outcome,
            Err(_) => Err(self.timed_out()),
        }
    }

    /// The complete reply for what applying a request came to.
    fn reply<P: Proposal>(self, timed: Timed, answer: ApplyResult) -> Result<P::Reply, EtcdError> {
        timed.applied(&answer);
        let applied = answer?;
        // The state machine answers by the entry, and the entry is what was proposed.
        let Some(mut reply) = P::reply(applied) else {
            fatal(
                "answering a request",
                &"the state machine returned a response of the wrong type",
            );
        };
        self.complete(P::header(&mut reply));
        Ok(reply)
    }
}
