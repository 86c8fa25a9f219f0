//! Who there is, and the delays between the parties at one member.
//!
//! Actors have one mailbox each, so what one sends to another arrives in the order in which it was sent; what different
//! ones send to the same one interleaves at random. So a link is a pair, and each has an order of its own.

use crate::clock::Micros;
use crate::random::Random;
use rusd_messages::MemberId;
use rusd_proto::etcdserverpb::Member;

/// A thread, an actor, or a client, at a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// Consensus.
    Raft,
    /// The log's writer thread.
    LogWriter,
    /// The state machine.
    Mvcc,
    /// The engine's writer thread.
    EngineWriter,
    /// The thread that reads past events for the watch hub.
    History,
    /// The watch hub.
    Hub,
    /// The lease timer.
    Lease,
    /// The compactor.
    Compactor,
    /// The members' reconciler.
    Members,
    /// The auth actor.
    Auth,
    /// Where the time comes from.
    Clock,
    /// The connections with other members.
    Peers,
    /// The threads of the requests.
    Api,
    /// Requests and streams of clients.
    Clients,
}

/// How many kinds of them there are.
pub const PARTIES: usize = Party::Clients as usize + 1;

/// Which member, counted from 0.
pub type MemberNumber = usize;

/// Members that there are at most in a seed, those that have left included.
pub const MEMBERS_MAX: usize = 12;

const FIRST_ID: u64 = 0xa0;

/// The id of a member.
pub fn id(number: MemberNumber) -> MemberId {
    MemberId(FIRST_ID + number as u64)
}

/// The member with an id.
pub fn number(id: MemberId) -> MemberNumber {
    (id.0 - FIRST_ID) as MemberNumber
}

/// A voter as it is added to the members table.
pub fn row(number: MemberNumber) -> Member {
    Member {
        id: id(number).0,
        peer_ur_ls: vec![format!("http://m{number}:2380")],
        ..Member::default()
    }
}

/// When the last message on each link of a process arrives.
#[derive(Default)]
pub struct Links([[Micros; PARTIES]; PARTIES]);

impl Links {
    /// When a message that is sent now arrives, if a hop between two threads usually takes so long at most.
    pub fn arrival_us(
        &mut self,
        (from, to): (Party, Party),
        now_us: Micros,
        hop_us: u64,
        random: &mut Random,
    ) -> Micros {
        let usual_us = if from == Party::Clients {
            hop_us * 10
        } else {
            hop_us
        };
        let last_us = &mut self.0[from as usize][to as usize];
        *last_us = (now_us + random.delay_us(usual_us)).max(*last_us);
        *last_us
    }
}
