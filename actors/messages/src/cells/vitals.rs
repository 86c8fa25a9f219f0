//! The facts about this member's health that several threads share. Each has one writer.

use crate::MemberId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};
use tokio::sync::Notify;

/// A condition that one thread publishes.
#[derive(Debug, Default)]
pub struct Flag(AtomicBool, Notify);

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
        has_changed
    }

    /// Resolves once the condition holds.
    pub async fn raised(&self) {
        let notified = self.1.notified();
        if !self.get() {
            notified.await;
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Vitals {
    /// The disk has no room for more data. The disk monitor writes it.
    pub short_of_space: Flag,
    /// The log takes no entries, to protect the disk's reserve. The disk monitor writes it.
    pub appends_paused: Flag,
    /// The entries that wait for the disk have reached their bound. Raft writes it.
    pub overrun: Flag,
    /// `short_of_space` of each peer with a current report. The members actor writes it.
    peers_short: RwLock<BTreeMap<MemberId, bool>>,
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
        *all.unwrap_or_else(PoisonError::into_inner) = reports;
    }
}
