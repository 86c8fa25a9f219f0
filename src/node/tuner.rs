//! Gives a running member new settings.

use super::parts;
use crate::api::Api;
use crate::config::Config;
use rusd_compactor::CompactorConfig;
use rusd_messages::Port;
use std::sync::Arc;

/// The parts of a member whose settings can change.
#[derive(Clone)]
pub(crate) struct Tuner {
    pub(super) api: Arc<Api>,
    pub(super) compactor: Port<CompactorConfig>,
}

impl Tuner {
    /// Takes over what can change of a configuration.
    pub(crate) fn tune(&self, config: &Config) {
        let tunable = parts::tunable(&config.limits);
        crate::process_metrics::show_quota(tunable.quota_bytes);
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
