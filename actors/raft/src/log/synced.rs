//! How far the log is synced, for threads that do not write it.

use super::state::{self, Serial};
use super::{Log, REGION};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The serial number of the last record that this process has synced. It never falls: a truncation and a reset are
/// records too.
#[derive(Clone, Debug, Default)]
pub struct Synced(Arc<AtomicU64>);

impl Synced {
    /// It is 0 before the first sync. With `--unsafe-no-fsync`, it is the last record that needed a sync.
    pub fn record(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    pub(super) fn set(&self, record: u64) {
        self.0.store(record, Ordering::Release);
    }
}

impl Log {
    /// Follows the syncs of all writers of this log.
    pub fn synced(&self) -> Synced {
        self.synced.clone()
    }

    /// False with `--unsafe-no-fsync`.
    pub fn syncs(&self) -> bool {
        self.config.fsync
    }

    /// The serial number of the last record. It is 0 for an empty log, and for one of format 1.
    pub fn last_record(&self) -> u64 {
        let bytes = self.engine.get(REGION, state::SERIAL_KEY);
        let serial = bytes.and_then(|it| Serial::decode(&it));
        serial.map_or(0, |it| it.number)
    }
}
