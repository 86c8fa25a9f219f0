//! `QUOTA` in the storage directory: the member's last `--quota-backend-bytes`, or -1 if the quota is disabled.
//!
//! The server never reads it. `rusdutl` compares it with the size that the data would have in etcd.

use super::note;
use rusd_storage::engine::replace_file;
use std::fs;
use std::path::Path;
use tracing::warn;

const FILE: &str = super::small_files::QUOTA.name;

/// Records the quota if it has changed.
pub fn record(store: &Path, quota_bytes: Option<u64>) {
    let quota = quota_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
    let content = note::sealed(&format!("{quota}\n"));
    if read(store) != Some(quota)
        && let Err(error) = replace_file(store, FILE, content.as_bytes())
    {
        warn!(path = %store.join(FILE).display(), %error, "failed to record the quota");
    }
}

/// None if the file is missing or damaged.
pub(super) fn read(store: &Path) -> Option<i64> {
    let content = fs::read_to_string(store.join(FILE)).ok()?;
    note::verified(&content)?.trim_end().parse().ok()
}
