//! What becomes of messages between members: they are lost, come twice, late or out of order, or not at all where the
//! way is cut.
//!
//! As on the wire, entries travel on one stream and all else on another, each in an order of its own. A message that
//! goes by a request of its own keeps no order.

use crate::clock::Micros;
use crate::network::{MEMBERS_MAX, MemberNumber};
use crate::random::Random;
use raft::eraftpb::MessageType::{self, *};

/// From one member to another.
#[derive(Clone, Copy, Default)]
pub struct Way {
    /// Nothing arrives before then.
    pub cut_until_us: Micros,
    /// Answers are held back until then, while all else passes.
    pub held_until_us: Micros,
    /// When the last message on each stream arrives.
    last_us: [Micros; 2],
}

/// See the module.
pub struct Weather {
    /// What a message usually takes at most.
    pub usual_us: u64,
    pub lost_percent: u64,
    twice_percent: u64,
    unordered_percent: u64,
    pub ways: [[Way; MEMBERS_MAX]; MEMBERS_MAX],
    /// Until when each member cannot be dialled. It can dial the others.
    pub firewalls_us: [Micros; MEMBERS_MAX],
}

impl Weather {
    /// Everything arrives, once and soon.
    pub fn clear() -> Self {
        Self {
            usual_us: 1_000,
            lost_percent: 0,
            twice_percent: 0,
            unordered_percent: 0,
            ways: Default::default(),
            firewalls_us: Default::default(),
        }
    }

    /// Weather of some kind, with all ways open.
    pub fn draw(random: &mut Random) -> Self {
        Self {
            usual_us: random.pick(&[500, 5_000, 30_000]),
            lost_percent: random.pick(&[0, 0, 2, 15]),
            twice_percent: random.pick(&[0, 5]),
            unordered_percent: random.pick(&[0, 5, 100]),
            ..Self::clear()
        }
    }

    /// Whether the way is cut.
    pub fn is_cut(&self, from: MemberNumber, to: MemberNumber, now_us: Micros) -> bool {
        now_us < self.ways[from][to].cut_until_us
    }

    /// Whether new connections to a member are refused at once.
    pub fn has_firewall(&self, member: MemberNumber, now_us: Micros) -> bool {
        now_us < self.firewalls_us[member]
    }

    /// When a message that is sent now arrives, if it does.
    pub fn arrival_us(
        &mut self,
        (from, to): (MemberNumber, MemberNumber),
        kind: MessageType,
        now_us: Micros,
        random: &mut Random,
    ) -> Option<Micros> {
        if self.is_cut(from, to, now_us) || random.percent(self.lost_percent) {
            return None;
        }
        let (way, delay_us) = (&mut self.ways[from][to], random.delay_us(self.usual_us));
        if is_answer(kind) && now_us < way.held_until_us {
            return Some(way.held_until_us + delay_us);
        }
        if random.percent(self.unordered_percent) {
            return Some(now_us + delay_us);
        }
        let last_us = &mut way.last_us[usize::from(kind == MsgAppend)];
        *last_us = (now_us + delay_us).max(*last_us);
        Some(*last_us)
    }

    /// How long a second copy of a message takes, if there is one.
    pub fn echo_us(&self, random: &mut Random) -> Option<Micros> {
        random
            .percent(self.twice_percent)
            .then(|| random.delay_us(10 * self.usual_us))
    }
}

fn is_answer(kind: MessageType) -> bool {
    matches!(
        kind,
        MsgAppendResponse
            | MsgHeartbeatResponse
            | MsgReadIndexResp
            | MsgRequestVoteResponse
            | MsgRequestPreVoteResponse
    )
}
