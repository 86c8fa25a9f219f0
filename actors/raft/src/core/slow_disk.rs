//! Hides this member's slow disk from its clients, while a quorum of the others syncs in time.
//!
//! * Committed entries are applied in memory before the local sync. Membership changes wait for it. raft-rs and the
//!   storage engine see no further than the synced log.
//! * Receipts keep the leader sending, until the entries that wait for the disk fill one batch.
//! * A member that lags by a request timeout despite that is *overrun*. It takes no requests until it has caught up.

use super::Core;
use crate::gate::receipt_for;
use crate::log::ReadyNumber;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::{Index, MemberId};
use rusd_proto::EtcdError;

/// A write that takes this long is slow. The core's time can be 20 ms old, so it cannot measure less.
const SLOW_WRITE_MS: u64 = 30;
/// raft-rs keeps about 64 bytes for each ready until the write before it is synced.
const UNSYNCED_READIES_MAX: u64 = 1 << 17;

/// See the module.
#[derive(Default)]
pub(super) struct SlowDisk {
    write_began_ms: u64,
    last_write_ms: u64,
    /// The highest commit index that the leader has sent. It may lie beyond this member's log.
    heard: Index,
    /// A committed entry, and the time since which it is known.
    awaited: (Index, u64),
    /// The end of this leader's log at an earlier time, and that time.
    sent: (Index, u64),
    /// Since when a quorum of followers syncs each entry within half an election timeout, and ahead of this leader.
    outpaced_ms: Option<u64>,
}

impl SlowDisk {
    pub(super) fn write_begins(&mut self, now_ms: u64) {
        self.write_began_ms = now_ms;
    }

    pub(super) fn write_ends(&mut self, now_ms: u64) {
        self.last_write_ms = now_ms - self.write_began_ms;
    }

    pub(super) fn hear_commit(&mut self, index: Index) {
        self.heard = self.heard.max(index);
    }
}

fn is_ack(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppendResponse && !message.reject
}

impl Core {
    /// Tells raft-rs and the engine writer how far they may go.
    pub(super) fn report_synced(&mut self) {
        let synced = self.applying.synced_through();
        let leader = &self.unstored_leader;
        let storable = leader.in_flight.or(leader.collecting).unwrap_or(synced);
        self.status.set_synced(synced.min(storable));
        self.gate.applied(self.applied.min(synced));
    }

    /// Queues the committed entries that raft-rs holds back. Call it when raft-rs has no ready.
    pub(super) fn apply_early(&mut self) {
        if self.in_flight.is_some() {
            let committed = self.gate.committed();
            let change = self.gate.membership().next_change();
            let through = change.map_or(committed, |it| committed.min(Index(it.0 - 1)));
            self.applying.read_ahead(self.gate.log(), through);
        }
    }

    fn write_age_ms(&self) -> u64 {
        match self.in_flight {
            Some(_) => self.now_ms - self.disk.write_began_ms,
            None => 0,
        }
    }

    /// How long a write takes at present.
    fn write_ms(&self) -> u64 {
        self.write_age_ms().max(self.disk.last_write_ms)
    }

    pub(super) fn is_disk_slow(&self) -> bool {
        self.write_ms() >= SLOW_WRITE_MS && self.is_writing()
    }

    /// Adds to `now` what the leader may learn of `held` before the sync: rejections, and a receipt.
    pub(super) fn answer_early(&self, held: &mut Vec<Message>, now: &mut Vec<Message>) {
        let is_understood = |it: &Message| self.is_rusd(MemberId(it.to));
        if self.is_backlogged() {
            return;
        }
        let newest = held.iter().rfind(|it| is_ack(it) && is_understood(it));
        now.extend(newest.map(receipt_for));
        now.extend(held.extract_if(.., |it| {
            it.get_msg_type() == MessageType::MsgAppendResponse && it.reject && is_understood(it)
        }));
    }

    /// Keeps only the highest of the acknowledgements that wait for the next write. Otherwise they would push those of
    /// the write in flight out of the bounded queue, and none would ever be sent.
    pub(super) fn merge_acks(&mut self, newer: &mut [Message]) {
        let Some(ack) = newer.iter_mut().rfind(|it| is_ack(it)) else {
            return;
        };
        let is_like = |it: &Message| is_ack(it) && (it.to, it.term) == (ack.to, ack.term);
        let is_superseded = |(ready, older): &mut (ReadyNumber, Vec<Message>)| {
            Some(*ready) > self.in_flight && older.iter().all(is_like)
        };
        if self.in_flight.is_some()
            && let Some((_, older)) = self.after_persist.pop_if(is_superseded)
        {
            ack.index = older.iter().fold(ack.index, |most, it| most.max(it.index));
        }
    }

    /// Whether a write has taken an election timeout.
    pub(super) fn disk_hangs(&self) -> bool {
        self.write_age_ms() >= self.config.election_ms
    }

    /// Publishes whether this leader's disk hangs while a quorum keeps up without it. Call it once per heartbeat.
    pub(super) fn check_outpaced(&mut self) {
        let (now_ms, limit_ms) = (self.now_ms, self.config.election_ms / 2);
        let voters = &self.gate.membership().conf().state.voters;
        let quorum_has = |index: Index| {
            let matched = voters.iter().map(|id| self.gate.matched(MemberId(*id)));
            matched.filter(|it| *it >= Some(index)).count() > voters.len() / 2
        };
        let is_ahead = quorum_has(Index(self.gate.persisted_through().0 + 1));
        if !is_ahead || quorum_has(self.disk.sent.0) {
            self.disk.sent = (self.gate.last(), now_ms);
        }
        let keeps_up = is_ahead && now_ms - self.disk.sent.1 < limit_ms;
        let since_ms = self.disk.outpaced_ms.unwrap_or(now_ms);
        self.disk.outpaced_ms = keeps_up.then_some(since_ms);
        let is_outpaced = keeps_up && now_ms - since_ms >= limit_ms && self.disk_hangs();
        self.status.set_outpaced(is_outpaced);
    }

    /// Publishes whether this member is overrun. Call it once per heartbeat.
    pub(super) fn check_overrun(&mut self) {
        let committed = self.disk.heard.max(self.gate.committed());
        let lag_ms = self.now_ms - self.disk.awaited.1;
        // A backlogged follower reads no appends, and heartbeats name only what it has synced. So it misses commits.
        let is_blocked = self.disk_hangs() && self.is_backlogged() && !self.gate.leads();
        let has_applied = self.applied >= self.disk.awaited.0 && !is_blocked;
        if has_applied {
            self.disk.awaited = (committed, self.now_ms);
        }
        let (election_ms, overrun) = (self.config.election_ms, &self.status.overrun);
        let is_behind = if overrun.get() {
            !has_applied || lag_ms >= election_ms
        } else {
            // If the others have committed nothing that this disk lacks, a client gains nothing by moving.
            !has_applied
                && lag_ms >= self.config.request_timeout_ms()
                && committed > self.gate.persisted_through()
        };
        let has_too_many = self.newest_ready.0 - self.persisted_through.0 > UNSYNCED_READIES_MAX;
        // One quick write does not end it, or a member that is catching up would flap.
        let is_overrun = (overrun.get() || self.is_disk_slow()) && (is_behind || has_too_many);
        if !self.status.set_overrun(is_overrun) {
            return;
        }
        if is_overrun {
            tracing::warn!(
                write_ms = self.write_ms(),
                "writes to the Raft log are too slow to follow the cluster; check the disk and the CPU limit"
            );
            // Another member can answer a read. A proposal may still succeed within its own timeout.
            self.reads.fail_all(&EtcdError::Unhealthy);
        } else {
            tracing::info!("the Raft log has caught up");
        }
    }
}
