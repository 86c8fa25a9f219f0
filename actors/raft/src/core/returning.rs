//! Sends a returning member a snapshot, if that is much smaller than the log that it has missed.
//!
//! The log is retained as before. If the transfer fails, the member catches up from it, and gets no further such
//! snapshot until it has.

use super::Core;
use crate::limits::{SNAPSHOT_GAIN_MIN, SNAPSHOT_LAG_BYTES_MIN};
use rusd_messages::{Index, MemberId};

/// A member that has connected, and that this one has not seen up to date since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Return {
    Connected,
    SentSnapshot,
}

impl Core {
    pub(super) fn note_return(&mut self, member: MemberId) {
        self.returning.retain(|it, _| self.gate.knows(*it));
        self.returning.entry(member).or_insert(Return::Connected);
    }

    /// A member has responded to an append, so a leader may know what it lacks.
    pub(super) fn weigh_snapshot(&mut self, member: MemberId) {
        let Some(&state) = self.returning.get(&member) else {
            return;
        };
        let Some(missed_bytes) = self.missed_bytes(member) else {
            return;
        };
        if missed_bytes < SNAPSHOT_LAG_BYTES_MIN {
            self.returning.remove(&member);
        } else if state == Return::Connected
            && let Some(data_bytes) = self.cells.disk.plan().data_bytes
            && data_bytes <= missed_bytes / SNAPSHOT_GAIN_MIN
            && data_bytes <= self.cells.peers.snapshot_room_bytes(member)
            && self.has_quorum_without(member)
        {
            tracing::info!(
                to = %member, missed_bytes, data_bytes,
                "a snapshot is much smaller than the log that a returning member has missed"
            );
            self.returning.insert(member, Return::SentSnapshot);
            self.gate.send_snapshot(member, self.snapshot_index());
        }
    }

    /// A snapshot has at least this entry.
    pub(super) fn snapshot_index(&self) -> Index {
        self.applied.min(self.gate.persisted_through())
    }

    /// The entries that a snapshot would replace. None unless the member takes appends from this one.
    fn missed_bytes(&self, member: MemberId) -> Option<u64> {
        let matched = self.gate.replicated(member)?;
        Some(self.kept_log.sizes.between(matched, self.snapshot_index()))
    }

    /// Whether the other voters can commit. A member acknowledges nothing while it installs a snapshot.
    fn has_quorum_without(&self, member: MemberId) -> bool {
        let keeps_up = |it: MemberId| {
            self.gate.is_connected(it)
                && self.cells.peers.is_short(it) == Some(false)
                && (self.missed_bytes(it)).is_some_and(|bytes| bytes < SNAPSHOT_LAG_BYTES_MIN)
        };
        let voters = &self.gate.membership().conf().state.voters;
        let others = voters.iter().map(|it| MemberId(*it));
        let able = others.filter(|it| *it == self.config.member || *it != member && keeps_up(*it));
        able.count() > voters.len() / 2
    }
}
