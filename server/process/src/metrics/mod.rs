//! What this process is, uses and may use: set once at start, or read from the system when asked.

mod absent;
mod following;
mod memory;
mod refusals;
mod usage;

pub use following::hide_traffic;

use following::Following;
use prometheus::IntGauge;
use rusd_messages::MemberId;
use rusd_messages::metrics::{float_gauge, gauge, gauges};
use rusd_settings::version::{RUSD_VERSION, git_sha};
use rusd_settings::{FeatureGates, ReportedVersion};
use std::sync::OnceLock;
use usage::Usage;

/// What is configured and shown as a gauge.
pub struct Facts {
    /// The version of etcd that this member reports.
    pub version: ReportedVersion,
    /// Size above which writes are refused; none: no limit.
    pub quota_bytes: Option<u64>,
    /// The feature gates.
    pub gates: FeatureGates,
}

/// Registers what is known before the disk is opened. The second call in a process changes nothing.
pub fn init() {
    static DONE: OnceLock<()> = OnceLock::new();
    DONE.get_or_init(|| {
        absent::register();
        if let Err(error) = register_collectors() {
            // A name clash is a mistake of this program that its tests would show; serving goes on without.
            tracing::warn!(%error, "cannot register the metrics of the process");
        }
    });
}

/// Registers only CPU, memory and files, for a process that is no member.
pub fn init_process() {
    if let Err(error) = Usage::new().and_then(|it| prometheus::register(Box::new(it))) {
        tracing::warn!(%error, "cannot register the metrics of the process");
    }
}

fn register_collectors() -> prometheus::Result<()> {
    prometheus::register(Box::new(Usage::new()?))?;
    prometheus::register(Box::new(memory::Memory::new()?))?;
    prometheus::register(Box::new(refusals::Refusals::new()?))?;
    prometheus::register(Box::new(Following::new()?))
}

/// Registers what is configured, and who this member is. The second call in a process changes nothing.
pub fn show(facts: Facts, member: MemberId) {
    static DONE: OnceLock<()> = OnceLock::new();
    DONE.get_or_init(|| show_once(facts, member));
}

fn show_once(facts: Facts, member: MemberId) {
    let member = member.to_string();
    let Facts {
        version,
        quota_bytes,
        gates,
    } = facts;
    let version = version.to_string();
    labelled(
        "etcd_server_version",
        "The version reported to clients.",
        &["server_version"],
        &[&version],
    );
    labelled(
        rusd_doctor::observed::BUILD_INFO,
        "rusd's own version, and the commit that it was built from.",
        &["version", "revision"],
        &[RUSD_VERSION, git_sha()],
    );
    labelled("etcd_server_id", "This member.", &["server_id"], &[&member]);
    show_quota(quota_bytes);
    show_gates(&gates);
    // A float, because no limit is shown as the largest number of 64 bits.
    float_gauge(
        "process_virtual_memory_max_bytes",
        "Virtual memory this process may use.",
    )
    .set(crate::virtual_memory_limit().unwrap_or(u64::MAX) as f64);
}

fn show_gates(gates: &FeatureGates) {
    let features = gauges(
        "etcd_server_feature_enabled",
        "Whether a feature gate is on.",
        &["name", "stage"],
    );
    for (name, stage, enabled) in gates.states() {
        let stage = stage.as_str();
        features
            .with_label_values(&[name, stage])
            .set(enabled.into());
    }
}

/// Shows the quota in force, or -1 without one, as etcd does.
pub fn show_quota(quota_bytes: Option<u64>) {
    static QUOTA: OnceLock<IntGauge> = OnceLock::new();
    let quota = QUOTA.get_or_init(|| {
        gauge(
            "etcd_server_quota_backend_bytes",
            "The quota of the database.",
        )
    });
    quota.set(quota_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)));
}

/// A gauge of 1 that says something by its labels.
fn labelled(name: &str, help: &str, labels: &[&str], values: &[&str]) {
    gauges(name, help, labels).with_label_values(values).set(1);
}
