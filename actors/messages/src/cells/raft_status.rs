//! The facts about Raft that other threads read without a message. Each field names its writer.

use super::apply_load::ApplyLoad;
use super::moment::Moment;
use super::succession::Succession;
use super::synced_log::SyncedLog;
use super::vetted::Vetted;
use super::vitals::Vitals;
use crate::leadership::LeaderMove;
use crate::{Index, MemberId, Term};
use rusd_proto::EtcdError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// Each field is published by itself, so two of them may be of different moments.
#[derive(Debug, Default)]
pub struct RaftStatus {
    /// Writer: Raft.
    term: AtomicU64,
    /// Writer: Raft.
    leader: AtomicU64,
    /// Writer: Raft.
    committed: AtomicU64,
    /// Writer: Raft.
    applied: AtomicU64,
    /// Writer: Raft.
    reads_are_local: AtomicBool,
    /// Writer: Raft.
    is_learner: AtomicBool,
    /// The first entry that the backup needs; 0 without a backup. Writer: the backup actor.
    /// It is no message, because the first hold must precede Raft's next truncation.
    log_hold: AtomicU64,
    /// The bytes of log that may be retained for others while the disk is short of space; 0 while it is not.
    /// Writer: the disk monitor. It is no message, because it must not queue behind appends.
    retained_bytes_max: AtomicU64,
    /// Writer: Raft.
    unpersisted_bytes: AtomicU64,
    /// 0 for no limit. Writer: the disk monitor. It is no message, because it must not queue behind appends.
    unpersisted_bytes_max: AtomicU64,
    /// 0 for no limit. Writer: the disk monitor.
    /// It is no message, because the log's purge thread reads it while Raft may wait for space.
    purge_bytes_max: AtomicU64,
    /// Whether the member has begun to shut down. Writer: the server.
    is_stopping: AtomicBool,
    /// The last `MoveLeader` request. Writer: its handler.
    /// It is no message, because the leadership actor must see it no later than the new term, or it bids again.
    leader_move: Mutex<Option<LeaderMove>>,
    /// Writer: the node, once.
    joined: OnceLock<Index>,
    /// The evidence of the fork for which this member stops. Writer: Raft, once.
    fork: OnceLock<String>,
    /// When a leader was elected last. Writer: Raft.
    pub elected: Moment,
    /// When this member last lost its leader. Writer: Raft.
    pub leader_lost: Moment,
    /// How far applied state may be stored. Writer: Raft.
    pub synced: SyncedLog,
    /// Since when the Raft thread is waited for. While it sleeps, this is the time of its next tick. Writer: Raft.
    pub ticked: Moment,
    /// Since when a batch of the log is being written that is not durable yet. Writer: Raft.
    pub writing: Moment,
    /// Since when the oldest committed entries are with the state machine that are not applied yet. Writer: Raft.
    pub applying: Moment,
    /// When the read lease of this leader expires. Read it with [`RaftStatus::lease_index`]. Writer: Raft.
    pub lease_expiry: Moment,
    /// What becomes of committed entries. Writer: the state machine.
    pub apply_load: ApplyLoad,
    /// The facts around a voluntary change of leader. Writer: Raft.
    pub succession: Succession,
    /// The decisions about copies and forks. Writer: Raft.
    pub vetted: Vetted,
    /// The health of this member. Writer: one for each field, which names it.
    pub vitals: Vitals,
}

impl RaftStatus {
    /// The term that this member is in; 0 before the first.
    pub fn term(&self) -> Term {
        Term(self.term.load(Ordering::Acquire))
    }

    /// The leader this member knows of.
    pub fn leader(&self) -> Option<MemberId> {
        match self.leader.load(Ordering::Acquire) {
            0 => None,
            id => Some(MemberId(id)),
        }
    }

    /// The index through which this member knows entries to be committed.
    pub fn committed(&self) -> Index {
        Index(self.committed.load(Ordering::Acquire))
    }

    /// The index through which Raft knows entries to be applied.
    pub fn applied(&self) -> Index {
        Index(self.applied.load(Ordering::Acquire))
    }

    /// Whether a linearizable read may be answered from the read view without a ReadIndex round: this
    /// member leads, the first entry of its term is applied, and nobody else has or is about to get a vote.
    pub fn reads_are_local(&self) -> bool {
        self.reads_are_local.load(Ordering::Acquire)
    }

    /// The index that a linearizable read must wait for, if this member holds a read lease. It is the commit index,
    /// because a follower may acknowledge a write before the leader has applied it. `now_ms` reads the member's clock,
    /// and is not called without a lease.
    pub fn lease_index(&self, now_ms: impl FnOnce() -> u64) -> Option<Index> {
        // The lease is published after the commit index, so it is loaded first.
        let expiry_ms = self.lease_expiry.get()?;
        (now_ms() < expiry_ms).then(|| self.committed())
    }

    /// What a caller is told whose proposal of `proposed_ms` was not applied in time (G-13): it depends on whether an
    /// election came in between.
    pub fn timeout_error(&self, proposed_ms: u64, election_ms: u64) -> EtcdError {
        let in_between = self.elected.get().is_some_and(|elected_ms| {
            let lost_ms = elected_ms.saturating_sub(2 * election_ms);
            proposed_ms >= lost_ms && proposed_ms < elected_ms
        });
        if in_between {
            EtcdError::TimeoutLeaderFailure
        } else {
            EtcdError::Timeout
        }
    }

    /// The entry after which the backup needs the log, if there is a backup.
    pub fn log_hold(&self) -> Option<Index> {
        self.log_hold
            .load(Ordering::Acquire)
            .checked_sub(1)
            .map(Index)
    }

    /// The limit of the log that is retained for other members and the backup, while the disk is short of space.
    pub fn retained_bytes_max(&self) -> Option<u64> {
        Some(self.retained_bytes_max.load(Ordering::Acquire)).filter(|bytes| *bytes > 0)
    }

    /// Sets or lifts that limit. It takes effect when the engine is next persisted.
    pub fn set_retained_bytes_max(&self, bytes: Option<u64>) {
        let bytes = bytes.map_or(0, |bytes| bytes.max(1));
        self.retained_bytes_max.store(bytes, Ordering::Release);
    }

    /// The size of the entries in the log that the storage engine has not persisted.
    pub fn unpersisted_bytes(&self) -> u64 {
        self.unpersisted_bytes.load(Ordering::Relaxed)
    }

    /// Publishes it.
    pub fn set_unpersisted_bytes(&self, bytes: u64) {
        self.unpersisted_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The size of those entries above which a follower takes no more.
    pub fn unpersisted_bytes_max(&self) -> Option<u64> {
        Some(self.unpersisted_bytes_max.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Sets or lifts that limit.
    pub fn set_unpersisted_bytes_max(&self, bytes: Option<u64>) {
        let bytes = bytes.map_or(0, |bytes| bytes.max(1));
        self.unpersisted_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// The bytes that a purge of the log may copy.
    pub fn purge_bytes_max(&self) -> Option<u64> {
        Some(self.purge_bytes_max.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Sets or lifts that limit.
    pub fn set_purge_bytes_max(&self, bytes: Option<u64>) {
        let bytes = bytes.map_or(0, |bytes| bytes.max(1));
        self.purge_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Asks Raft to retain the entries after `index`.
    pub fn set_log_hold(&self, index: Index) {
        self.log_hold
            .store(index.0.saturating_add(1), Ordering::Release);
    }

    /// Whether the member has begun to shut down.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Publishes that the member has begun to shut down.
    pub fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// The last `MoveLeader` request that this member has accepted.
    pub fn leader_move(&self) -> Option<LeaderMove> {
        *self
            .leader_move
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes a `MoveLeader` request before its transfer starts. None withdraws one that has failed.
    pub fn set_leader_move(&self, moved: Option<LeaderMove>) {
        *self
            .leader_move
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = moved;
    }

    /// An applied index by which this start of the member was committed. The process then has all earlier entries.
    pub fn joined(&self) -> Option<Index> {
        self.joined.get().copied()
    }

    /// Publishes it, once.
    pub fn set_joined(&self, index: Index) {
        self.joined.get_or_init(|| index);
    }

    /// Why this member may have writes that its cluster lacks. Raft records it when it is told to stop for good.
    pub fn fork(&self) -> Option<&str> {
        self.fork.get().map(String::as_str)
    }

    /// Publishes it, once.
    pub fn set_fork(&self, evidence: String) {
        self.fork.get_or_init(|| evidence);
    }

    /// Whether this member has no vote yet.
    pub fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Acquire)
    }

    /// Publishes whether this member is a learner.
    pub fn set_is_learner(&self, is_learner: bool) {
        self.is_learner.store(is_learner, Ordering::Release);
    }

    /// Publishes term and leader.
    pub fn set_leadership(&self, term: Term, leader: Option<MemberId>) {
        self.term.store(term.0, Ordering::Release);
        self.leader
            .store(leader.map_or(0, |m| m.0), Ordering::Release);
    }

    /// Publishes the commit index.
    pub fn set_committed(&self, index: Index) {
        self.committed.store(index.0, Ordering::Release);
    }

    /// Publishes the applied index.
    pub fn set_applied(&self, index: Index) {
        self.applied.store(index.0, Ordering::Release);
    }

    /// Grants or withdraws the local-read shortcut.
    pub fn set_reads_are_local(&self, granted: bool) {
        self.reads_are_local.store(granted, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g_13_an_election_while_a_proposal_waited_is_named() {
        let status = RaftStatus::default();
        assert_eq!(status.timeout_error(5_000, 1_000), EtcdError::Timeout);
        status.elected.set(Some(7_000));
        for (proposed_ms, expected) in [
            (4_999, EtcdError::Timeout),
            (5_000, EtcdError::TimeoutLeaderFailure),
            (6_999, EtcdError::TimeoutLeaderFailure),
            (7_000, EtcdError::Timeout),
        ] {
            assert_eq!(status.timeout_error(proposed_ms, 1_000), expected);
        }
    }
}
