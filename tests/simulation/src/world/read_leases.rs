//! The check of read leases, and the faults that aim at them. Chance alone would seldom hit a lease that still lasts.

use super::World;
use crate::clock::ms;
use crate::member::peers::Identity;
use crate::member::stalls::Stall;
use crate::network::{MemberNumber, number};
use crate::planted::Planted;
use raft::eraftpb::MessageType;
use rusd_raft::PeerMessage;

impl World {
    /// Some member has applied a new entry, and may have told a client. A read that arrived now, at any member with a
    /// lease, would have to see that entry. This finds in each seed what the clients would find in few.
    pub(super) fn check_read_leases(&self) {
        // This one must be found by a client's own read.
        if self.host.has(Planted::LeaseNeverExpires) {
            return;
        }
        let applied = self.host.checks.last();
        for process in self.members.iter().filter_map(|it| it.process.as_ref()) {
            if let Some(index) = process.lease_index(&self.host) {
                assert!(
                    index.0 >= applied,
                    "a stale read: {} has a lease at entry {index}, and {applied} is applied",
                    process.identity.member
                );
            }
        }
    }

    /// A leader whose Raft thread stalls does not notice its successor, and its request threads go on reading.
    pub(super) fn stall_transferring_leader(&mut self, sender: Identity, message: &PeerMessage) {
        let leader = number(sender.member);
        if message.get_msg_type() == MessageType::MsgTimeoutNow
            && self.host.has_read_leases
            && self.process(leader).is_some()
            && self.host.fails(80)
        {
            self.host.member = leader;
            self.stall(&[Stall::Raft, Stall::Process]);
        }
    }

    /// The leader stalls, and its followers restart within its lease.
    pub(super) fn restart_followers(&mut self, leader: MemberNumber) {
        self.host.member = leader;
        self.host.mark("followers restarted");
        self.stall(&[Stall::Raft]);
        if self.host.random.percent(80) {
            // Otherwise the followers wait for its response to their dials, and the lease ends meanwhile.
            self.host.weather.firewalls_us[leader] = self.host.now_us() + ms(1_000);
        }
        for follower in (0..self.members.len()).filter(|member| *member != leader) {
            self.crash_for(follower, 20);
        }
    }
}
