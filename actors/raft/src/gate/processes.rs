//! raft-rs knows members, and not their processes.
//!
//! Two messages are true only for one process: a vote, and a heartbeat's commit index, which rests on that process's
//! acknowledgements. A queued message can reach a copy instead. So both name their addressee in `reject_hint`, which
//! Raft does not use in them.

use super::Gate;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::MemberId;
use rusd_proto::Incarnation;

/// The random half of the mark. It is never 0.
fn address(process: Incarnation) -> u64 {
    (process.mark & u64::from(u32::MAX)) + 1
}

fn is_addressed(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgHeartbeat | MessageType::MsgRequestVoteResponse
    )
}

/// Whether a message was meant for another process of this member.
pub(crate) fn is_misaddressed(message: &Message, own: Incarnation) -> bool {
    is_addressed(message) && ![0, address(own)].contains(&message.reject_hint)
}

impl Gate {
    /// Names the addressee in each unsent message that needs one.
    pub(crate) fn address(&mut self, addressee: impl Fn(MemberId) -> Option<Incarnation>) {
        let unsent = self.node.raft.msgs.iter_mut();
        for message in unsent.filter(|it| is_addressed(it) && it.reject_hint == 0) {
            message.reject_hint = addressee(MemberId(message.to)).map_or(0, address);
        }
    }

    /// Forgets what a member has acknowledged. Its next process may lack that.
    pub(crate) fn forget_progress(&mut self, member: MemberId) {
        let last = self.last().0;
        if let Some(progress) = self.node.raft.mut_prs().get_mut(member.0) {
            progress.become_probe();
            (progress.matched, progress.next_idx) = (0, last + 1);
        }
    }

    /// A process that does not count starts no election.
    pub(crate) fn set_excluded(&mut self, is_excluded: bool) {
        self.elections.is_excluded = is_excluded;
    }

    /// The term of an entry that the log has, or has last truncated.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        self.raft().raft_log.term(index).ok().filter(|it| *it > 0)
    }

    /// Whether a stream from the member is open.
    pub(crate) fn is_connected(&self, member: MemberId) -> bool {
        self.connected.contains(&member)
    }
}
