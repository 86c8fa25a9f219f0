//! The health reports of the peers. Writer: the transport.

use crate::health::{Report, report_lifetime_ms};
use crate::{Clock, MemberId};
use rusd_proto::quorum::Condition;
use rusd_proto::raftpb::Message;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Waker;

/// A report after such a gap wakes the reader, which may have given up on the peer.
const GAP_MS: u64 = 2_000;

/// A peer probes every 4 seconds.
const CALLER_MS: u64 = 6_000;

/// The newest report of each peer, and when it arrived.
pub type Reports = BTreeMap<MemberId, (u64, Report)>;

/// See the module.
#[derive(Debug, Default)]
pub struct PeerHealth {
    reports: Mutex<Reports>,
    reader: OnceLock<Waker>,
    /// When each peer that cannot be dialled has last called this member.
    callers: Mutex<BTreeMap<MemberId, u64>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PeerHealth {
    /// Wakes `reader` when a peer's connection or summary changes. Other reports wait until they are read.
    pub fn wake_on_change(&self, reader: Waker) {
        self.reader.get_or_init(|| reader);
    }

    /// Stores the report in a message whose sender is verified. False if it has none.
    pub fn receive(&self, message: &Message, clock: Clock) -> bool {
        let Some(report) = Report::of(message) else {
            return false;
        };
        let (now_ms, summary) = (clock.now_ms(), report.summary.clone());
        let before = locked(&self.reports).insert(MemberId(message.from), (now_ms, report));
        if before.is_none_or(|(at_ms, it)| it.summary != summary || now_ms > at_ms + GAP_MS) {
            self.wake();
        }
        true
    }

    /// Records a request from an accepted peer that this member cannot dial. No report travels on such a link.
    pub fn note_caller(&self, peer: MemberId, now_ms: u64) {
        let mut callers = locked(&self.callers);
        callers.retain(|_, at_ms| now_ms < *at_ms + CALLER_MS);
        callers.insert(peer, now_ms);
    }

    /// Whether such a peer still runs.
    pub fn is_caller(&self, peer: MemberId, now_ms: u64) -> bool {
        locked(&self.callers)
            .get(&peer)
            .is_some_and(|it| now_ms < it + CALLER_MS)
    }

    /// Whether the newest report of a peer says that its log is paused.
    pub fn is_paused(&self, peer: MemberId) -> bool {
        (locked(&self.reports).get(&peer)).is_some_and(|it| it.1.condition().is_paused())
    }

    /// Whether the newest report of a peer says that it is a voter that serves clients.
    pub(super) fn serves(&self, peer: MemberId) -> bool {
        (locked(&self.reports).get(&peer))
            .is_some_and(|(_, it)| it.summary.is_ready && !it.summary.is_starting)
    }

    /// What the newest report of a connected peer says. etcd sends none, and a new connection has none yet.
    pub(super) fn condition(&self, peer: MemberId, now_ms: u64, election_ms: u64) -> Condition {
        match locked(&self.reports).get(&peer) {
            None => Condition::Fit,
            Some((at_ms, _)) if now_ms > at_ms + report_lifetime_ms(election_ms) => {
                Condition::Unreachable
            }
            Some((_, report)) => report.condition(),
        }
    }

    pub(super) fn wake(&self) {
        if let Some(reader) = self.reader.get() {
            reader.wake_by_ref();
        }
    }

    /// Returns the reports of the peers that `keep` accepts, and forgets the others.
    pub fn reports(&self, keep: impl Fn(MemberId) -> bool) -> Reports {
        let mut reports = locked(&self.reports);
        reports.retain(|id, _| keep(*id));
        reports.clone()
    }
}
