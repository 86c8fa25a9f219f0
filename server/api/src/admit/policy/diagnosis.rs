//! The state of the policies, for `doctor`.

use super::{Enforcer, quota_status};
use rusd_doctor::facts::{QuotaUse, subject};
use rusd_doctor::recent::Counts;
use rusd_storage::ReadAt;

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
            limits.map(|(it, meter)| (subject(&it.user, &it.prefix), meter.exceeded.get())),
        )
    }

    pub(crate) fn fullest_quotas(&self, reader: &impl ReadAt) -> Vec<QuotaUse> {
        let meters = self.meters();
        let quotas = meters.policies.quotas().iter();
        QuotaUse::fullest(quotas.map(|it| quota_status(reader, it.clone(), 0)))
    }
}
