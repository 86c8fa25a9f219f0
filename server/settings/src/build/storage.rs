//! The storage engine, and the compaction of history.

use crate::duration;
use crate::error::ConfigError;
use crate::model::{AutoCompaction, Compaction, RetentionMode, Storage};
use crate::settings::{Settings, Warning};
use std::time::Duration;

pub(super) fn storage(settings: &Settings) -> Result<Storage, ConfigError> {
    let persist_bytes = settings.get("engine-persist-bytes")?;
    if persist_bytes == 0 {
        return Err(settings.bad("engine-persist-bytes", "it must be at least 1"));
    }
    let persist_interval = settings
        .unless_zero("engine-persist-interval")?
        .ok_or_else(|| settings.bad("engine-persist-interval", "it must be longer than 0"))?;
    let threshold_megabytes: u64 = settings.get("bootstrap-defrag-threshold-megabytes")?;
    Ok(Storage {
        engine: settings.get("storage-engine")?,
        cache_bytes: Some(settings.get("engine-cache-bytes")?).filter(|&bytes| bytes > 0),
        persist_bytes,
        persist_interval,
        checkpoint_interval: settings.unless_zero("checkpoint-interval")?,
        bootstrap_defrag_threshold_bytes: Some(threshold_megabytes * 1024 * 1024)
            .filter(|&bytes| bytes > 0),
    })
}

pub(super) fn compaction(settings: &mut Settings) -> Result<Compaction, ConfigError> {
    let retention: String = settings.get("auto-compaction-retention")?;
    let mode: RetentionMode = settings.get("auto-compaction-mode")?;
    let bad = |reason: String| settings.bad("auto-compaction-retention", reason);
    let auto = match (retention.parse::<u64>(), mode) {
        (Ok(0), _) => AutoCompaction::Off,
        (Err(_), _) if retention.is_empty() => AutoCompaction::Off,
        (Ok(hours), RetentionMode::Periodic) => {
            let seconds = hours
                .checked_mul(3600)
                .filter(|&seconds| seconds <= duration::MAX_NANOS / 1_000_000_000);
            let seconds = seconds.ok_or_else(|| bad("the duration is too long".to_owned()))?;
            AutoCompaction::Periodic(Duration::from_secs(seconds))
        }
        (Ok(revisions), RetentionMode::Revision) => {
            let revisions =
                i64::try_from(revisions).map_err(|_| bad("it is too large".to_owned()))?;
            AutoCompaction::Revisions(revisions)
        }
        (Err(_), RetentionMode::Periodic) => match duration::parse(&retention).map_err(bad)? {
            Duration::ZERO => AutoCompaction::Off,
            period => AutoCompaction::Periodic(period),
        },
        (Err(_), RetentionMode::Revision) => {
            let nanos = duration::parse(&retention).map_err(bad)?.as_nanos();
            let place = settings.place("auto-compaction-retention");
            settings.warnings.push(Warning::new(format!(
                "{place} is a duration, {retention:?}, but --auto-compaction-mode=revision expects a number of \
                 revisions: as in etcd, its value in nanoseconds is used, {nanos}"
            )));
            match i64::try_from(nanos) {
                Ok(0) => AutoCompaction::Off,
                nanos => AutoCompaction::Revisions(nanos.unwrap_or(i64::MAX)),
            }
        }
    };
    Ok(Compaction {
        auto,
        batch_limit: match settings.get::<i64>("compaction-batch-limit")? {
            ..=0 => 1000,
            limit => u32::try_from(limit).unwrap_or(u32::MAX),
        },
        sleep_interval: settings
            .unless_zero("compaction-sleep-interval")?
            .unwrap_or(Duration::from_millis(10)),
    })
}
