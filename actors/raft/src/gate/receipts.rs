//! Receipts keep entries flowing to a follower whose disk is slow.
//!
//! An acknowledgement waits for the follower's sync, and the leader's window fills meanwhile. A receipt says only that
//! the entries are in the follower's memory. It frees the window and never advances `matched`, so it commits nothing.
//!
//! It travels as a heartbeat response, which no leader can take for an acknowledgement.

use super::Gate;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

/// Shorter than the name of any read round.
const CONTEXT: &[u8] = b"receipt";

/// The receipt that precedes an acknowledgement.
pub(crate) fn receipt_for(ack: &Message) -> Message {
    Message {
        msg_type: MessageType::MsgHeartbeatResponse,
        from: ack.from,
        to: ack.to,
        term: ack.term,
        reject_hint: ack.index,
        context: CONTEXT.into(),
        ..Message::default()
    }
}

pub(super) fn is_receipt(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.context == CONTEXT
}

impl Gate {
    /// If the follower loses these entries in a crash, it rejects the next append, and the leader probes again.
    pub(super) fn take_receipt(&mut self, receipt: &Message) {
        let (follower, index, last) = (receipt.from, receipt.reject_hint, self.last().0);
        if !self.leads() || receipt.term != self.raft().term || index > last {
            return;
        }
        self.resend_if_lost(receipt);
        let raft = &mut self.node.raft;
        let Some(progress) = raft.mut_prs().get_mut(follower) else {
            return;
        };
        let mut lacks_commit = progress.is_paused();
        match progress.state {
            _ if index <= progress.matched => return,
            ProgressState::Snapshot => return,
            ProgressState::Probe => progress.become_replicate(),
            ProgressState::Replicate => progress.ins.free_to(index),
        }
        progress.next_idx = progress.next_idx.max(index + 1);
        for _ in 0..self.inflight_messages {
            let progress = raft.prs().get(follower);
            if !progress.is_some_and(|it| !it.is_paused() && (lacks_commit || it.next_idx <= last))
            {
                break;
            }
            raft.send_append(follower);
            lacks_commit = false;
        }
    }
}
