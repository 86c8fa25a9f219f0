//! The core of `--nospace-clear-percent`: a member disarms its own NOSPACE alarm once there is space again.
//!
//! The alarm is raised at the quota and cleared well below it, so that a store near its quota does not flap.
//! The leader also disarms the NOSPACE alarm of a removed member, which nobody else would.

use rusd_messages::{MemberId, Published};
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest};

/// The pause between two checks.
const CHECK_INTERVAL_MS: u64 = 500;

/// The size of the store, and its limits.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// What counts against the quota.
    pub used_bytes: u64,
    /// `--quota-backend-bytes`; None if there is no quota.
    pub quota_bytes: Option<u64>,
    /// `--nospace-clear-percent`; None if only an operator clears the alarm.
    pub clear_percent: Option<u32>,
}

impl Space {
    fn is_back(self) -> bool {
        let quota_bytes = self.quota_bytes.unwrap_or(u64::MAX);
        let is_below = |percent| self.used_bytes <= quota_bytes / 100 * u64::from(percent);
        self.clear_percent.is_some_and(is_below)
    }
}

/// Decides when a member disarms its own NOSPACE alarm.
#[derive(Debug, Default)]
pub struct Clearing {
    next_ms: u64,
    is_in_flight: bool,
}

impl Clearing {
    /// The last request has an answer, or could not be proposed.
    pub fn finished(&mut self) {
        self.is_in_flight = false;
    }

    /// The request that disarms the alarm of `member`, if it is due. No other follows until it is
    /// [`finished`](Self::finished).
    pub fn tick(
        &mut self,
        member: MemberId,
        now_ms: u64,
        published: &Published,
        space: impl FnOnce() -> Space,
    ) -> Option<InternalRaftRequest> {
        let is_raised = published.has_alarm_of(member, AlarmType::Nospace);
        if !is_raised || self.is_in_flight || now_ms < self.next_ms {
            return None;
        }
        self.next_ms = now_ms.saturating_add(CHECK_INTERVAL_MS);
        self.is_in_flight = space().is_back();
        self.is_in_flight.then(|| disarm(member))
    }

    /// For the leader: the request that disarms the alarm of a removed member, and that member.
    pub(crate) fn tick_removed(
        &mut self,
        now_ms: u64,
        published: &Published,
    ) -> Option<(MemberId, InternalRaftRequest)> {
        let alarms = published.alarms.iter();
        let removed = (alarms.filter(|it| it.alarm == AlarmType::Nospace as i32))
            .map(|it| MemberId(it.member_id))
            .find(|it| published.removed.contains(it))
            .filter(|_| !self.is_in_flight && now_ms >= self.next_ms)?;
        (self.is_in_flight, self.next_ms) = (true, now_ms.saturating_add(CHECK_INTERVAL_MS));
        Some((removed, disarm(removed)))
    }
}

fn disarm(member: MemberId) -> InternalRaftRequest {
    InternalRaftRequest {
        alarm: Some(AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: member.0,
            alarm: AlarmType::Nospace as i32,
        }),
        ..InternalRaftRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rusd_proto::etcdserverpb::AlarmMember;

    #[test]
    fn only_the_nospace_alarm_ends_with_its_member() {
        let mut published = Published::default();
        published.removed.extend([MemberId(1), MemberId(3)]);
        let mut disarmed = |member_id, alarm: AlarmType| {
            let alarm = alarm as i32;
            published.alarms.push(AlarmMember { member_id, alarm });
            Some(Clearing::default().tick_removed(0, &published)?.0)
        };
        assert_eq!(disarmed(1, AlarmType::Corrupt), None);
        assert_eq!(disarmed(2, AlarmType::Nospace), None);
        assert_eq!(disarmed(3, AlarmType::Nospace), Some(MemberId(3)));
    }

    #[test]
    fn m_01_between_the_mark_and_the_quota_the_alarm_stays() {
        let mut clearing = Clearing::default();
        let mut published = Published::default();
        published.alarms.push(AlarmMember {
            member_id: 1,
            alarm: AlarmType::Nospace as i32,
        });
        let mut clears = |now_ms, used_bytes, quota_bytes, clear_percent| {
            let space = Space {
                used_bytes,
                quota_bytes,
                clear_percent,
            };
            clearing.finished();
            let request = clearing.tick(MemberId(1), now_ms, &published, || space);
            request.is_some()
        };
        assert!(clears(0, 800, Some(1000), Some(80)));
        assert!(!clears(499, 800, Some(1000), Some(80)));
        assert!(!clears(500, 801, Some(1000), Some(80)));
        assert!(!clears(1000, 0, Some(1000), None));
        assert!(clears(1500, 1 << 40, None, Some(1)));
    }
}
