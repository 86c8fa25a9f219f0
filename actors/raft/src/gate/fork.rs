//! A leader whose log contradicts an entry that this member has committed. Raft rules that out, unless a quorum was
//! restored from older copies. raft-rs would answer such a leader for ever, or accept its snapshot.

use super::Gate;
use raft::eraftpb::{Message, MessageType};

impl Gate {
    /// Terms never fall along a log, so one comparison with the last committed entry covers all before it.
    pub(crate) fn contradicts_commit(&self, message: &Message) -> bool {
        let (raft, committed) = (self.raft(), self.committed().0);
        if message.get_msg_type() != MessageType::MsgAppend
            || message.term < raft.term
            || message.index > committed
        {
            return false;
        }
        let entries = message
            .entries
            .iter()
            .take_while(|it| it.index <= committed);
        let (index, term) = entries
            .last()
            .map_or((message.index, message.log_term), |it| (it.index, it.term));
        // Term 1 has only the entries of a bootstrap or a restore, whose number differs between rusdutl and etcdutl.
        let own = raft
            .raft_log
            .term(committed)
            .ok()
            .filter(|it| *it > 1 && term > 0);
        own.is_some_and(|own| term > own || index == committed && term < own)
            && self.admit(&mut message.clone()).is_ok()
    }
}
