//! Checks a request against the rate limits and the quotas, after its authorization and before its proposal.

use super::meters::{self, Held, InFlight, Meters};
use crate::auth::Principal;
use crate::consensus::Consensus;
use crate::{Api, Caller, PeerAddress};
use arc_swap::{ArcSwap, Guard};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb::AlarmType;
use rusd_state::kv::quota::fits;
use rusd_state::policy::{PolicyView, Request, history, quota, rate};
use std::sync::Arc;

/// The published policies, and this member's meters for them.
#[derive(Debug, Default)]
pub(crate) struct Enforcer {
    view: PolicyView,
    meters: ArcSwap<Meters>,
    /// The writes under all quotas.
    in_flight: InFlight,
}

impl Enforcer {
    pub(super) fn new(view: PolicyView) -> Self {
        meters::init_metrics();
        Self {
            view,
            ..Self::default()
        }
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
    pub(crate) fn limit(
        &self,
        consensus: Consensus<'_>,
        (caller, who): (&Caller, &Principal),
        request: Request<'_>,
    ) -> Result<(), EtcdError> {
        match self.view.is_any() {
            true => charge(&self.meters(), consensus, (caller, who), request),
            false => Ok(()),
        }
    }

    /// A rejection is counted only if it `is_final`. A write counts once for each quota that it exceeds.
    fn check_quotas(
        &self,
        consensus: Consensus<'_>,
        request: Request<'_>,
        is_final: bool,
    ) -> Result<Vec<Held>, EtcdError> {
        let (meters, view) = (self.meters(), consensus.views().peek());
        let (policies, quotas) = (&meters.policies, meters.policies.quotas());
        let writes = history::writes(policies, &**view, request);
        let Some(bytes) = writes.iter().map(|it| it.bytes).max() else {
            return Ok(Vec::new());
        };
        let of_live_keys = quota::exceeded(policies, &**view, request);
        let cluster_quota = consensus.limits().tunable.load().quota_bytes;
        let refusal = |write: &history::Write| {
            let at = write.quota;
            let space = cluster_quota.map(|quota_bytes| history::Space {
                quota_bytes,
                used_bytes: view.sizes().counted_bytes() + self.in_flight.bytes(),
                in_flight_bytes: meters.quotas[at].in_flight.bytes(),
            });
            match of_live_keys.iter().find(|it| it.quota == at) {
                Some(excess) => Some((at, excess.error(&quotas[at]))),
                None => Some((at, write.check(policies, &view, space).err()?)),
            }
        };
        let exceeded: Vec<_> = writes.iter().filter_map(refusal).collect();
        let enforced = exceeded.iter().find(|(at, _)| !quotas[*at].dry_run);
        if is_final || enforced.is_none() {
            for (at, _) in &exceeded {
                meters.quotas[*at].exceeded.increment();
            }
        }
        if let Some((_, error)) = enforced {
            return Err(error.clone());
        }
        let hold = |it: &history::Write| meters.quotas[it.quota].in_flight.hold(it.bytes);
        Ok(writes
            .iter()
            .map(hold)
            .chain([self.in_flight.hold(bytes)])
            .collect())
    }
}

impl Api {
    /// Charges a write to its rate limits, and checks it against the quotas. Before it rejects the write, the member
    /// catches up: another member may just have acknowledged a delete or a higher quota.
    ///
    /// The write counts as in flight until the result is dropped.
    pub(crate) async fn admit_write(
        &self,
        caller: &Caller,
        who: &Principal,
        request: Request<'_>,
    ) -> Result<Option<Vec<Held>>, EtcdError> {
        if !self.policies.view.is_any() {
            return Ok(None);
        }
        let (policies, consensus) = (&self.policies, Consensus::of(&self.context));
        charge(&policies.meters(), consensus, (caller, who), request)?;
        if let Ok(held) = policies.check_quotas(consensus, request, false) {
            return Ok(Some(held));
        }
        // Boxed, so that the future of every write stays small.
        Box::pin(consensus.linearize()).await?;
        policies.check_quotas(consensus, request, true).map(Some)
    }

    /// Whether there are policies, and a write of this cost is about to raise NOSPACE.
    #[inline]
    pub(crate) fn policies_may_avert_alarm(&self, cost_bytes: u64) -> bool {
        let context = &self.context;
        let is_over = |quota| {
            !fits(
                cost_bytes,
                context.views.peek().sizes().counted_bytes(),
                quota,
            )
        };
        self.policies.view.is_any()
            && context
                .limits
                .tunable
                .load()
                .quota_bytes
                .is_some_and(is_over)
            && !context.published.load().has_alarm(AlarmType::Nospace)
    }
}

/// The stored names of the limits of a client: its own name, and the name that stands for it at its address.
/// Its own name is the authenticated user, else the common name of the client certificate. It may have neither.
fn users<'a>(
    meters: &'a Meters,
    caller: &'a Caller,
    who: &'a Principal,
) -> impl Iterator<Item = &'a str> {
    let certificate = caller.peer.certificate.as_ref();
    let name = who
        .user
        .as_deref()
        .or(certificate.map(|it| it.common_name.as_str()));
    let by_user = match &caller.peer.address {
        PeerAddress::Tcp(address) => meters.addresses.get(&address.ip()),
        _ => None,
    };
    let at = by_user.and_then(|it| it.get(name.unwrap_or_default()));
    name.into_iter()
        .chain(at.map(|at| meters.policies.limits()[*at].user.as_str()))
}

/// A request that one limit rejects costs nothing in the others.
fn charge(
    meters: &Meters,
    consensus: Consensus<'_>,
    (caller, who): (&Caller, &Principal),
    request: Request<'_>,
) -> Result<(), EtcdError> {
    let (limits, users) = (meters.policies.limits(), users(meters, caller, who));
    let mut applicable = rate::applicable(&meters.policies, users, request);
    if applicable.is_empty() {
        return Ok(());
    }
    // Limits in dry-run mode come last, so they see only the requests that are accepted.
    applicable.sort_by_key(|at| limits[*at].dry_run);
    let view = consensus.views().peek();
    let whole = rate::Cost::of(&**view, request);
    let cost_for = |at: usize| whole.for_limit(&**view, &limits[at]);
    let now_ms = consensus.clock().now_ms();
    for (charged, &at) in applicable.iter().enumerate() {
        let cost = cost_for(at);
        let taken = meters.limits[at].buckets().take(&limits[at], cost, now_ms);
        let Err(throttled) = taken else {
            continue;
        };
        meters.limits[at].exceeded.increment();
        if !limits[at].dry_run {
            for &earlier in &applicable[..charged] {
                meters.limits[earlier]
                    .buckets()
                    .refund(&limits[earlier], cost_for(earlier));
            }
            return Err(throttled.error(&limits[at]));
        }
    }
    Ok(())
}
