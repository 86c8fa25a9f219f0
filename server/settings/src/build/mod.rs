//! From flat settings to the typed configuration, with the rules that concern several settings: one file per room.

mod cluster;
mod discovery;
mod limits;
mod logging;
mod member;
mod operations;
mod storage;
pub(super) mod tls;

use super::error::ConfigError;
use super::gates::{FeatureGates, Gate};
use super::model::{Config, MetricsDetail, Watch};
use super::settings::{Settings, Warning};
use super::summary;
use std::time::Duration;

fn rule(text: impl Into<String>) -> ConfigError {
    ConfigError::Rule(text.into())
}

/// Builds the configuration.
pub(super) fn build(settings: &mut Settings) -> Result<Config, ConfigError> {
    settings.check_statuses()?;
    let gates = gates(settings)?;
    let member = member::member(settings)?;
    let listen = member::listen(settings)?;
    let tls = tls::tls(settings, &member, &listen)?;
    let cluster = cluster::cluster(settings, &member.name)?;
    let raft = cluster::raft(settings)?;
    let log = cluster::log(settings)?;
    let storage = storage::storage(settings)?;
    let compaction = storage::compaction(settings)?;
    let limits = limits::limits(settings)?;
    let auth = super::auth::auth(settings)?;
    let watch = watch(settings)?;
    cluster::check_peers(settings)?;
    let logging = logging::logging(settings)?;
    let metrics = metrics(settings)?;
    let reported_version =
        super::ReportedVersion::of_setting(&settings.get::<String>("report-version")?);
    let reported_version =
        reported_version.map_err(|reason| settings.bad("report-version", reason))?;
    let mut config = Config {
        is_dev: false,
        member,
        listen,
        tls,
        cluster,
        raft,
        log,
        storage,
        compaction,
        limits,
        auth,
        watch,
        logging,
        operations: operations::operations(settings)?,
        metrics,
        gates,
        reported_version,
        is_version_given: !settings.get::<String>("report-version")?.is_empty(),
        backup: super::backup::backup(settings)?,
        usage: super::usage::usage(settings)?,
        as_given: summary::as_given(settings),
        values: super::Values::of(settings),
    };
    super::membership::apply(settings, &mut config)?;
    Ok(config)
}

fn gates(settings: &mut Settings) -> Result<FeatureGates, ConfigError> {
    let parsed = FeatureGates::parse(&settings.get::<String>("feature-gates")?);
    let mut gates = parsed.map_err(|reason| settings.bad("feature-gates", reason))?;
    for (gate, enabled, place) in std::mem::take(&mut settings.gates) {
        if gates.name_gate(gate, enabled) {
            return Err(ConfigError::Disagreement {
                first: format!(
                    "{}={} in {}",
                    gate.as_str(),
                    !enabled,
                    settings.place("feature-gates")
                ),
                second: place.show(gate.as_str()),
            });
        }
    }
    for (gate, reason) in gates.without_effect() {
        let text = format!("the feature gate {gate} has no effect: {reason}");
        settings.warnings.push(Warning::new(text));
    }
    if gates.enabled(Gate::LeaseCheckpointPersist) && !gates.enabled(Gate::LeaseCheckpoint) {
        return Err(rule(
            "the feature gate LeaseCheckpointPersist needs LeaseCheckpoint: enable both in --feature-gates",
        ));
    }
    Ok(gates)
}

/// Like etcd, which knows one word and takes any.
fn metrics(settings: &mut Settings) -> Result<MetricsDetail, ConfigError> {
    let word: String = settings.get("metrics")?;
    Ok(MetricsDetail::of_word(&word).unwrap_or_else(|| {
        let place = settings.place("metrics");
        settings.warnings.push(Warning::new(format!(
            "{place} is {word:?}, which is neither basic nor extensive and counts as basic"
        )));
        MetricsDetail::Basic
    }))
}

fn watch(settings: &Settings) -> Result<Watch, ConfigError> {
    Ok(Watch {
        progress_notify_interval: settings
            .unless_zero("watch-progress-notify-interval")?
            .unwrap_or(Duration::from_secs(600)),
        ring_bytes: settings.get("watch-ring-bytes")?,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::flags::{self, Status};

    /// The first link of the chain from a flag to what it changes; the compiler keeps the others.
    #[test]
    fn every_setting_that_works_is_read() {
        const READ_ONLY_WITH_ROTATION: &str = "log-rotation-config-json";
        const HAS_ONE_VALUE: &str = "logger";
        let mut settings = Settings::defaults().unwrap();
        build(&mut settings).unwrap();
        let mut unread = settings.unread();
        unread.retain(|name| flags::find(name).unwrap().status == Status::Works);
        assert_eq!(unread, [READ_ONLY_WITH_ROTATION, HAS_ONE_VALUE]);
    }
}
