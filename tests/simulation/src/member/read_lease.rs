//! `--read-mode=lease`: what the node and `server/api` do for it, and the bugs that are injected there.

use super::{Disks, Process};
use crate::clock::LocalClock;
use crate::host::Host;
use crate::planted::Planted;
use raft::eraftpb::MessageType;
use rusd_messages::{Index, Term};
use rusd_raft::PeerMessage;
use rusd_raft::limits::{PROMISE_MS_MAX, READ_LEASE_PERCENT};

/// A leader aborts a transfer after an election timeout.
const TRANSFER_MS: u64 = super::ELECTION_MS;

/// What the bugs about transfers need: the lease as a core without the rule would count it.
#[derive(Default)]
pub struct Bugs {
    /// The term and the time of the last `MsgTimeoutNow`.
    transfer: Option<(Term, u64)>,
    /// The newest heartbeat that a follower has answered with a promise. With three voters, that is a quorum.
    acknowledged_ms: u64,
}

/// The clock of a new process.
pub(super) fn clock(host: &mut Host) -> LocalClock {
    let clock = LocalClock::start(host.now_us(), &mut host.random);
    match host.has(Planted::DriftBeyondBound) && host.random.percent(50) {
        true => clock.at_rate(250),
        false => clock,
    }
}

/// Whether a new process has read leases. Some run without the flag, also after one that ran with it.
pub(super) fn is_enabled(disks: &mut Disks, host: &mut Host) -> bool {
    let is_enabled = host.has_read_leases && host.random.percent(85);
    disks.has_promised |= is_enabled;
    is_enabled
}

impl Process {
    /// Sees each message that Raft sends or receives.
    pub(super) fn observe_for_lease_bugs(&mut self, message: &PeerMessage, host: &Host) {
        let (is_own, now_ms) = (message.from == self.identity.member.0, self.now_ms(host));
        let bugs = &mut self.read_lease;
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow if is_own => {
                bugs.transfer = Some((Term(message.term), now_ms))
            }
            MessageType::MsgHeartbeatResponse
                if !is_own && message.term == self.status.raft.term().0 =>
            {
                bugs.acknowledged_ms = bugs.acknowledged_ms.max(message.index);
            }
            _ => {}
        }
    }

    /// The index that a read would wait for now, if it needs no ReadIndex round.
    pub fn lease_index(&self, host: &Host) -> Option<Index> {
        let now_ms = || match host.has(Planted::LeaseNeverExpires) {
            true => 0,
            false => self.now_ms(host),
        };
        let index = self.status.raft.lease_index(now_ms);
        index.or_else(|| self.lease_despite_transfer(host))
    }

    fn lease_despite_transfer(&self, host: &Host) -> Option<Index> {
        let pause_ms = match host.planted? {
            Planted::LeaseIgnoresTransfer => 0,
            Planted::LeaseReturnsAfterTransfer => TRANSFER_MS,
            _ => return None,
        };
        let (term, sent_ms) = self.read_lease.transfer?;
        let expiry_ms = self.read_lease.acknowledged_ms + PROMISE_MS_MAX * READ_LEASE_PERCENT / 100;
        let holds = (sent_ms + pause_ms..expiry_ms).contains(&self.now_ms(host))
            && (self.status.raft.term(), self.status.raft.leader())
                == (term, Some(self.identity.member))
            && host.checks.roster().voters().len() == 3;
        holds.then(|| self.status.raft.committed())
    }
}
