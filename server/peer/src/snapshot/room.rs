//! Whether the key index of a snapshot fits beside the one that the member serves from.
//!
//! If it does not, the snapshot is checked without an index and becomes the engine. The member then restarts in place,
//! which frees the old index. That start finds an installed snapshot, as it would after a crash at this point.

use super::fetch::FetchError;
use rusd_messages::MemberStatus;
use rusd_process::MemoryUse;
use rusd_storage::mvcc::IndexBuild;

/// An index below this size is no reason to restart, whether it is the old or the new one.
const SMALL_INDEX_BYTES: u64 = 8 << 20;

/// For [`IndexRoom`](rusd_storage::mvcc::IndexRoom).
pub(super) fn beside(status: &MemberStatus) -> impl Fn(IndexBuild) -> bool + Send + use<> {
    let restart_helps =
        rusd_process::is_restartable() && status.apply_load.index_bytes() >= SMALL_INDEX_BYTES;
    // The margin is for the leases themselves, and for the census if the index is given up.
    move |build: IndexBuild| {
        !restart_helps
            || build.built_bytes + build.lease_bytes < SMALL_INDEX_BYTES
            || MemoryUse::now().spare_bytes() > build.lease_bytes + build.built_bytes / 4
    }
}

/// Returns only if the member was asked to stop.
pub(super) fn restart() -> Result<(), FetchError> {
    rusd_process::restart_in_place(
        "to load the snapshot's key index, which does not fit in memory beside the old one",
    );
    Err(FetchError::Stopping)
}
