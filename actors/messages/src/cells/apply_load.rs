//! The load on the state machine. Writer: the state machine. Reader: the write scheduler.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The numbers guide scheduling only, so they need no order among themselves.
#[derive(Debug, Default)]
pub struct ApplyLoad {
    entries: AtomicU64,
    bytes: AtomicU64,
    is_engine_behind: AtomicBool,
}

impl ApplyLoad {
    /// The entries applied since the start, from all members.
    pub fn entries(&self) -> u64 {
        self.entries.load(Ordering::Relaxed)
    }

    /// The bytes of those entries.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether so much waits for the storage engine that applying will soon pause.
    pub fn is_engine_behind(&self) -> bool {
        self.is_engine_behind.load(Ordering::Relaxed)
    }

    /// Counts a group of entries.
    pub fn add(&self, entries: usize, bytes: usize) {
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Publishes whether the engine is behind.
    pub fn set_engine_behind(&self, is_behind: bool) {
        self.is_engine_behind.store(is_behind, Ordering::Relaxed);
    }
}
