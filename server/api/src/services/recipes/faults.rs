//! How a waiter outlasts a fault of its member, and how the key of a failed waiter is deleted despite one.

use super::{Agent, conditional, delete, is_refusal};
use crate::Rpc;
use crate::auth::{Authorizer, Proof, is_denial};
use crate::consensus::Consensus;
use crate::observe::slow::Described;
use crate::services::cluster::Cluster;
use bytes::Bytes;
use rusd_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use rusd_proto::etcdserverpb::{self as pb, request_op::Request};
use rusd_proto::request::ROOT;
use rusd_proto::{Code, EtcdError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A waiter fails after so many request timeouts without a successful step. Those behind it wait meanwhile.
const FAULT_TIMEOUTS: u32 = 2;
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_STEPS_MAX: u32 = 10;
/// At least a day.
const CLEAN_UP_ATTEMPTS_MAX: u32 = 50_000;
/// Only the first attempts may be forwarded, because the member's view of the others' releases ages during a fault.
const FORWARDED_ATTEMPTS_MAX: u32 = 3;
/// The clean-ups that may be repeated at a time.
static CLEAN_UPS: Semaphore = Semaphore::const_new(4096);

/// Waits longer after each failed attempt.
pub(super) async fn pause(attempts: u32) {
    tokio::time::sleep(PAUSE * attempts.min(PAUSE_STEPS_MAX)).await;
}

/// Whether a write that has failed with this error may have been applied.
pub(super) fn is_ambiguous(error: &EtcdError) -> bool {
    matches!(
        error,
        EtcdError::Timeout | EtcdError::TimeoutLeaderFailure | EtcdError::TimeoutConnectionLost
    )
}

impl Agent {
    /// Whether a step that has failed with this error may succeed soon, and the caller wants to wait for that.
    pub(super) fn is_transient(&self, error: &EtcdError) -> bool {
        match error {
            EtcdError::Stopped => false,
            EtcdError::NoLeader => !self.caller.requires_leader,
            EtcdError::AuthOldRevision => self.caller.proven_user.is_some(),
            EtcdError::TooManyRequests | EtcdError::DeadlineExceeded => true,
            _ => error.code() == Code::Unavailable,
        }
    }

    /// Repeats a step during a short fault. The step must be safe to repeat.
    pub(super) async fn outlast<T, F>(&self, step: impl Fn() -> F) -> Result<T, EtcdError>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        let deadline = Instant::now() + FAULT_TIMEOUTS * self.api.context().limits.request_timeout;
        loop {
            match step().await {
                Err(error) if self.is_transient(&error) && Instant::now() < deadline => {
                    pause(1).await
                }
                outcome => return outcome,
            }
        }
    }

    /// Deletes the key of a waiter that has left, unless it was put again after the revision `written`.
    pub(super) async fn clean_up(mut self, key: &Bytes, written: i64) -> Result<(), EtcdError> {
        self.caller.requires_leader = false;
        let unchanged = (CompareTarget::Mod, TargetUnion::ModRevision(written));
        let txn = conditional(
            key,
            unchanged,
            vec![Request::RequestDeleteRange(delete(key))],
            vec![],
        );
        let (permit, mut attempts, mut is_root) = (CLEAN_UPS.try_acquire(), 0, false);
        loop {
            // Boxed, so that a clean-up is small while it pauses.
            let Err(error) = Box::pin(self.try_clean_up(txn.clone(), attempts)).await else {
                return Ok(());
            };
            // The key of a waiter that has lost its access would still get the lock, or lead.
            if is_denial(&error) && !std::mem::replace(&mut is_root, true) {
                self.caller.proven_user = Some(Proof::of_name(ROOT.into()));
                continue;
            }
            attempts += 1;
            let may_pass =
                self.is_transient(&error) || is_refusal(&error) || error == EtcdError::Corrupt;
            if !may_pass
                || permit.is_err()
                || attempts == CLEAN_UP_ATTEMPTS_MAX
                || !self.may_delete_late()
            {
                return Err(error);
            }
            pause(attempts).await;
        }
    }

    async fn try_clean_up(&self, txn: pb::TxnRequest, attempts: u32) -> Result<(), EtcdError> {
        let context = self.api.context();
        if context.status.log_fault().is_some()
            && attempts < FORWARDED_ATTEMPTS_MAX
            && self.may_delete_late()
        {
            return self.api.in_background(self.forward(txn)).await;
        }
        if attempts > 0 {
            // A member states its release in the log before it serves.
            Consensus::of(context).linearize().await?;
            if !self.may_delete_late() {
                return Err(EtcdError::NotCapable);
            }
        }
        let deleted = self.api.txn(&self.caller, txn);
        self.api.in_background(deleted).await.map(drop)
    }

    /// Proposes at a member that cannot follow the log. The others apply the delete, and check its permission again.
    async fn forward(&self, txn: pb::TxnRequest) -> Result<(), EtcdError> {
        let (auth, asked) = (Authorizer::of(self.api.context()), Described::new(&txn, 1));
        let proposed = async {
            let who = auth.authorize(&self.caller, |may| may.txn(&txn)).await?;
            auth.consensus().propose_while_behind(&who, txn).await
        };
        self.api
            .unary(Rpc::Txn, &self.caller, asked, proposed)
            .await
            .map(drop)
    }

    /// Whether every other member puts a key again when it adopts it. Otherwise an unchanged key may hold a lock.
    fn may_delete_late(&self) -> bool {
        let cluster = Cluster::of(self.api.context());
        let (own, published) = (cluster.consensus().member(), cluster.published().load());
        published
            .members
            .iter()
            .filter(|it| it.id != own.0)
            .all(|member| !cluster.is_etcd(member))
    }
}
