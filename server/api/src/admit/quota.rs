//! Admits writes within the storage quota and the disk, and raises NOSPACE for one that does not fit.

use crate::admit::disk_budget::{Admitted, Refusal};
use crate::auth::Authorizer;
use crate::consensus::{Consensus, refusal};
use crate::{Caller, DiskBudget};
use arc_swap::ArcSwap;
use rusd_messages::members::RaiseAlarm;
use rusd_messages::{Port, Published, Reply};
use rusd_proto::EtcdError;
use rusd_proto::etcdserverpb as pb;
use rusd_state::auth::Rights;
use rusd_state::kv::quota;

handles! {
    /// The storage quota and its alarm.
    Quota<'a>(context) {
        auth: Authorizer<'a> = Authorizer::of(context),
        consensus: Consensus<'a> = Consensus::of(context),
        published: &'a ArcSwap<Published> = &context.published,
        raise_alarm: &'a Port<RaiseAlarm> = &context.ports.raise_alarm,
    }
}

impl Quota<'_> {
    /// Whether `cost_bytes` more fit the quota and the disk; if not, the alarm is raised before the caller is told
    /// (KV-P07). That stops everybody's writes, so it takes a caller whom `rule` allows this one.
    pub(crate) async fn admit<'d>(
        self,
        disk: &'d DiskBudget,
        cost_bytes: u64,
        caller: &Caller,
        rule: impl Fn(&Rights<'_>) -> Result<(), EtcdError> + Sync,
    ) -> Result<Admitted<'d>, EtcdError> {
        let quota = self.consensus().limits().tunable.load().quota_bytes;
        let used_bytes = self.consensus().views().peek().sizes().counted_bytes();
        if quota.is_none_or(|quota| quota::fits(cost_bytes, used_bytes, quota)) {
            if let Some(admitted) = disk.take(cost_bytes) {
                return Ok(admitted);
            }
            if let Some(admitted) = Box::pin(self.await_disk(disk, cost_bytes)).await? {
                return Ok(admitted);
            }
        }
        if self.auth().authorize(caller, rule).await.is_ok() {
            Box::pin(self.raise(pb::AlarmType::Nospace)).await;
        }
        Err(EtcdError::NoSpace)
    }

    /// Waits while housekeeping gives way. None if the data does not fit, and that raises the alarm.
    async fn await_disk(
        self,
        disk: &DiskBudget,
        cost_bytes: u64,
    ) -> Result<Option<Admitted<'_>>, EtcdError> {
        if self.published().load().has_alarm(pb::AlarmType::Nospace) {
            return Err(EtcdError::NoSpace);
        }
        let limit = self.consensus().limits().request_timeout / 2;
        let waited = tokio::time::timeout(limit, disk.wait(cost_bytes)).await;
        match waited.map_err(|_| rusd_messages::Overload::DiskSpace.refuse())? {
            Ok(admitted) => Ok(Some(admitted)),
            Err(Refusal::Alarm) => Ok(None),
            Err(Refusal::NoQuorum) => Err(EtcdError::NoSpace),
            Err(Refusal::Paused) => Err(refusal()),
        }
    }

    /// Raises an alarm of this member. Returns when it is raised, so that whoever is told of the condition finds the
    /// alarm; or when that takes longer than a request may.
    async fn raise(self, alarm: pb::AlarmType) {
        let member = self.consensus().member();
        if self.published().load().has_alarm_of(member, alarm) {
            return;
        }
        let (reply, raised) = Reply::channel();
        if let Err(error) = self.raise_alarm().tell(RaiseAlarm { alarm, reply }) {
            tracing::warn!(
                ?error,
                alarm = alarm.as_str_name(),
                "failed to request the alarm"
            );
            return;
        }
        let limit = self.consensus().limits().request_timeout;
        if tokio::time::timeout(limit, raised).await.is_err() {
            tracing::warn!(
                alarm = alarm.as_str_name(),
                "timed out waiting for the alarm to be raised; retrying in the background"
            );
        }
    }
}
