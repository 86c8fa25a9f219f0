//! The state of the policies, for `doctor`.

use super::{Enforcer, quota_status};
use rusd_doctor::facts::{QuotaUse, subject};
use rusd_doctor::recent::Counts;
use rusd_proto::rusdpb::Limit;
use rusd_state::policy::address;
use rusd_storage::ReadAt;

fn subject_of(limit: &Limit) -> String {
    match address::of(&limit.user) {
        Some((address, "")) => format!("address {address}"),
        Some((address, user)) => format!("{} at address {address}", subject(user, b"")),
        None => subject(&limit.user, &limit.prefix),
    }
}

impl Enforcer {
    /// Adds how many requests each policy has rejected on this member.
    pub(crate) fn add_rejections(&self, totals: Counts) -> Counts {
        let meters = self.meters();
        let quotas = meters.policies.quotas().iter().zip(&meters.quotas);
        let quotas = quotas.filter(|it| !it.0.dry_run);
        let limits = meters.policies.limits().iter().zip(&meters.limits);
        let limits = limits.filter(|it| !it.0.dry_run);
        totals.with_policies(
            quotas.map(|(it, meter)| (subject("", &it.prefix), meter.exceeded.get())),
            limits.map(|(it, meter)| (subject_of(it), meter.exceeded.get())),
        )
    }

    pub(crate) fn fullest_quotas(&self, reader: &impl ReadAt) -> Vec<QuotaUse> {
        let meters = self.meters();
        let quotas = meters.policies.quotas().iter();
        QuotaUse::fullest(quotas.map(|it| quota_status(reader, it.clone(), 0)))
    }
}
