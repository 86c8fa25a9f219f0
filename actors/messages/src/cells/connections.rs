//! With whom this member is connected. Writer: the connections to other members. Readers: the handlers that change the
//! membership, and the members actor, which compares versions.

use super::peer_health::PeerHealth;
use crate::MemberId;
use rusd_proto::quorum::Condition;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};
use std::task::Waker;

/// A member that a stream stands with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// Since when, by the member's [`Clock`](crate::Clock).
    pub since_ms: u64,
    /// The version that it says it has, `major.minor.patch`.
    pub version: String,
    /// Whether it understands etcd's protocol alone.
    pub is_etcd: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Connections(
    RwLock<BTreeMap<MemberId, Connection>>,
    RwLock<BTreeMap<MemberId, (u64, u64)>>,
    AtomicU64,
    PeerHealth,
    OnceLock<Waker>,
);

impl Connections {
    /// A first stream to a member stands; None: the last one has ended.
    pub fn set(&self, member: MemberId, connection: Option<Connection>) {
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        match connection {
            Some(connection) => drop(all.insert(member, connection)),
            None => {
                all.remove(&member);
                let mut clocks = self.1.write().unwrap_or_else(PoisonError::into_inner);
                clocks.remove(&member);
            }
        }
        drop(all);
        self.health().wake();
        if let Some(reader) = self.4.get() {
            reader.wake_by_ref();
        }
    }

    /// Wakes `reader` when a connection begins or ends.
    pub fn wake_on_change(&self, reader: Waker) {
        self.4.get_or_init(|| reader);
    }

    /// Whether a member is connected, and runs rusd.
    pub fn is_rusd(&self, member: MemberId) -> bool {
        self.is_etcd(member) == Some(false)
    }

    /// Records that a member's wall clock showed `time_ms` when this member's [`Clock`](crate::Clock) showed `at_ms`.
    pub fn note_clock(&self, member: MemberId, at_ms: u64, time_ms: u64) {
        let mut clocks = self.1.write().unwrap_or_else(PoisonError::into_inner);
        clocks.insert(member, (at_ms, time_ms));
    }

    /// The last such pair of each member.
    pub fn clocks(&self) -> Vec<(u64, u64)> {
        let clocks = self.1.read().unwrap_or_else(PoisonError::into_inner);
        clocks.values().copied().collect()
    }

    /// Sets the history ID of this member's data. Members of different histories do not connect. 0 is unknown.
    pub fn set_history(&self, history: u64) {
        self.2.store(history, Ordering::Relaxed);
    }

    /// The history ID, if it is known.
    pub fn history(&self) -> Option<u64> {
        Some(self.2.load(Ordering::Relaxed)).filter(|it| *it != 0)
    }

    /// The health of the peers.
    pub fn health(&self) -> &PeerHealth {
        &self.3
    }

    /// The condition of a peer, as far as this member knows it. A peer that only calls can send no report.
    pub fn condition(&self, peer: MemberId, now_ms: u64, election_ms: u64) -> Condition {
        match self.is_etcd(peer) {
            Some(false) => self.health().condition(peer, now_ms, election_ms),
            None if !self.health().is_caller(peer, now_ms) => Condition::Unreachable,
            _ => Condition::Fit,
        }
    }

    /// Whether a voter is connected, and serves clients. etcd sends no reports, and serves whenever it has a quorum.
    pub fn serves(&self, voter: MemberId) -> bool {
        self.is_etcd(voter)
            .is_some_and(|is_etcd| is_etcd || self.health().serves(voter))
    }

    /// The connection with a member, if there is one.
    pub fn get(&self, member: MemberId) -> Option<Connection> {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        all.get(&member).cloned()
    }

    /// Whether a member is one of etcd, if it is connected.
    pub fn is_etcd(&self, member: MemberId) -> Option<bool> {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        Some(all.get(&member)?.is_etcd)
    }

    /// All of them.
    pub fn all(&self) -> BTreeMap<MemberId, Connection> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_a_connection_wakes_the_reader() {
        struct Count(AtomicU64);
        impl std::task::Wake for Count {
            fn wake(self: std::sync::Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let (connections, woken) = (Connections::default(), std::sync::Arc::new(Count(0.into())));
        connections.health().wake_on_change(woken.clone().into());
        let etcd = Connection {
            since_ms: 0,
            version: "3.6.5".to_owned(),
            is_etcd: true,
        };
        connections.set(MemberId(2), Some(etcd));
        connections.set(MemberId(2), None);
        assert_eq!(woken.0.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn a_connected_peer_is_fit_until_it_reports_a_fault_or_falls_silent() {
        let (connections, peer) = (Connections::default(), MemberId(2));
        let connect = |is_etcd| {
            let connection = Connection {
                since_ms: 0,
                version: "3.6.5".to_owned(),
                is_etcd,
            };
            connections.set(peer, Some(connection));
        };
        let at = |now_ms| connections.condition(peer, now_ms, 1_000);
        assert_eq!(at(0), Condition::Unreachable);
        connections.health().note_caller(peer, 0);
        assert_eq!(at(0), Condition::Fit);

        connect(false);
        assert_eq!(at(0), Condition::Fit);
        let mut report = crate::health::Report::default();
        report.summary.is_paused = true;
        let message = report.envelope(peer, MemberId(1));
        connections
            .health()
            .receive(&message, crate::Clock::showing(10_000));
        assert_eq!(at(12_500), Condition::MissingFiles);
        assert_eq!(at(3_600_000), Condition::Unreachable);
        connect(true);
        assert_eq!(at(3_600_000), Condition::Fit);
    }
}
