//! A follower's read needs no heartbeats if the follower and its leader are a quorum, as with three voters.
//!
//! A read is linearizable if no leader of a later term was elected before it began. That holds if each member of a
//! quorum was in no later term at some time after it began:
//!
//! - The leader is in its term when the request arrives.
//! - The response carries that term. raft-rs and etcd's raft both ignore a response of an earlier term than their own.
//!   So a follower that accepts it is in no later term, which is all that its response to a heartbeat would prove.
//!
//! The read then takes two messages instead of six, and one round trip instead of two. No clock is involved.
//! A forwarded renewal is confirmed in the same way. Its query names the term, and the lease link checks it.

use super::Gate;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::MemberId;

impl Gate {
    /// Whether this is a request for the read index that this leader can answer at once.
    pub(super) fn is_confirmed_by_sender(&self, message: &Message) -> bool {
        message.get_msg_type() == MessageType::MsgReadIndex
            && self.is_confirmed_by(MemberId(message.from))
    }

    /// Whether this member leads, has every committed entry, and is a quorum together with `follower`.
    pub(crate) fn is_confirmed_by(&self, follower: MemberId) -> bool {
        let raft = self.raft();
        self.leads()
            && self.confirms_reads()
            && !self.membership.is_changing()
            && raft
                .prs()
                .has_quorum(&[raft.id, follower.0].into_iter().collect())
    }

    pub(super) fn answer_read(&mut self, mut request: Message) {
        // Every response has its name unwrapped when it is sent.
        self.rounds.wrap(&mut request);
        let raft = &mut self.node.raft;
        let mut response = Message::default();
        response.set_msg_type(MessageType::MsgReadIndexResp);
        (response.from, response.to) = (raft.id, request.from);
        (response.term, response.index) = (raft.term, raft.raft_log.committed);
        response.set_entries(request.take_entries());
        raft.msgs.push(response);
    }
}
