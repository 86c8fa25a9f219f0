//! The leader's side: when to ask a member again, when to give up, and when Raft learns the result.

use crate::timing::{Delayed, RETRY_MS, Timeouts};
use rusd_messages::MemberId;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::raft::PeerEvent;
use rusd_messages::snapshot::{Attempt, Attempted, FailureKind, StartSend};
use std::collections::BTreeMap;

/// The outgoing transfers. Raft requests one per member and term at a time, and each ends in exactly one report.
#[derive(Debug)]
pub struct Sender {
    timeouts: Timeouts,
    now_ms: u64,
    last_id: u64,
    transfers: BTreeMap<u64, Outgoing>,
    /// Results, each with the time at which it is reported.
    ended: Vec<(u64, (MemberId, PeerEvent))>,
}

#[derive(Debug)]
struct Outgoing {
    member: MemberId,
    /// When the latest attempt began.
    asked_ms: u64,
    /// When the member last responded.
    heard_ms: u64,
    next_attempt: Delayed<bool>,
}

impl Sender {
    /// A sender without transfers.
    pub fn new(timeouts: Timeouts) -> Self {
        Self {
            timeouts,
            now_ms: 0,
            last_id: 0,
            transfers: BTreeMap::new(),
            ended: Vec::new(),
        }
    }

    /// Begins a transfer.
    pub fn send(&mut self, wanted: SendSnapshot) -> StartSend {
        self.last_id += 1;
        let id = self.last_id;
        let transfer = Outgoing {
            member: wanted.member,
            asked_ms: self.now_ms,
            heard_ms: self.now_ms,
            next_attempt: Delayed::NONE,
        };
        self.transfers.insert(id, transfer);
        StartSend { id, wanted }
    }

    /// The member that has refused this transfer for lack of space. It will request no further page.
    pub(crate) fn refuser(&self, attempted: &Attempted) -> Option<MemberId> {
        let transfer = self.transfers.get(&attempted.id)?;
        (attempted.attempt == Attempt::Failed(FailureKind::NoSpace)).then_some(transfer.member)
    }

    /// Schedules the next attempt, or ends the transfer.
    pub fn attempted(&mut self, Attempted { id, attempt, reply }: Attempted) {
        let (now_ms, timeouts) = (self.now_ms, self.timeouts);
        let Some(mut transfer) = self.transfers.remove(&id) else {
            return reply.send(false);
        };
        if attempt == Attempt::InProgress {
            transfer.heard_ms = now_ms;
        }
        // Raft requests the next snapshot as soon as it learns of a failure, so that report is delayed.
        let pause_ms = match attempt {
            Attempt::Arrived => 0,
            Attempt::Failed(FailureKind::NoSpace) => timeouts.no_space_ms,
            Attempt::Failed(_) => RETRY_MS,
            Attempt::Unanswered if now_ms > transfer.heard_ms + timeouts.peer_ms => RETRY_MS,
            Attempt::InProgress | Attempt::Unanswered => {
                transfer.asked_ms = now_ms.max(transfer.asked_ms + RETRY_MS);
                transfer.next_attempt = Delayed::until(transfer.asked_ms, reply, true);
                transfer.next_attempt.tick(now_ms);
                self.transfers.insert(id, transfer);
                return;
            }
        };
        let (member, arrived) = (transfer.member, attempt == Attempt::Arrived);
        let report = (member, PeerEvent::SnapshotSent { arrived });
        self.ended.push((now_ms + pause_ms, report));
        reply.send(false);
    }

    /// Starts the attempts that are due.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for transfer in self.transfers.values_mut() {
            transfer.next_attempt.tick(now_ms);
        }
    }

    /// The earliest time at which a tick may do something, unless another input comes first.
    pub(crate) fn next_tick_ms(&self) -> Option<u64> {
        let attempts = self
            .transfers
            .values()
            .filter_map(|it| it.next_attempt.due_ms());
        attempts
            .chain(self.ended.iter().map(|(at_ms, _)| *at_ms))
            .min()
    }

    /// Takes the reports for Raft that are due. Call it after [`attempted`](Self::attempted) and [`tick`](Self::tick).
    pub fn reports(&mut self) -> Vec<(MemberId, PeerEvent)> {
        let due = self
            .ended
            .extract_if(.., |(at_ms, _)| *at_ms <= self.now_ms);
        due.map(|(_, report)| report).collect()
    }
}
