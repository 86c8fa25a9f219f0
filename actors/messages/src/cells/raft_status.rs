//! The facts that Raft publishes, and other threads read without a message.

use super::moment::Moment;
use super::synced_log::SyncedLog;
use super::vetted::{Decisions, Vetted};
use super::writer::{Flag, Value, Writer, setters};
use crate::vetting::LogEnd;
use crate::{Index, MemberId, Term};
use rusd_proto::EtcdError;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Each field is published by itself, so two of them may be of different moments.
#[derive(Debug, Default)]
pub struct RaftStatus {
    term: AtomicU64,
    leader: AtomicU64,
    committed: AtomicU64,
    applied: AtomicU64,
    reads_are_local: AtomicBool,
    is_learner: AtomicBool,
    unpersisted_bytes: AtomicU64,
    fork: OnceLock<String>,
    /// It is no message, because the lease timer reads it together with the `RoleChanged` that it belongs to.
    handover: Value<(Term, Index)>,
    busy_ms: AtomicU64,
    /// When a leader was elected last.
    pub elected: Moment,
    /// When this member last lost its leader.
    pub leader_lost: Moment,
    /// Raft has published that it knows of no leader.
    pub leaderless: Flag,
    /// How far applied state may be stored.
    pub synced: SyncedLog,
    /// Since when the Raft thread is waited for. While it sleeps, this is the time of its next tick.
    pub ticked: Moment,
    /// Since when a batch of the log is being written that is not durable yet.
    pub writing: Moment,
    /// Since when the oldest committed entries are with the state machine that are not applied yet.
    pub applying: Moment,
    /// When the read lease of this leader expires. Read it with [`RaftStatus::lease_index`].
    pub lease_expiry: Moment,
    /// The decisions about copies and forks.
    pub vetted: Vetted,
    /// It covers each message that this member has sent. A peer that runs on a copy relies on that.
    pub log_end: Value<Option<LogEnd>>,
    /// The entries that wait for the disk have reached their bound.
    pub overrun: Flag,
    /// This leader's write is stalled, while a quorum of the others syncs in time.
    pub outpaced: Flag,
    /// Who should take over from this leader, the best last, as the leadership actor has ranked them.
    pub successors: Value<Vec<MemberId>>,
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

    /// The size of the entries in the log that the storage engine has not persisted.
    pub fn unpersisted_bytes(&self) -> u64 {
        self.unpersisted_bytes.load(Ordering::Relaxed)
    }

    /// Why this member may have writes that its cluster lacks. Raft records it when it is told to stop for good.
    pub fn fork(&self) -> Option<&str> {
        self.fork.get().map(String::as_str)
    }

    /// The applied index when this member left `term`, if it handed over.
    pub fn handed_over(&self, term: Term) -> Option<Index> {
        let (left, applied) = self.handover.get();
        (left == term).then_some(applied)
    }

    /// How long Raft's thread has worked since the start. Messages of peers wait during that time.
    pub fn busy_ms(&self) -> u64 {
        self.busy_ms.load(Ordering::Relaxed)
    }

    /// Whether this member has no vote yet.
    pub fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Acquire)
    }
}

setters! { RaftStatus:
    set_elected(elected: Option<u64>);
    set_leader_lost(leader_lost: Option<u64>);
    set_synced(synced: Index);
    set_ticked(ticked: Option<u64>);
    set_writing(writing: Option<u64>);
    set_applying(applying: Option<u64>);
    set_lease_expiry(lease_expiry: Option<u64>);
    set_vetted(vetted: Decisions);
    set_log_end(log_end: Option<LogEnd>);
    set_overrun(overrun: bool) -> bool;
    set_outpaced(outpaced: bool) -> bool;
    set_successors(successors: Vec<MemberId>);
}

impl Writer<RaftStatus> {
    /// Publishes term and leader.
    pub fn set_leadership(&self, term: Term, leader: Option<MemberId>) {
        self.term.store(term.0, Ordering::Release);
        self.leader
            .store(leader.map_or(0, |m| m.0), Ordering::Release);
        self.leaderless.store(leader.is_none());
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

    /// Publishes whether this member is a learner.
    pub fn set_is_learner(&self, is_learner: bool) {
        self.is_learner.store(is_learner, Ordering::Release);
    }

    /// Publishes [`RaftStatus::unpersisted_bytes`].
    pub fn set_unpersisted_bytes(&self, bytes: u64) {
        self.unpersisted_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Publishes the evidence of a fork, once.
    pub fn set_fork(&self, evidence: String) {
        self.fork.get_or_init(|| evidence);
    }

    /// Publishes that this member has left `term` by a handover. Raft does so before it announces its new role.
    pub fn set_handed_over(&self, term: Term, applied: Index) {
        self.handover.store((term, applied));
    }

    /// Publishes [`RaftStatus::busy_ms`].
    pub fn set_busy_ms(&self, total_ms: u64) {
        self.busy_ms.store(total_ms, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn g_13_an_election_while_a_proposal_waited_is_named() {
        let status = Writer::<RaftStatus>::default();
        assert_eq!(status.timeout_error(5_000, 1_000), EtcdError::Timeout);
        status.set_elected(Some(7_000));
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
