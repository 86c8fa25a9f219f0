//! What is on its way to a follower is bounded by messages and by the size of a message (`limits`). raft-rs gives up
//! one message of a full window with each heartbeat that is answered, as it may have been lost, and sends another
//! one. A follower that answers, and whose disk hangs, would so be sent more without end.
//!
//! raft-rs also repeats a probe for each answered heartbeat, and every read round has one. A probe may read a megabyte
//! of the log. So a follower that does not acknowledge it, as with a full disk, gets it once in a heartbeat interval.

use super::Gate;
use crate::limits;
use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState};
use std::collections::{BTreeMap, BTreeSet};

/// A follower with a full window.
#[derive(Clone, Copy)]
struct Full {
    matched: u64,
    heartbeats: usize,
}

/// See the module.
#[derive(Default)]
pub(super) struct Flow {
    full: BTreeMap<u64, Full>,
    /// The followers whose probe was repeated in this heartbeat interval.
    probed: BTreeSet<u64>,
}

impl Gate {
    /// Gives a message to raft-rs, without a probe that would come too soon.
    pub(super) fn step_paced(&mut self, message: Message) -> raft::Result<()> {
        let from = message.from;
        let is_answer = message.get_msg_type() == MessageType::MsgHeartbeatResponse
            && self.leads()
            && message.term == self.raft().term;
        if !is_answer {
            return self.node.step(message);
        }
        let progress = self.node.raft.mut_prs().get_mut(from);
        let Some(progress) = progress.filter(|it| {
            it.state == ProgressState::Probe && it.paused && !self.flow.probed.insert(from)
        }) else {
            return self.node.step(message);
        };
        // In this state raft-rs sends no entries, and still counts the answer for reads and for the quorum check.
        progress.state = ProgressState::Snapshot;
        let stepped = self.node.step(message);
        if let Some(progress) = self.node.raft.mut_prs().get_mut(from) {
            (progress.state, progress.paused) = (ProgressState::Probe, true);
        }
        stepped
    }
}

impl Flow {
    /// A heartbeat interval has passed.
    pub(super) fn tick(&mut self) {
        self.probed.clear();
    }

    /// A follower has answered a heartbeat. If its window has been full for a while and nothing of it was acknowledged,
    /// it gets the first message of it again, and nothing else before it has acknowledged that.
    pub(super) fn heard_from(&mut self, follower: u64, progress: &mut Progress) {
        if progress.state != ProgressState::Replicate || !progress.ins.full() {
            self.full.remove(&follower);
            return;
        }
        let matched = progress.matched;
        let full = self.full.entry(follower).or_insert(Full {
            matched,
            heartbeats: 0,
        });
        if full.matched != matched {
            *full = Full {
                matched,
                heartbeats: 0,
            };
        }
        full.heartbeats += 1;
        if full.heartbeats > limits::FULL_WINDOW_HEARTBEATS {
            self.full.remove(&follower);
            progress.become_probe();
        }
    }
}
