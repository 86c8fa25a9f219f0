//! Checks a request against the rate limits and the quotas, after its authorization and before its proposal.

use super::meters::{self, Meters};
use crate::api::auth::Principal;
use crate::api::consensus::Consensus;
use crate::api::{Api, Caller};
use arc_swap::{ArcSwap, Guard};
use rusd_proto::EtcdError;
use rusd_state::policy::{PolicyView, Request, quota, rate};
use std::sync::Arc;

/// The published policies, and this member's meters for them.
#[derive(Debug, Default)]
pub(in crate::api) struct Enforcer {
    view: PolicyView,
    meters: ArcSwap<Meters>,
}

impl Enforcer {
    pub(super) fn new(view: PolicyView) -> Self {
        meters::init_metrics();
        let meters = ArcSwap::default();
        Self { view, meters }
    }

    /// The current policies. The first caller after a change creates their meters.
    pub(super) fn meters(&self) -> Guard<Arc<Meters>> {
        let meters = self.meters.load();
        if Arc::ptr_eq(&meters.policies, &self.view.load()) {
            return meters;
        }
        self.meters
            .rcu(|old| old.follow(Arc::clone(&self.view.load())));
        self.meters.load()
    }

    /// Charges a request to its rate limits.
    #[inline]
    pub(in crate::api) fn limit(
        &self,
        consensus: Consensus<'_>,
        (caller, who): (&Caller, &Principal),
        request: Request<'_>,
    ) -> Result<(), EtcdError> {
        match self.view.is_any() {
            true => charge(&self.meters(), consensus, user(caller, who), request),
            false => Ok(()),
        }
    }

    /// A rejection is counted only if it `is_final`.
    fn check_quotas(
        &self,
        consensus: Consensus<'_>,
        request: Request<'_>,
        is_final: bool,
    ) -> Result<(), EtcdError> {
        let meters = self.meters();
        let quotas = meters.policies.quotas();
        let exceeded = quota::exceeded(&meters.policies, &**consensus.views().peek(), request);
        let enforced = exceeded.iter().find(|it| !quotas[it.quota].dry_run);
        if is_final || enforced.is_none() {
            for excess in &exceeded {
                meters.quotas[excess.quota].increment();
            }
        }
        enforced.map_or(Ok(()), |it| Err(it.error(&quotas[it.quota])))
    }
}

impl Api {
    /// Charges a write to its rate limits, and checks it against the quotas. Before it rejects the write, the member
    /// catches up: another member may just have acknowledged a delete or a higher quota.
    pub(in crate::api) async fn admit_write(
        &self,
        caller: &Caller,
        who: &Principal,
        request: Request<'_>,
    ) -> Result<(), EtcdError> {
        if !self.policies.view.is_any() {
            return Ok(());
        }
        let (policies, consensus) = (&self.policies, Consensus::of(&self.context));
        charge(&policies.meters(), consensus, user(caller, who), request)?;
        if policies.check_quotas(consensus, request, false).is_ok() {
            return Ok(());
        }
        // Boxed, so that the future of every write stays small.
        Box::pin(consensus.linearize()).await?;
        policies.check_quotas(consensus, request, true)
    }
}

/// The authenticated user. With auth disabled, the common name of the client certificate.
fn user<'a>(caller: &'a Caller, who: &'a Principal) -> Option<&'a str> {
    let certificate = caller.peer.certificate.as_ref();
    who.user
        .as_deref()
        .or(certificate.map(|it| it.common_name.as_str()))
}

/// A request that one limit rejects costs nothing in the others.
fn charge(
    meters: &Meters,
    consensus: Consensus<'_>,
    user: Option<&str>,
    request: Request<'_>,
) -> Result<(), EtcdError> {
    let limits = meters.policies.limits();
    let mut applicable = rate::applicable(&meters.policies, user, request);
    if applicable.is_empty() {
        return Ok(());
    }
    // Limits in dry-run mode come last, so they see only the requests that are accepted.
    applicable.sort_by_key(|at| limits[*at].dry_run);
    let cost = rate::Cost::of(&**consensus.views().peek(), request);
    let now_ms = consensus.clock().now_ms();
    for (charged, &at) in applicable.iter().enumerate() {
        let taken = meters.limits[at].buckets().take(&limits[at], cost, now_ms);
        let Err(throttled) = taken else {
            continue;
        };
        meters.limits[at].exceeded.increment();
        if !limits[at].dry_run {
            for &earlier in &applicable[..charged] {
                meters.limits[earlier]
                    .buckets()
                    .refund(&limits[earlier], cost);
            }
            return Err(throttled.error(&limits[at]));
        }
    }
    Ok(())
}
