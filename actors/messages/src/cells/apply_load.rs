//! The load on the state machine. Writer: the state machine. Readers: the write scheduler and the disk monitor.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The numbers guide scheduling only, so they need no order among themselves.
#[derive(Debug, Default)]
pub struct ApplyLoad {
    entries: AtomicU64,
    bytes: AtomicU64,
    is_engine_behind: AtomicBool,
    unwritten_bytes: AtomicU64,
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

    /// The bytes that are applied and that the storage engine does not have yet.
    pub fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    /// Publishes them.
    pub fn set_unwritten_bytes(&self, bytes: usize) {
        self.unwritten_bytes.store(bytes as u64, Ordering::Relaxed);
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
