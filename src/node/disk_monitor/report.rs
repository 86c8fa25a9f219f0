//! Shows the disk's state to the operator, in metrics and in the log.

use prometheus::{IntGauge, IntGaugeVec};
use rusd_disk::space::{self, Plan, Usage};
use rusd_messages::metrics::{gauge, gauges};
use rusd_messages::space::Refusal;
use rusd_storage::engine::Volume;
use std::path::Path;
use std::sync::LazyLock;
use tracing::{info, warn};

struct Metrics {
    used: IntGaugeVec,
    free: IntGaugeVec,
    size: IntGaugeVec,
    is_short: IntGauge,
    is_full: IntGauge,
    is_paused: IntGauge,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    used: gauges(
        "rusd_disk_used_bytes",
        "Disk space that the storage, the Raft log and the checkpoint take.",
        &["part"],
    ),
    free: gauges(
        "rusd_disk_free_bytes",
        "Free space on the file systems of the storage and of the Raft log.",
        &["part"],
    ),
    size: gauges(
        "rusd_disk_size_bytes",
        "Size of the file systems of the storage and of the Raft log.",
        &["part"],
    ),
    is_short: gauge(
        "rusd_disk_short",
        "1 while the checkpoint and the retained Raft log give way for lack of disk space.",
    ),
    is_full: gauge(
        "rusd_disk_full",
        "1 while this member's disk has no room for more data.",
    ),
    is_paused: gauge(
        "rusd_disk_log_paused",
        "1 while this member takes no Raft entries because its disk is full.",
    ),
});

/// Logs how `plan` differs from the one before it.
pub(super) fn log_changes(
    (storage_dir, log_dir): (&Path, &Path),
    usage: &Usage,
    plan: &Plan,
    before: Option<Plan>,
) {
    let log = usage.log.unwrap_or(usage.storage);
    let spare = |it: Volume| it.free_bytes.saturating_mul(16) / it.reserve_bytes();
    let (for_storage, for_log) = usage.wanted_bytes(true);
    let (path, volume, wanted_bytes) = match spare(log) < spare(usage.storage) {
        true => (log_dir.display(), log, for_log),
        false => (storage_dir.display(), usage.storage, for_storage),
    };
    let free_bytes = volume.free_bytes;
    if before.is_none() && usage.storage.total_bytes < space::SUPPORTED_BYTES_MIN {
        warn!(
            path = %storage_dir.display(), size_bytes = usage.storage.total_bytes,
            "the file system is smaller than 256 MiB, so a burst of large writes can fill it. Enlarge the volume"
        );
    }
    match (
        before.is_some_and(|it| it.verdict.is_short),
        plan.verdict.is_short,
    ) {
        (false, true) => warn!(
            %path, free_bytes, wanted_bytes,
            "the disk is short of space; no checkpoint is kept, and the Raft log is not retained for slow members \
             or the backup. Free space or enlarge the volume"
        ),
        (true, false) => info!(%path, free_bytes, "the disk has enough space again"),
        _ => {}
    }
    if plan.is_blocked && plan.waits_for_space && !before.is_some_and(|it| it.is_blocked) {
        warn!(
            %path, free_bytes,
            "a write waits for disk space; the member resumes by itself. Free space or enlarge the volume"
        );
    }
    let state = |it: &Plan| (it.refusal, it.pauses_appends);
    if before.map_or((None, false), |it| state(&it)) == state(plan) {
        return;
    }
    match state(plan) {
        (None, _) => info!(%path, free_bytes, "writes are accepted again"),
        (_, true) => warn!(
            %path, free_bytes,
            "the data does not fit on the disk; this member takes no entries until it has \
             room. Free space or enlarge the volume"
        ),
        (Some(Refusal::Alarm), _) => warn!(
            %path, free_bytes,
            "the data does not fit on the disk; the next write raises NOSPACE. Free space, enlarge the volume, or \
             delete keys, compact and defragment. Then run `etcdctl alarm disarm`"
        ),
        _ => warn!(
            %path, free_bytes, has_room = !plan.lacks_room,
            "no quorum of members has disk space; writes that add data are refused until one has. Free space on \
             the full members, or delete keys and compact. `rusdctl doctor` names those members"
        ),
    }
}

/// Sets the metrics.
pub(super) fn export(usage: &Usage, plan: &Plan) {
    let set = |gauges: &IntGaugeVec, part, bytes: u64| {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        gauges.with_label_values(&[part]).set(bytes);
    };
    let log = usage.log.unwrap_or(usage.storage);
    set(
        &METRICS.used,
        "storage",
        usage.engine_bytes + usage.copies_bytes,
    );
    set(&METRICS.used, "log", usage.log_bytes);
    set(&METRICS.used, "checkpoint", usage.checkpoint_bytes);
    for (part, volume) in [("storage", usage.storage), ("log", log)] {
        if volume != Volume::UNLIMITED {
            set(&METRICS.free, part, volume.free_bytes);
            set(&METRICS.size, part, volume.total_bytes);
        }
    }
    METRICS.is_short.set(plan.verdict.is_short.into());
    METRICS.is_full.set(plan.lacks_room.into());
    METRICS.is_paused.set(plan.pauses_appends.into());
}
