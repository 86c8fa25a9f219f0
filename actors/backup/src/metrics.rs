//! The metrics of the backup. They exist only on a member with `--backup-url`.

use crate::core::Status;
use prometheus::{Gauge, IntCounter, IntGauge, IntGaugeVec};
use rusd_archive::Kind;
use rusd_messages::metrics::{counter, float_gauge, gauge, gauges};
use std::sync::LazyLock;

const FAILURES: [Kind; 7] = [
    Kind::Settings,
    Kind::Denied,
    Kind::Missing,
    Kind::Unavailable,
    Kind::Damaged,
    Kind::Foreign,
    Kind::Local,
];

struct Metrics {
    age: Gauge,
    newest: Gauge,
    interval: Gauge,
    is_uploader: IntGauge,
    timeline: IntGauge,
    failing: IntGaugeVec,
    uploaded_bytes: IntCounter,
    bases: IntCounter,
    claims: IntCounter,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    age: float_gauge(
        "rusd_backup_age_seconds",
        "Age of the newest restorable point that this member knows of; the time since its start if there is none.",
    ),
    newest: float_gauge(
        "rusd_backup_newest_point_timestamp_seconds",
        "Time of the newest restorable point that this member knows of; 0 if there is none.",
    ),
    interval: float_gauge(
        "rusd_backup_interval_seconds",
        "The value of --backup-interval.",
    ),
    is_uploader: gauge(
        "rusd_backup_is_uploader",
        "1 while this member uploads the backup.",
    ),
    timeline: gauge(
        "rusd_backup_timeline",
        "The number of the archive's newest timeline.",
    ),
    failing: gauges(
        "rusd_backup_failing",
        "1 while the backup fails on this member for this reason.",
        &["reason"],
    ),
    uploaded_bytes: counter(
        "rusd_backup_segment_bytes_total",
        "Bytes of log segments uploaded.",
    ),
    bases: counter(
        "rusd_backup_base_snapshots_total",
        "Base snapshots uploaded.",
    ),
    claims: counter(
        "rusd_backup_timelines_started_total",
        "Timelines that this member has started.",
    ),
});

/// Publishes the core's status.
pub(crate) struct Report {
    started_ms: u64,
    published: Status,
}

impl Report {
    pub fn new(interval_ms: u64, now_ms: u64) -> Self {
        METRICS.interval.set(seconds(interval_ms));
        set_failure(None);
        Self {
            started_ms: now_ms,
            published: Status::default(),
        }
    }

    pub fn publish(&mut self, status: Status, now_ms: u64) {
        let (metrics, before) = (&*METRICS, std::mem::replace(&mut self.published, status));
        let age_ms = now_ms.saturating_sub(status.newest_ms.unwrap_or(self.started_ms));
        metrics.age.set(seconds(age_ms));
        metrics.newest.set(seconds(status.newest_ms.unwrap_or(0)));
        metrics.is_uploader.set(status.is_uploading.into());
        metrics.timeline.set(status.timeline.into());
        metrics
            .uploaded_bytes
            .inc_by(status.uploaded_bytes - before.uploaded_bytes);
        metrics.bases.inc_by(status.bases - before.bases);
        metrics.claims.inc_by(status.claims - before.claims);
        if status.failure != before.failure {
            set_failure(status.failure);
        }
    }
}

fn set_failure(failure: Option<Kind>) {
    for reason in FAILURES.map(Kind::label) {
        let is_failing = failure.map(Kind::label) == Some(reason);
        METRICS
            .failing
            .with_label_values(&[reason])
            .set(is_failing.into());
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}
