//! The periodic corruption checks for a program that runs no consistency actor. The server does not use them.

pub use rusd_consistency::blame;

use super::comparison::collect;
use super::mixed::Agreement;
use super::peers::Peers;
use rusd_api::Api;
use rusd_consistency::{Check, Checker, ConsistencyConfig, Effect};
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// Compares the keys at the newest revision once per interval, while this member leads.
pub async fn watch_newest(peers: Arc<Peers>, api: Arc<Api>, interval: Duration) {
    watch(Check::Keys, &peers, &api, interval).await;
}

/// Compares the hashes of the last compactions once per interval, while this member leads.
pub async fn watch_compactions(peers: Arc<Peers>, api: Arc<Api>, interval: Duration) {
    watch(Check::Compactions, &peers, &api, interval).await;
}

impl Agreement {
    /// Compares members, leases and users with each etcd member once per interval.
    pub async fn watch(self: Arc<Self>, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            self.compare_metadata().await;
        }
    }
}

/// Drives the actor's core, for which the check is due at every tick.
async fn watch(check: Check, peers: &Peers, api: &Api, interval: Duration) {
    let context = api.context();
    let config = ConsistencyConfig {
        member: context.member,
        intervals_ms: [(check, 0)].into(),
    };
    let mut checker = Checker::new(config, 0);
    loop {
        tokio::time::sleep(interval).await;
        checker.changed(context.published.load_full());
        checker.leader(context.status.raft.leader());
        checker.tick(0);
        let mut effects = checker.effects();
        while let Some(effect) = effects.pop() {
            match effect {
                Effect::Collect(_, subject) => {
                    checker.collected(check, &collect(peers, context, subject).await);
                    effects.extend(checker.effects().into_iter().rev());
                }
                Effect::SameSnapshotAs(_) => {}
                Effect::Alarm(member) => {
                    if let Err(error) = context.report_corruption(member).await {
                        warn!(%error, %member, "cannot raise the CORRUPT alarm");
                    }
                }
            }
        }
    }
}
