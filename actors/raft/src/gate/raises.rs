//! Keeps a [raise of the revision](rusd_proto::raise) from etcd and from release 2.0.0, which would apply it without
//! effect and diverge.
//!
//! A message with such an entry is dropped, as a network may drop it. The follower gets a snapshot from after the entry
//! instead, once there is one.

use super::Gate;
use raft::ProgressState;
use raft::eraftpb::{Entry, EntryType, MessageType};
use rusd_messages::{Index, MemberId};
use rusd_proto::raise::moves_revision;

fn is_raise(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && moves_revision(&entry.data)
}

impl Gate {
    /// Call it before each ready. A snapshot that is sent now has at least the entry `snapshot`.
    pub(crate) fn withhold_raises(&mut self, snapshot: Index, applies: impl Fn(MemberId) -> bool) {
        let mut withheld = Vec::new();
        self.node.raft.msgs.retain_mut(|message| {
            if message.entries.is_empty() || applies(MemberId(message.to)) {
                return true;
            }
            match message.get_msg_type() {
                MessageType::MsgPropose => {
                    message.entries.retain(|it| !is_raise(it));
                    !message.entries.is_empty()
                }
                MessageType::MsgAppend => {
                    let raise = message.entries.iter().find(|it| is_raise(it));
                    withheld.extend(raise.map(|it| (message.to, it.index)));
                    raise.is_none()
                }
                _ => true,
            }
        });
        for (follower, index) in withheld {
            // A follower that has not responded may yet turn out to apply the entry.
            let progress = self.raft().prs().get(follower);
            if self.leads()
                && index <= snapshot.0
                && progress
                    .is_some_and(|it| it.recent_active && it.state != ProgressState::Snapshot)
            {
                self.send_snapshot(MemberId(follower), snapshot);
            }
        }
    }
}
