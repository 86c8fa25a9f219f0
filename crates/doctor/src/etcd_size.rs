//! The size that rusd's data has in etcd's backend, and the quota that etcd needs for it.
//!
//! rusd counts the bytes of its records against the quota. etcd counts the pages of its file, so the same data is
//! larger there. One etcd member above its quota raises NOSPACE for the whole cluster.

/// The metric with the number of records, history included.
pub(crate) const RECORDS_METRIC: &str = "rusd_mvcc_records";
/// etcd's quota without `--quota-backend-bytes`.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

const PAGE_BYTES: u64 = 4096;
const PAGE_HEADER_BYTES: u64 = 16;
/// etcd fills the pages of its keys to 90%, with at least two records each.
const FILL_BYTES: u64 = PAGE_BYTES * 9 / 10 - PAGE_HEADER_BYTES;
const PAGE_RECORDS_MIN: u64 = 2;
/// A record's element header in a page, and what its key is longer than in rusd.
const RECORD_GROWTH_BYTES: u64 = 20;
/// The small buckets, and the pages that the first commits copy.
const FIXED_BYTES: u64 = 128 << 10;
const MIB: u64 = 1 << 20;

/// Estimates the backend that etcd writes itself, as it does when it replays a log or defragments. `bytes` is rusd's
/// database size. A backend that rusd writes is packed more tightly.
pub fn estimate(bytes: u64, records: u64) -> u64 {
    let (bytes, records) = with_growth(bytes, records);
    let mean = bytes.div_ceil(records);
    let in_leaf = (FILL_BYTES / mean).max(PAGE_RECORDS_MIN).min(records);
    let leaf_bytes = (PAGE_HEADER_BYTES + in_leaf * mean).next_multiple_of(PAGE_BYTES);
    // Records of mixed sizes leave gaps that the mean does not show.
    let leaves = (records.div_ceil(in_leaf) * leaf_bytes).max(bytes + bytes / 8);
    leaves + leaves / 100
}

/// The most that etcd's own layout can take. A mix of small records and records of about a page comes close to it.
pub(crate) fn upper_bound(bytes: u64, records: u64) -> u64 {
    let typical = estimate(bytes, records);
    let (bytes, records) = with_growth(bytes, records);
    // Two neighboring leaves hold more than one could, and each leaves less than a page empty.
    let leaves = (records / PAGE_RECORDS_MIN).min(2 * bytes / FILL_BYTES) + 1;
    typical.max(bytes + leaves * PAGE_BYTES)
}

/// The bytes of the records in etcd's pages, and their number.
fn with_growth(bytes: u64, records: u64) -> (u64, u64) {
    // Beyond any real size, and small enough for the arithmetic on them.
    let (bytes, records) = (bytes.min(1 << 56), records.clamp(1, 1 << 52));
    (bytes + records * RECORD_GROWTH_BYTES, records)
}

/// Whether etcd can take writes with a backend of this size. It needs a tenth more for the pages that it copies.
pub fn fits(backend_bytes: u64, quota_bytes: u64) -> bool {
    backend_bytes.saturating_add(backend_bytes / 10 + FIXED_BYTES) <= quota_bytes
}

/// A quota of which a backend of this size takes less than 80%, in whole MiB.
pub fn quota_for(backend_bytes: u64) -> u64 {
    let bytes = backend_bytes.saturating_add(backend_bytes / 4 + FIXED_BYTES);
    bytes.div_ceil(MIB).saturating_mul(MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_named_quota_fits_any_data() {
        for bytes in [0, 4096, 6 << 20, 8 << 30, u64::MAX] {
            for records in [0, 1, 3, 100_000, u64::MAX] {
                let size = upper_bound(bytes, records);
                assert!(size >= bytes.min(1 << 56), "{bytes} {records}");
                assert!(fits(size, quota_for(size)), "{bytes} {records}");
            }
        }
    }
}
