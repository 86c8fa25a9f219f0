//! The size of the store, which jumps at random, and what the members actor's shell does about the NOSPACE alarm.

use super::Process;
use crate::host::Host;
use crate::network::Party;
use crate::planted::Planted;
use rusd_members::{Clearing, Space};
use rusd_messages::Pending;
use rusd_proto::ApplyResult;
use rusd_proto::etcdserverpb::AlarmType;

const QUOTA_BYTES: u64 = 1_000;
/// `--nospace-clear-percent`.
const CLEAR_PERCENT: u32 = 80;

#[derive(Default)]
pub struct Quota {
    used_bytes: u64,
    clearing: Clearing,
    disarming: Option<Pending<ApplyResult>>,
}

impl Process {
    /// Whether this member knows of its own NOSPACE alarm.
    pub fn has_own_nospace_alarm(&self) -> bool {
        let published = &self.peers.published;
        published.has_alarm_of(self.identity.member, AlarmType::Nospace)
    }

    /// A tick of the members actor. True if the store is above its quota.
    pub(super) fn tick_quota(&mut self, now_ms: u64, host: &mut Host) -> bool {
        if !host.settings.has_quota {
            return false;
        }
        let quota = &mut self.quota;
        // A full store shrinks in steps, so that it spends some time between the quota and the mark.
        quota.used_bytes = match host.random.within(0..300) {
            0 if host.in_trouble => QUOTA_BYTES + 50,
            _ => quota.used_bytes.saturating_sub(20),
        };
        if quota.disarming.as_mut().and_then(Pending::now).is_some() {
            quota.disarming = None;
            if !host.has(Planted::DisarmNeverFinished) {
                quota.clearing.finished();
            }
        }
        let used_bytes = quota.used_bytes;
        let percent = match host.has(Planted::NospaceClearedAtQuota) {
            true => 100,
            false => CLEAR_PERCENT,
        };
        let space = || Space {
            used_bytes,
            quota_bytes: Some(QUOTA_BYTES),
            clear_percent: Some(percent),
        };
        let own = self.identity.member;
        let published = &self.peers.published;
        if let Some(request) = quota.clearing.tick(own, now_ms, published, space) {
            host.mark("NOSPACE alarms cleared");
            let is_own = request.alarm.is_some_and(|alarm| alarm.member_id == own.0);
            assert!(is_own, "{own} clears the alarm of another member");
            assert!(
                used_bytes * 100 <= QUOTA_BYTES * u64::from(CLEAR_PERCENT),
                "NOSPACE is cleared above the mark, at {used_bytes} bytes"
            );
            self.quota.disarming = Some(self.propose(Party::Members, request, None, host).1);
        }
        used_bytes > QUOTA_BYTES
    }
}
