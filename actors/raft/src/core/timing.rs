//! What the core does at a tick, and when it needs the next one.

use super::Core;
use crate::limits;
use rusd_proto::EtcdError;

/// Credits that wake nobody are taken at the latest when their batch is so old. The status shows it as unapplied until
/// then.
const CREDITS_MS: u64 = 100;

impl Core {
    /// Time has come to `now_ms`: fails what has waited too long, and ticks raft-rs once an interval.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.gate.advance(self.now_ms);
        self.status.set_ticked(Some(now_ms));
        let timeout_ms = self.config.request_timeout_ms();
        if let Some(since_ms) = self.reads.oldest_ms() {
            self.warnings.read_waits(since_ms, self.now_ms, timeout_ms);
        }
        let before_ms = self.now_ms.saturating_sub(timeout_ms);
        if before_ms > 0 {
            let (status, election_ms) = (&self.status, self.config.election_ms);
            let has_leader = self.standing.leader.is_some();
            self.proposals.expire(before_ms, has_leader, |proposed_ms| {
                status.timeout_error(proposed_ms, election_ms)
            });
            self.forwarded.expire(before_ms);
            self.reads.expire(before_ms);
            if let Some(transfer) = self
                .transfer
                .take_if(|transfer| transfer.since_ms < before_ms)
            {
                transfer.reply.send(Err(EtcdError::TimeoutLeaderTransfer));
            }
        }
        self.tick_raft();
    }

    fn tick_raft(&mut self) {
        let heartbeat_ms = self.config.heartbeat_ms;
        if self.now_ms < self.heartbeat_due_ms() {
            return;
        }
        if self.now_ms < self.next_tick_ms + heartbeat_ms {
            self.next_tick_ms += heartbeat_ms;
        } else {
            let exceeded_ms = self.now_ms - self.next_tick_ms - heartbeat_ms;
            // Missed ticks are not made up for: after a pause of the process they would only cause elections.
            self.next_tick_ms = self.now_ms + heartbeat_ms;
            if self.gate.leads() && !self.is_sole_voter() {
                self.late_heartbeats += 1;
                self.warnings
                    .heartbeat_is_late(heartbeat_ms, exceeded_ms, self.now_ms);
            }
        }
        self.fail_doubtful_proposals();
        self.check_overrun();
        if !self.is_passive() {
            let (hangs, is_full) = (self.disk_hangs(), self.disk_is_full());
            self.gate.mind_the_disk(hangs || is_full);
            self.gate.set_paused(is_full);
            self.check_outpaced();
            if self.gate.leads() && self.resigns_in == Some(self.gate.standing().term) {
                self.gate.step_down(&self.status.successors.get());
            }
            self.gate.tick();
        }
    }

    /// Timers jitter: one that is a little early counts as on time.
    fn heartbeat_due_ms(&self) -> u64 {
        self.next_tick_ms
            .saturating_sub(self.config.heartbeat_ms / 4)
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub fn next_tick_ms(&self) -> Option<u64> {
        if self.is_passive()
            || self.is_backlogged()
            || self.standing.leader.is_none()
            || self.transfer.is_some()
            || self.forwarded.any()
        {
            return Some(0);
        }
        let mut due_ms = u64::MAX;
        // A leader without other members sends no heartbeats, and cannot lose its quorum. Only a tick ends its pause.
        if !self.gate.leads()
            || self.gate.has_others()
            || self.gate.is_paused()
            || self.has_doubtful_proposals()
        {
            due_ms = self.heartbeat_due_ms();
        }
        let timeout_ms = self.config.request_timeout_ms();
        let mut after = |since_ms: Option<u64>, wait_ms: u64| {
            if let Some(since_ms) = since_ms {
                due_ms = due_ms.min(since_ms + wait_ms);
            }
        };
        after(self.proposals.oldest_ms(), timeout_ms);
        after(self.reads.oldest_ms(), timeout_ms);
        after(self.reads.sent_ms(), limits::READ_INDEX_RETRY_MS);
        after(self.applying.since_ms(), CREDITS_MS);
        after(
            self.truncate.map(|_| self.truncate_since_ms),
            limits::TRUNCATION_DELAY_MS_MAX,
        );
        (due_ms < u64::MAX).then_some(due_ms)
    }

    /// How old the core's time may be at an input.
    pub(crate) fn tick_period_ms(&self) -> u64 {
        (self.config.heartbeat_ms / 2).clamp(5, 20)
    }
}
