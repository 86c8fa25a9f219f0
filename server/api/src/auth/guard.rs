//! Whether a caller may, by the users and roles that are published.

use super::{Credentials, Principal, Tokens};
use crate::consensus::Consensus;
use crate::{Caller, Rpc};
use futures_util::future::BoxFuture;
use rusd_messages::Port;
use rusd_messages::cells::simple_tokens::SimpleTokens;
use rusd_messages::mvcc::CheckLeases;
use rusd_proto::EtcdError;
use rusd_state::auth::{Auth, AuthViews, Rights};
use rusd_state::lease::Leases;
use std::sync::Arc;
use tokio::sync::watch;

/// What callers are checked against.
pub struct Guard {
    pub(super) credentials: Credentials,
    pub(crate) views: AuthViews,
    pub(super) issued: Arc<SimpleTokens>,
    /// Signals each change of users or roles, and each sign-out.
    pub(super) changes: watch::Sender<()>,
    /// The state machine, which checks the keys of leases in place.
    pub(super) check_leases: Port<CheckLeases<Leases>>,
}

impl Guard {
    /// Over what the state machine publishes.
    pub fn new(
        credentials: Credentials,
        views: AuthViews,
        issued: Arc<SimpleTokens>,
        check_leases: Port<CheckLeases<Leases>>,
        changes: watch::Sender<()>,
    ) -> Self {
        Self {
            credentials,
            views,
            issued,
            changes,
            check_leases,
        }
    }
}

type Rule = fn(&Rights<'_>) -> Result<(), EtcdError>;

/// What a call needs whatever its request says. Every call is named, so that a new one has to be thought about.
#[rustfmt::skip]
fn rule_of(rpc: Rpc) -> Option<Rule> {
    use Rpc::*;
    match rpc {
        HealthCheck | HealthList | HealthWatch | Authenticate => None,
        // Checked by their handlers: by what they ask for, or to put the user into the log.
        Range | RangeStream | Put | DeleteRange | Txn | Watch | Alarm
        | LeaseGrant | LeaseRevoke | LeaseKeepAlive | LeaseTimeToLive
        | AuthEnable | AuthDisable | AuthStatus
        | UserAdd | UserGet | UserList | UserDelete | UserChangePassword | UserGrantRole | UserRevokeRole
        | RoleAdd | RoleGet | RoleList | RoleDelete | RoleGrantPermission | RoleRevokePermission => None,
        // Made of other calls, by the same caller.
        Lock | Unlock | Campaign | Proclaim | Leader | Observe | Resign => None,
        Status | MemberList | LeaseLeases | SessionEnd => Some(|may| may.authenticated()),
        Compact | Defragment | Hash | HashKv | Snapshot | MoveLeader | Downgrade
        | MemberAdd | MemberRemove | MemberUpdate | MemberPromote
        | BackupNow | DiagnosisExamine | InsightMetrics | InsightDoctor | MembershipResize | MembershipStatus
        | QuotaSet | QuotaList | QuotaDelete | HistoryQuotaSet | HistoryQuotaList | LimitSet | LimitList | LimitDelete
        | UsageSizes | UsageActivity | UsageClients | UsageConnections | UsageDisconnect => Some(|may| may.root()),
    }
}

handles! {
    /// Permission checks, and the handles of the Auth service.
    Authorizer<'a>(context) {
        consensus: Consensus<'a> = Consensus::of(context),
        guard: &'a Guard = &context.guard,
    }
}

impl<'a> Authorizer<'a> {
    /// The user that a caller's credentials name; None if they name none, or auth is off.
    pub(crate) fn user_of(self, caller: &Caller) -> Option<Arc<str>> {
        self.authorize_here(caller, |may| may.authenticated())
            .ok()?
            .user
    }

    /// Grows whenever a receiver of this caller's events may have lost access: see [`Auth::withdrawals`].
    /// A proxy passes events to the holders of other tokens, so every sign-out counts for one that takes no notices.
    pub(crate) fn withdrawals(self, caller: &Caller) -> u64 {
        let counts_sign_outs = caller.shares_events && !caller.takes_sign_outs;
        let tokens = self.simple_tokens().filter(|_| counts_sign_outs);
        self.guard().views.load().withdrawals() + tokens.map_or(0, SimpleTokens::sign_outs)
    }

    /// None if this member has another kind of token, which no sign-out ends.
    pub(crate) fn simple_tokens(self) -> Option<&'a SimpleTokens> {
        let guard = self.guard();
        matches!(guard.credentials.tokens, Tokens::Simple { .. }).then_some(&*guard.issued)
    }

    /// Checks what a call needs whatever its request says.
    pub(crate) async fn authorize_call(self, rpc: Rpc, caller: &Caller) -> Result<(), EtcdError> {
        match rule_of(rpc) {
            Some(rule) => self.authorize(caller, rule).await.map(drop),
            None => Ok(()),
        }
    }

    /// Who calls, if `rule` allows it. Before it refuses, a member catches up if it can: another one may just have
    /// acknowledged the login or the grant.
    pub(crate) async fn authorize(
        self,
        caller: &Caller,
        rule: impl Fn(&Rights<'_>) -> Result<(), EtcdError> + Sync,
    ) -> Result<Principal, EtcdError> {
        self.authorize_any(caller, &rule).await
    }

    /// The body of [`authorize`](Self::authorize), which is compiled once for all rules.
    async fn authorize_any(
        self,
        caller: &Caller,
        rule: &(dyn Fn(&Rights<'_>) -> Result<(), EtcdError> + Sync),
    ) -> Result<Principal, EtcdError> {
        let refusal = match self.authorize_here(caller, rule) {
            Ok(who) => return Ok(who),
            Err(refusal) => refusal,
        };
        match self.catches_up_after(&refusal).await {
            true => self.authorize_here(caller, rule),
            false => Err(refusal),
        }
    }

    /// Calls `then` if `rule` allows the caller, by what this member has applied.
    pub(crate) fn if_allowed(
        self,
        caller: &Caller,
        rule: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
        then: impl FnOnce(),
    ) {
        if self.authorize_here(caller, rule).is_ok() {
            then();
        }
    }

    /// Catches up with the key files and the leader. False if neither can change the verdict.
    /// The future is boxed, or every call would carry room for it.
    pub(super) fn catches_up_after<'r>(self, refusal: &'r EtcdError) -> BoxFuture<'r, bool>
    where
        Self: 'r,
    {
        Box::pin(async move {
            let has_reloaded = self.reloads_keys_after(refusal).await;
            let raft = self.consensus().raft();
            if raft.reads_are_local() || raft.leader().is_none() {
                return has_reloaded;
            }
            let _as_far_as_possible = self.consensus().linearize().await;
            true
        })
    }

    pub(super) fn authorize_here(
        self,
        caller: &Caller,
        rule: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
    ) -> Result<Principal, EtcdError> {
        self.authorize_by(&self.guard().views.load(), caller, rule)
    }

    pub(super) fn authorize_by(
        self,
        auth: &Auth,
        caller: &Caller,
        rule: impl FnOnce(&Rights<'_>) -> Result<(), EtcdError>,
    ) -> Result<Principal, EtcdError> {
        if !auth.is_enabled() {
            return Ok(Principal::default());
        }
        let Guard {
            credentials,
            issued,
            ..
        } = self.guard();
        let now_ms = self.consensus().clock().now_ms();
        let who = credentials.identify(caller, auth, issued, now_ms)?;
        if !caller.is_authorized_by_peer() {
            rule(&auth.rights(who.identity()))?;
        }
        Ok(who)
    }

    /// After a read: it may have seen what was written behind a revocation, unless nothing has changed since `who` was
    /// authorized.
    pub(crate) fn confirm(self, who: &Principal) -> Result<(), EtcdError> {
        let auth = self.guard().views.load();
        match who.user {
            None if auth.is_enabled() => Err(EtcdError::UserEmpty),
            Some(_) if ![0, auth.revision()].contains(&who.revision) => {
                Err(EtcdError::AuthOldRevision)
            }
            _ => Ok(()),
        }
    }
}
