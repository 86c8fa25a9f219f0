//! `--nospace-clear-percent`: a member disarms its own NOSPACE alarm once there is space again.
//!
//! The alarm is raised at the quota and cleared well below it, so that a store near its quota does not flap.

use super::Api;
use super::context::Tunable;
use rusd_proto::etcdserverpb::alarm_request::AlarmAction;
use rusd_proto::etcdserverpb::{AlarmRequest, AlarmType};
use std::sync::Weak;
use std::time::Duration;
use tracing::{info, warn};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Looks after the alarm for as long as the member is there.
pub(crate) async fn clear_when_space_is_back(api: Weak<Api>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let Some(api) = api.upgrade() else { return };
        let context = api.context();
        let is_raised = context
            .published
            .load()
            .has_alarm_of(context.member, AlarmType::Nospace);
        let used_bytes = context.views.peek().sizes().used_bytes();
        if !is_raised || !clears(&context.limits.tunable.load(), used_bytes) {
            continue;
        }
        let disarm = AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: context.member.0,
            alarm: AlarmType::Nospace as i32,
        };
        match context.propose(disarm).await {
            Ok(_) => info!("used-bytes" = used_bytes, "space is back; cleared NOSPACE"),
            Err(error) => warn!(%error, "cannot clear NOSPACE yet"),
        }
    }
}

fn clears(limits: &Tunable, used_bytes: u64) -> bool {
    let quota_bytes = limits.quota_bytes.unwrap_or(u64::MAX);
    let is_below = |percent| used_bytes <= quota_bytes / 100 * u64::from(percent);
    limits.nospace_clear_percent.is_some_and(is_below)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn m_01_between_the_mark_and_the_quota_the_alarm_stays() {
        let limits = |quota_bytes, nospace_clear_percent| Tunable {
            quota_bytes,
            nospace_clear_percent,
            max_txn_ops: 0,
            warning_unary_request: Duration::ZERO,
        };
        assert!(clears(&limits(Some(1000), Some(80)), 800));
        assert!(!clears(&limits(Some(1000), Some(80)), 801));
        assert!(!clears(&limits(Some(1000), None), 0));
        assert!(clears(&limits(None, Some(1)), 1 << 40));
    }
}
