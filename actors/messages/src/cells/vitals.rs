//! The facts about this member's health that several threads share. Each has one writer.

use super::moment::Moment;
use super::space_wait::SpaceWait;
use crate::MemberId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};
use std::task::Waker;
use std::time::Duration;
use tokio::sync::Notify;

/// A condition that one thread publishes.
#[derive(Debug, Default)]
pub struct Flag(AtomicBool, Notify, OnceLock<Waker>);

impl Flag {
    /// Whether the condition holds.
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Publishes the condition. True if it has changed.
    pub fn set(&self, holds: bool) -> bool {
        let has_changed = self.get() != holds && self.0.swap(holds, Ordering::AcqRel) != holds;
        if has_changed && holds {
            self.1.notify_waiters();
        }
        if has_changed && let Some(reader) = self.2.get() {
            reader.wake_by_ref();
        }
        has_changed
    }

    /// Resolves once the condition holds.
    pub async fn raised(&self) {
        let notified = self.1.notified();
        if !self.get() {
            notified.await;
        }
    }

    /// Wakes `reader` at each change. Only the first call counts.
    pub fn wake_on_change(&self, reader: Waker) {
        self.2.get_or_init(|| reader);
    }
}

/// The syncs of the Raft log since the start.
#[derive(Debug, Default)]
pub struct Syncs(Mutex<(u64, u64)>);

impl Syncs {
    /// Adds a sync. A large one counts with its time per MiB, because members batch the same entries differently.
    pub fn add(&self, took: Duration, bytes: usize) {
        let mut totals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        totals.0 += 1;
        totals.1 += took.as_micros() as u64 / (1 + (bytes >> 20) as u64);
    }

    /// Their number, and their total microseconds.
    pub fn totals(&self) -> (u64, u64) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Vitals {
    /// The disk has no room for more data. The disk monitor writes it.
    pub short_of_space: Flag,
    /// The log takes no entries, because the disk is full or files are missing. The disk monitor writes it.
    /// It is no message, because handlers read it while Raft may wait for space, and it must not queue behind appends.
    pub appends_paused: Flag,
    /// Open files were deleted, moved or replaced. The disk monitor sets it before that pause, and clears it after.
    pub lacks_files: Flag,
    /// Where the writers of the log and the engine wait for space.
    pub space: SpaceWait,
    /// When the last snapshot was refused, if that was for lack of disk space. The transport writes it.
    pub snapshot_refused: Moment,
    /// The entries that wait for the disk have reached their bound. Raft writes it.
    pub overrun: Flag,
    /// The log was paused or overrun, and this member has not caught up since. The relay writes it.
    pub relaying: Flag,
    /// The log's writer adds to it.
    pub syncs: Syncs,
    /// The log compresses large records. Its writer sets this at the start.
    pub compresses_log: Flag,
    /// `short_of_space` of each peer with a current report. The leadership actor writes it.
    peers_short: RwLock<BTreeMap<MemberId, bool>>,
    peers_reader: OnceLock<flume::Sender<()>>,
}

impl Vitals {
    /// Whether this member follows the cluster's log, as requests and watches need.
    pub fn can_serve(&self) -> bool {
        !self.appends_paused.get() && !self.overrun.get()
    }

    /// Whether a peer is short of space. None without a current report: it is unreachable, etcd or rusd 1.0.0.
    pub fn is_peer_short(&self, peer: MemberId) -> Option<bool> {
        let all = self.peers_short.read();
        let all = all.unwrap_or_else(PoisonError::into_inner);
        all.get(&peer).copied()
    }

    /// Replaces the peers' reports.
    pub fn set_peers_short(&self, reports: BTreeMap<MemberId, bool>) {
        let all = self.peers_short.write();
        let mut all = all.unwrap_or_else(PoisonError::into_inner);
        if *all != reports {
            *all = reports;
            let _awake = self.peers_reader.get().map(|it| it.try_send(()));
        }
    }

    /// Wakes `reader` when the peers' reports change. Only the first call counts.
    pub fn wake_on_peers(&self, reader: flume::Sender<()>) {
        self.peers_reader.get_or_init(|| reader);
    }
}
