//! Keeps a [raise of the revision](rusd_proto::raise) from etcd and from release 2.0.0, which would apply it without
//! effect and diverge. It also keeps from etcd the addition of a learner beside a [standby](rusd_proto::standby), which
//! etcd would refuse by its own `--max-learners` when it replays the log.
//!
//! A message with such an entry is dropped, as a network may drop it. The follower gets a snapshot from after the entry
//! instead, once there is one.

use super::Gate;
use raft::ProgressState;
use raft::eraftpb::{Entry, EntryType, MessageType};
use rusd_messages::{Index, MemberId};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::raise::moves_revision;

fn is_raise(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && moves_revision(&entry.data)
}

fn may_add_second_learner(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryConfChange
        && ConfChange::decode(&entry.data).is_ok_and(|it| {
            matches!(
                it.change,
                Change::Add {
                    learners_max: Some(2..),
                    ..
                }
            )
        })
}

impl Gate {
    /// Call it before each ready. A snapshot that is sent now has at least the entry `snapshot`.
    pub(crate) fn withhold_raises(
        &mut self,
        snapshot: Index,
        applies: impl Fn(MemberId) -> bool,
        is_rusd: impl Fn(MemberId) -> bool,
    ) {
        // No quorum needs an entry that is committed, and no member proposes such an addition beside etcd.
        let committed = self.node.raft.raft_log.committed;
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
                    let is_etcd = !is_rusd(MemberId(message.to));
                    let raise = (message.entries.iter()).find(|it| {
                        is_raise(it)
                            || is_etcd && it.index <= committed && may_add_second_learner(it)
                    });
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
