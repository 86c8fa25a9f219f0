//! The quota that etcd needs for the data of a member or a snapshot.

use crate::output::size;
use rusd_doctor::etcd_size::{self, DEFAULT_QUOTA_BYTES};

/// What etcd needs for a backend that rusd has written.
pub struct Need {
    /// Its size now or once etcd has rewritten it in its own layout, whichever is larger.
    backend_bytes: u64,
    /// A quota that suffices.
    pub quota_bytes: u64,
}

impl Need {
    pub fn of(backend_bytes: u64, rewritten_bytes: u64) -> Self {
        let backend_bytes = backend_bytes.max(rewritten_bytes);
        Self {
            backend_bytes,
            quota_bytes: etcd_size::quota_for(backend_bytes),
        }
    }

    /// Says what happens under a value of `--quota-backend-bytes`. None if the backend fits.
    pub fn exceeds(&self, quota: i64) -> Option<String> {
        let quota = match quota {
            0 => DEFAULT_QUOTA_BYTES,
            quota => u64::try_from(quota).ok()?,
        };
        (!etcd_size::fits(self.backend_bytes, quota)).then(|| {
            format!(
                "the data takes {} in etcd's format. With a quota of {}, etcd would raise NOSPACE, which stops the \
                 writes of all members",
                size(self.backend_bytes),
                size(quota)
            )
        })
    }

    /// The sentence that names the quota.
    pub fn advice(&self) -> String {
        format!(
            "etcd needs a --quota-backend-bytes of at least {} for this data",
            self.quota_bytes
        )
    }
}
