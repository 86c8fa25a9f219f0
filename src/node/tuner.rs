//! Gives a running member new settings.

use super::parts;
use rusd_api::Api;
use rusd_compactor::CompactorConfig;
use rusd_messages::Port;
use rusd_messages::watch::WatchDemand;
use rusd_settings::Config;
use std::path::PathBuf;
use std::sync::Arc;

/// The parts of a member whose settings can change.
#[derive(Clone)]
pub(crate) struct Tuner {
    api: Arc<Api>,
    compactor: Port<CompactorConfig>,
    demand: Arc<WatchDemand>,
    /// The storage directory.
    store: PathBuf,
}

impl Tuner {
    /// Records the quota with which the member has started.
    pub(super) fn start(
        api: Arc<Api>,
        compactor: Port<CompactorConfig>,
        demand: Arc<WatchDemand>,
        store: PathBuf,
    ) -> Self {
        let quota_bytes = api.context().limits.tunable.load().quota_bytes;
        rusd_disk::quota::record(&store, quota_bytes);
        demand.holds().set_quota(quota_bytes);
        Self {
            api,
            compactor,
            demand,
            store,
        }
    }

    /// Takes over what can change of a configuration.
    pub(crate) fn tune(&self, config: &Config) {
        let tunable = parts::tunable(&config.limits);
        rusd_process::metrics::show_quota(tunable.quota_bytes);
        rusd_disk::quota::record(&self.store, tunable.quota_bytes);
        self.demand.holds().set_quota(tunable.quota_bytes);
        self.api.context().limits.tunable.store(Arc::new(tunable));
        let compaction = parts::compactor_config(config.compaction.clone());
        if let Err(error) = self.compactor.tell(compaction) {
            tracing::warn!(
                ?error,
                "failed to apply the new compaction settings: send SIGHUP again"
            );
        }
    }
}
