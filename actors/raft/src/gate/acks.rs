//! A leader announces each new commit index in an append without entries. raft-rs acknowledges that append like any
//! other, which wakes the leader only to repeat the previous acknowledgement. Such a repetition is not sent.
//!
//! A leader that has missed the first acknowledgement, or that probes, sends the append again after the next heartbeat.
//! That one commits nothing new, and is acknowledged.

use raft::eraftpb::{Message, MessageType};

/// See the module.
#[derive(Default)]
pub(super) struct Acks {
    /// Term and index of the newest acknowledgement.
    newest: Option<(u64, u64)>,
}

impl Acks {
    /// Whether the response to a message can be left out. `only_commits` says that the message was an append without
    /// entries, and has raised the commit index.
    pub(super) fn is_redundant(&mut self, response: &Message, only_commits: bool) -> bool {
        if response.get_msg_type() != MessageType::MsgAppendResponse {
            return false;
        }
        let ack = (!response.reject).then_some((response.term, response.index));
        let previous = std::mem::replace(&mut self.newest, ack);
        only_commits && ack.is_some() && ack == previous
    }
}
