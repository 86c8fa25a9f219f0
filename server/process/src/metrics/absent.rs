//! Families of etcd that count what never happens here, at zero: stock dashboards and agents read them, and take a
//! missing one for a broken server. What has no true zero, such as the heap of the Go runtime, is left out.

use rusd_messages::metrics::{counter, gauge, histogram};

/// The store of etcd's version 2.
const STORE: &str = "Of the store of etcd's version 2, which is not here.";
/// etcd's proxy, whose metrics its server has as well.
const PROXY: &str = "Of the gRPC proxy, which is not here.";
/// Phases of a write of bbolt.
const COMMIT: &str = "A phase of a commit of bbolt, which is not here.";
/// Snapshot files of the Raft log.
const SNAPSHOT: &str = "Of snapshot files of the Raft log, which are not here.";

const COUNTERS: [(&str, &str); 3] = [
    ("etcd_debugging_store_expires_total", STORE),
    ("etcd_debugging_store_watch_requests_total", STORE),
    ("etcd_grpc_proxy_events_coalescing_total", PROXY),
];

const GAUGES: [(&str, &str); 6] = [
    ("etcd_debugging_store_watchers", STORE),
    ("etcd_grpc_proxy_cache_hits_total", PROXY),
    ("etcd_grpc_proxy_cache_keys_total", PROXY),
    ("etcd_grpc_proxy_cache_misses_total", PROXY),
    ("etcd_grpc_proxy_watchers_coalescing_total", PROXY),
    (
        "etcd_mvcc_db_open_read_transactions",
        "Read transactions of the storage engine: none, reads use views.",
    ),
];

/// With the first bucket and their number; each is twice the one before.
const HISTOGRAMS: [(&str, &str, f64, usize); 9] = [
    (
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        COMMIT,
        0.001,
        14,
    ),
    (
        "etcd_debugging_disk_backend_commit_spill_duration_seconds",
        COMMIT,
        0.001,
        14,
    ),
    (
        "etcd_debugging_disk_backend_commit_write_duration_seconds",
        COMMIT,
        0.001,
        14,
    ),
    (
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "A pass of a compaction over the index alone: none, it goes with the records.",
        0.5,
        14,
    ),
    (
        "etcd_debugging_snap_save_marshalling_duration_seconds",
        SNAPSHOT,
        0.001,
        14,
    ),
    (
        "etcd_debugging_snap_save_total_duration_seconds",
        SNAPSHOT,
        0.001,
        14,
    ),
    ("etcd_snap_db_fsync_duration_seconds", SNAPSHOT, 0.001, 14),
    (
        "etcd_snap_db_save_total_duration_seconds",
        SNAPSHOT,
        0.1,
        10,
    ),
    ("etcd_snap_fsync_duration_seconds", SNAPSHOT, 0.001, 14),
];

/// Registers them. They are never counted.
pub(super) fn register() {
    for (name, help) in COUNTERS {
        counter(name, help);
    }
    for (name, help) in GAUGES {
        gauge(name, help);
    }
    for (name, help, first, count) in HISTOGRAMS {
        histogram(name, help, (first, 2.0, count));
    }
}
