//! What operators read in the log and the metrics about sickness and changes of leader.

use crate::health::{Cause, Health, Move, Reason};
use crate::metrics;
use rusd_messages::MemberId;
use rusd_proto::EtcdError;
use tracing::{info, warn};

/// A cause of sickness has begun or ended.
pub(crate) fn sickness(health: &Health, cause: Cause) {
    metrics::sick(cause, health.has(cause));
    match health.has(cause) {
        true => warn!(
            cause = cause.name(),
            "this member is sick: {}",
            health.explain(cause)
        ),
        false => info!(cause = cause.name(), "this member has recovered"),
    }
}

/// Logs and counts a decision to give up leadership. An unknown estimate is left out.
pub(crate) fn leader_move(decided: &Move) {
    let (target, cause) = (decided.target.map(tracing::field::display), decided.cause());
    let (commit_ms, successor_commit_ms) = decided.estimates_ms;
    let action = match target {
        Some(_) => "transferring leadership",
        None => "stepping down as leader",
    };
    let healthy = |why| {
        info!(
            target,
            cause, commit_ms, successor_commit_ms, "{action} {why}"
        )
    };
    let sick = |counted| {
        metrics::sick_transfer(counted);
        warn!(
            target,
            cause, commit_ms, successor_commit_ms, "{action} because this member is sick"
        );
    };
    match decided.reason {
        Reason::Sick(cause) => sick(cause),
        Reason::StalledDisk => sick(Cause::SlowDisk),
        Reason::Shutdown => healthy("before the shutdown"),
        Reason::Distance => healthy("to a member that is closer to a quorum"),
        Reason::Priority => {
            metrics::priority_transfer();
            healthy("to a member with a higher priority");
        }
    }
}

/// A transfer has ended.
pub(crate) fn transferred(target: MemberId, outcome: &Result<(), EtcdError>) {
    if let Err(error) = outcome {
        warn!(%target, %error, "failed to transfer leadership");
    }
}
