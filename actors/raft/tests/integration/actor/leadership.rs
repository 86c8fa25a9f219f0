//! The messages around a change of leader.

use super::{LONG, Node, with_system};
use crate::common::{MEMBER, PEER_PROCESS, bootstrap};
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::raft::{IsInSync, PeerEvent, Step, TransferLeader};
use rusd_messages::vetting::PeerInput;
use rusd_messages::{MemberId, Reply, Term, Tick};
use rusd_proto::etcdserverpb::Member;
use rusd_proto::raftpb::{Message, MessageType};
use std::time::{Duration, Instant};

const PEER: MemberId = MemberId(0xa2);

/// Runs `test` on one of three voters, which has applied their additions.
fn with_voter(test: impl FnOnce(&Node)) {
    let (dir, mut three) = (tempfile::tempdir().unwrap(), bootstrap());
    three.members.extend([PEER.0, 0xa3].map(|id| Member {
        id,
        ..Member::default()
    }));
    with_system(|| {
        let mut node = Node::start_as(&three, dir.path(), 0);
        while node.applied < 3 {
            node.apply();
        }
        test(&node);
        node.stop();
    });
}

impl Node {
    fn hear(&self, kind: MessageType, term: u64) {
        let message = Message {
            r#type: kind as i32,
            from: PEER.0,
            to: MEMBER.0,
            term,
            ..Message::default()
        };
        let step = PeerInput::Step(
            Step {
                message,
                room: None,
            },
            PEER,
            PEER_PROCESS,
        );
        self.ports.peer_inputs.deliver(step).unwrap();
    }

    fn tick(&self, now_ms: u64) {
        self.ports.tick.deliver(Tick { now_ms }).unwrap();
    }

    /// Waits until that leader is announced, and repeats `meanwhile`.
    fn await_leader(&self, leader: Option<MemberId>, mut meanwhile: impl FnMut()) {
        let until = Instant::now() + LONG;
        while (self.roles.wait(Duration::from_millis(5))).is_none_or(|it| it.leader != leader) {
            assert!(Instant::now() < until, "{leader:?} was not announced");
            meanwhile();
        }
    }

    /// Returns the time of the last tick.
    fn win_term_2(&self) -> u64 {
        let mut now_ms = 0;
        self.await_leader(Some(MEMBER), || {
            // Time passes only between writes, which would otherwise look like a disk that hangs.
            if self.status.raft.term() == Term(1) && self.status.raft.writing.get().is_none() {
                now_ms += 100;
                self.tick(now_ms);
                // Waits for Raft, so that ticks do not pile up.
                let (member, (reply, handled)) = (PEER, Reply::channel());
                self.ports
                    .is_in_sync
                    .tell(IsInSync { member, reply })
                    .unwrap();
                let _not_leader = handled.wait().unwrap();
            }
            match self.status.raft.term() {
                Term(2) => self.hear(MessageType::MsgVoteResp, 2),
                _ => self.hear(MessageType::MsgPreVoteResp, 2),
            }
        });
        now_ms
    }
}

#[test]
fn the_successor_is_announced_before_the_reply_to_a_handover() {
    with_voter(|node| {
        node.win_term_2();
        let ((report, announced), roles) = (Reply::channel(), node.role_changed.clone());
        let reply = Reply::ignored().observed(move |outcome: &Result<(), _>| {
            report.send((outcome.is_ok(), roles.depth()));
        });
        let target = PEER;
        let transfer = TransferLeader { target, reply };
        node.ports.transfer_leader.tell(transfer).unwrap();
        node.hear(MessageType::MsgHeartbeat, 3);
        assert_eq!(announced.wait(), Ok((true, 1)));
        assert_eq!(node.roles.next().unwrap().leader, Some(PEER));
    });
}

#[test]
fn a_leader_resigns_by_a_message() {
    with_voter(|node| {
        let now_ms = node.win_term_2();
        let ranked = LeaderCommand::Successors(vec![PEER]);
        for command in [ranked, LeaderCommand::Resign(Term(2))] {
            node.ports.leader_commands.tell(command).unwrap();
        }
        node.tick(now_ms + 100);
        node.await_leader(None, || {});
        assert_eq!(node.status.raft.successors.get(), [PEER]);
    });
}

#[test]
fn a_follower_forgets_a_leader_that_refuses_a_connection() {
    with_voter(|node| {
        node.hear(MessageType::MsgHeartbeat, 2);
        node.await_leader(Some(PEER), || {});
        let refused = PeerInput::Event(PEER, PeerEvent::Refused);
        node.ports.peer_inputs.tell(refused).unwrap();
        node.await_leader(None, || {});
    });
}
