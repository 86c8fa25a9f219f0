//! The metrics of the backup. They exist only on a member with `--backup-url`.

use crate::core::{Health, Options, Status};
use prometheus::{Gauge, IntCounter, IntGauge, IntGaugeVec};
use rusd_backup_archive::{Kind, OtherLine};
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

/// The metrics of the member's [`Health`] and [`Options`].
struct Trust {
    clock_wrong: IntGauge,
    encrypted: IntGauge,
    recipients: IntGauge,
    verify_interval: Gauge,
    proof_time: Gauge,
    proof_duration: Gauge,
    check_time: Gauge,
    unproven: Gauge,
    proof_failed: IntGauge,
    forks: IntGauge,
    other_line: IntGaugeVec,
}

static TRUST: LazyLock<Trust> = LazyLock::new(|| Trust {
    clock_wrong: gauge(
        "rusd_backup_clock_in_doubt",
        "1 while the wall clock has just stepped, or disagrees with the store or the other members.",
    ),
    forks: gauge(
        "rusd_backup_forks",
        "The number of timelines in the archive that have forked from this cluster's.",
    ),
    other_line: gauges(
        "rusd_backup_other_line_in_use",
        "For one forked timeline: 1 while another cluster uploads to it, and otherwise 0.",
        &["timeline", "cluster_id"],
    ),
    encrypted: gauge(
        "rusd_backup_encrypted",
        "1 if the newest data in the archive is encrypted.",
    ),
    recipients: gauge(
        "rusd_backup_recipients_fingerprint",
        "A checksum of --backup-recipient; 0 without recipients.",
    ),
    verify_interval: float_gauge(
        "rusd_backup_verify_interval_seconds",
        "The value of --backup-verify-interval.",
    ),
    proof_time: float_gauge(
        "rusd_backup_proof_timestamp_seconds",
        "When a restore of the newest timeline last matched the live cluster; 0 if none has.",
    ),
    proof_duration: float_gauge(
        "rusd_backup_proof_duration_seconds",
        "How long that restore took.",
    ),
    check_time: float_gauge(
        "rusd_backup_checksums_timestamp_seconds",
        "When a member last verified only checksums, in place of a test restore; 0 if that never happened.",
    ),
    unproven: float_gauge(
        "rusd_backup_unproven_seconds",
        "Time since a test restore or a check of the checksums succeeded, or since the start of the newest timeline.",
    ),
    proof_failed: gauge(
        "rusd_backup_proof_failed",
        "1 if a test restore on this member has failed since the last one that succeeded.",
    ),
});

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    age: float_gauge(
        "rusd_backup_age_seconds",
        "Age of the newest restorable state that this member knows of; the time since its start if there is none.",
    ),
    newest: float_gauge(
        "rusd_backup_newest_point_timestamp_seconds",
        "Time of the newest restorable state that this member knows of; 0 if there is none.",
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
        "The number of this cluster's timeline, or of the newest one if it has none.",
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
    published: Status,
    other_line: Option<OtherLine>,
}

impl Report {
    pub fn new(interval_ms: u64, options: Options) -> Self {
        METRICS.interval.set(seconds(interval_ms));
        TRUST.recipients.set(options.recipients.into());
        (TRUST.verify_interval).set(seconds(options.verify_interval_ms.unwrap_or(0)));
        set_failure(None);
        Self {
            published: Status::default(),
            other_line: None,
        }
    }

    pub fn publish(&mut self, status: Status, health: Health) {
        let (metrics, before) = (&*METRICS, std::mem::replace(&mut self.published, status));
        let (trust, (proof_ms, took_ms)) = (&*TRUST, health.proof.unwrap_or_default());
        trust.clock_wrong.set(health.is_clock_wrong.into());
        if std::mem::replace(&mut self.other_line, health.other_line) != health.other_line {
            trust.other_line.reset();
            if let Some(line) = health.other_line {
                let labels = [line.timeline.to_string(), format!("{:x}", line.cluster)];
                let gauge = trust
                    .other_line
                    .with_label_values(&[&labels[0], &labels[1]]);
                gauge.set(line.is_shared.into());
            }
        }
        trust.forks.set(health.forks as i64);
        trust.encrypted.set(health.is_encrypted.into());
        trust.proof_time.set(seconds(proof_ms));
        trust.proof_duration.set(seconds(took_ms));
        trust.check_time.set(seconds(health.check_ms.unwrap_or(0)));
        trust.unproven.set(seconds(health.unproven_ms));
        trust.proof_failed.set(health.has_proof_failed.into());
        metrics.age.set(seconds(health.age_ms));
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
