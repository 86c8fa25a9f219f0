//! The one path of every client write into the Raft log, for all transports.
//!
//! [`Api::write`] fixes the order of the checks, which is etcd's. A [`Write`] only describes itself.

use super::beside_etcd::Wrapped;
use super::fairness::Weight;
use super::quota::Quota;
use crate::auth::Authorizer;
use crate::observe::steps::Steps;
use crate::proposal::Proposal;
use crate::services::cluster::Cluster;
use crate::services::lease;
use crate::{Api, Caller};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::auth::Rights;
use rusd_state::kv::{cost, gaps, quota, validate};
use rusd_state::policy::Request;

impl Api {
    /// Admits a write, proposes it in its turn, and waits until it is applied.
    pub(crate) async fn write<W: Write>(
        &self,
        caller: &Caller,
        mut request: W,
        steps: &Steps,
    ) -> Result<W::Reply, EtcdError> {
        let (auth, kind) = (Authorizer::of(&self.context), request.kind());
        let rule = |may: &Rights<'_>| kind.check_rights(may);
        let stored_bytes = kind.stored_bytes();
        if self.policies_may_avert_alarm(stored_bytes) {
            Box::pin(self.check_policies_first(caller, kind)).await?;
        }
        // A full member refuses even an invalid request with NOSPACE.
        let _in_flight = Quota::of(&self.context)
            .admit(&self.disk, stored_bytes, caller, rule)
            .await
            .inspect_err(|_| auth.if_allowed(caller, rule, || kind.count(self)))?;
        kind.validate(self)?;
        let has_quirks = self.has_quirks();
        // The rare steps are boxed, so that the future of every write stays small.
        if has_quirks {
            Box::pin(self.catch_up_for_mode(kind)).await?;
        }
        let who = auth.authorize(caller, rule).await?;
        kind.count(self);
        let _under_quotas = match kind.for_policies() {
            Some(request) => self.admit_write(caller, &who, request).await?,
            None => None,
        };
        if has_quirks {
            Box::pin(self.check_for_mode(caller, kind)).await?;
        }
        let footprint = self.check_footprint(kind)?;
        let (weight, changes) = request.prepare(self)?;
        let weight = weight.plus(footprint.rewritten_bytes);
        let mut reply = self
            .propose_in_turn(caller, &who, weight, request, steps)
            .await?;
        W::undo(changes, &mut reply);
        Ok(reply)
    }

    /// A write that a policy refuses must not raise NOSPACE for all.
    async fn check_policies_first(&self, caller: &Caller, kind: Kind<'_>) -> Result<(), EtcdError> {
        kind.validate(self)?;
        let auth = Authorizer::of(&self.context);
        let who = auth.authorize(caller, |may| kind.check_rights(may)).await?;
        if let Some(request) = kind.for_policies() {
            let admitted = self.admit_write(caller, &who, request).await;
            admitted.inspect_err(|_| kind.count(self))?;
        }
        Ok(())
    }
}

/// A write, as the checks see it.
#[derive(Clone, Copy)]
pub(crate) enum Kind<'a> {
    Put(&'a pb::PutRequest),
    Delete(&'a pb::DeleteRangeRequest),
    Txn(&'a pb::TxnRequest),
    Grant,
    Revoke(i64),
}

impl<'a> Kind<'a> {
    /// Its cost against the storage quota. A write without a cost always fits.
    fn stored_bytes(self) -> u64 {
        match self {
            Self::Put(put) => quota::put_cost(put),
            Self::Txn(txn) => quota::txn_cost(txn),
            Self::Grant => quota::LEASE_COST_BYTES,
            Self::Delete(_) | Self::Revoke(_) => 0,
        }
    }

    fn validate(self, api: &Api) -> Result<(), EtcdError> {
        match self {
            Self::Put(put) => validate::put(put),
            Self::Delete(delete) => validate::delete_range(delete),
            Self::Txn(txn) => validate::txn(txn, api.context.limits.tunable.load().max_txn_ops),
            Self::Grant | Self::Revoke(_) => Ok(()),
        }
    }

    fn check_rights(self, may: &Rights<'_>) -> Result<(), EtcdError> {
        match self {
            Self::Put(put) => may.put(put),
            Self::Delete(delete) => may.delete(delete),
            Self::Txn(txn) => may.txn(txn),
            Self::Grant | Self::Revoke(_) => may.authenticated(),
        }
    }

    /// Adds it to the usage of its keys.
    fn count(self, api: &Api) {
        match self {
            Self::Put(put) => api.usage.write(&put.key, &put.value),
            Self::Delete(delete) => api.usage.write(&delete.key, &[]),
            Self::Txn(txn) => drop(api.usage.txn(txn)),
            Self::Grant | Self::Revoke(_) => {}
        }
    }

    /// None if no prefix quota or rate limit applies to it.
    fn for_policies(self) -> Option<Request<'a>> {
        match self {
            Self::Put(put) => Some(Request::Put(put)),
            Self::Txn(txn) => Some(Request::Txn(txn)),
            Self::Grant => Some(Request::LeaseGrant),
            Self::Delete(_) | Self::Revoke(_) => None,
        }
    }
}

/// A request that changes keys or leases.
pub(crate) trait Write: Proposal {
    /// What `prepare` has changed, if the response would show it.
    type Changes;

    fn kind(&self) -> Kind<'_>;

    /// Gives an admitted write the form that it has in the log, and weighs it for the scheduler.
    fn prepare(&mut self, api: &Api) -> Result<(Weight, Self::Changes), EtcdError>;

    /// Makes the response that of the original request.
    fn undo(_changes: Self::Changes, _reply: &mut Self::Reply) {}
}

impl Write for pb::PutRequest {
    type Changes = ();

    fn kind(&self) -> Kind<'_> {
        Kind::Put(self)
    }

    fn prepare(&mut self, _: &Api) -> Result<(Weight, ()), EtcdError> {
        Ok((Weight::of_put(self), ()))
    }
}

impl Write for pb::DeleteRangeRequest {
    type Changes = ();

    fn kind(&self) -> Kind<'_> {
        Kind::Delete(self)
    }

    fn prepare(&mut self, api: &Api) -> Result<(Weight, ()), EtcdError> {
        let cost_ns = cost::delete_ns(&**api.context.views.peek(), self);
        Ok((Weight::of_delete(self, cost_ns), ()))
    }
}

impl Write for pb::TxnRequest {
    type Changes = Wrapped;

    fn kind(&self) -> Kind<'_> {
        Kind::Txn(self)
    }

    fn prepare(&mut self, api: &Api) -> Result<(Weight, Wrapped), EtcdError> {
        gaps::check_txn(&api.context.views, self)?;
        let cost_ns = cost::txn_ns(&**api.context.views.peek(), self)?;
        let wrapped = Cluster::of(&api.context).fit_txn(self)?;
        Ok((Weight::of_txn(self, cost_ns), wrapped))
    }

    fn undo(wrapped: Wrapped, reply: &mut pb::TxnResponse) {
        wrapped.undo(reply);
    }
}

impl Write for pb::LeaseGrantRequest {
    type Changes = ();

    fn kind(&self) -> Kind<'_> {
        Kind::Grant
    }

    fn prepare(&mut self, api: &Api) -> Result<(Weight, ()), EtcdError> {
        lease::complete_grant(self, api.context.limits.min_lease_ttl_s)?;
        Ok((Weight::LEASE_GRANT, ()))
    }
}

impl Write for pb::LeaseRevokeRequest {
    type Changes = ();

    fn kind(&self) -> Kind<'_> {
        Kind::Revoke(self.id)
    }

    fn prepare(&mut self, _: &Api) -> Result<(Weight, ()), EtcdError> {
        Ok((Weight::LEASE_REVOKE, ()))
    }
}
