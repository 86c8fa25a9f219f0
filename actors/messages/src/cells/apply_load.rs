//! The load on the state machine. Writer: the state machine. Readers: the write scheduler and the disk monitor.

use super::writer::Writer;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The numbers guide scheduling only, so they need no order among themselves.
#[derive(Debug, Default)]
pub struct ApplyLoad {
    entries: AtomicU64,
    bytes: AtomicU64,
    is_engine_behind: AtomicBool,
    unwritten_bytes: AtomicU64,
    index_bytes: AtomicU64,
    /// The value of `bytes` from which `waiter` is woken.
    wake_at_bytes: AtomicU64,
    waiter: Mutex<Option<flume::Sender<()>>>,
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

    /// The estimated memory of the key index.
    pub fn index_bytes(&self) -> u64 {
        self.index_bytes.load(Ordering::Relaxed)
    }

    /// Wakes `waiter` once, at the first group that leaves [`ApplyLoad::bytes`] at `bytes` or more. It replaces the
    /// previous waiter.
    pub fn wake_at(&self, bytes: u64, waiter: flume::Sender<()>) {
        self.wake_at_bytes.store(bytes, Ordering::Relaxed);
        *self.waiter.lock().unwrap_or_else(PoisonError::into_inner) = Some(waiter);
    }
}

impl Writer<ApplyLoad> {
    /// Counts a group of entries.
    pub fn add(&self, entries: usize, bytes: usize) {
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
        let total = self.bytes.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64;
        if total >= self.wake_at_bytes.load(Ordering::Relaxed) {
            let mut waiter = self.waiter.lock().unwrap_or_else(PoisonError::into_inner);
            let _woken_already = waiter.take().map(|waiter| waiter.try_send(()));
        }
    }

    /// Publishes [`ApplyLoad::unwritten_bytes`].
    pub fn set_unwritten_bytes(&self, bytes: usize) {
        self.unwritten_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Publishes [`ApplyLoad::index_bytes`].
    pub fn set_index_bytes(&self, bytes: u64) {
        self.index_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Publishes whether the engine is behind.
    pub fn set_engine_behind(&self, is_behind: bool) {
        self.is_engine_behind.store(is_behind, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_is_woken_once_when_enough_bytes_are_applied() {
        let (load, (waiter, woken)) = (Writer::<ApplyLoad>::default(), flume::bounded(2));
        load.wake_at(100, waiter);
        for (bytes, wakes) in [(99, 0), (1, 1), (500, 1)] {
            load.add(1, bytes);
            assert_eq!(woken.len(), wakes);
        }
    }
}
