//! Sends each entry to a follower about once.
//!
//! A follower is *paused* while its window is full, or while its probe is unanswered. raft-rs sends it more entries
//! for each heartbeat response, and every read round has one. But heartbeats overtake entries, so their responses are
//! no evidence of a loss.
//!
//! Here a paused follower gets one empty append per heartbeat interval. That append queues behind the entries, so its
//! response shows whether they have arrived. Entries that the follower keeps dropping are resent with back-off.
//!
//! The same holds for a follower whose entries are all in flight. raft-rs would send it an empty append for each
//! heartbeat response, and the follower would acknowledge each.

use super::{Gate, receipts};
use crate::limits;
use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState};
use rusd_messages::{Index, MemberId};
use std::collections::{BTreeMap, BTreeSet};

/// The resends to one follower since its last progress.
struct BackOff {
    /// The leader's term, and the follower's matched index.
    position: (u64, u64),
    wait_ticks: usize,
    elapsed_ticks: usize,
}

/// See the module.
#[derive(Default)]
pub(super) struct Flow {
    back_offs: BTreeMap<u64, BackOff>,
    /// The followers that were probed in this heartbeat interval.
    probed: BTreeSet<u64>,
}

impl Flow {
    /// A heartbeat interval has passed.
    pub(super) fn tick(&mut self) {
        self.probed.clear();
        for back_off in self.back_offs.values_mut() {
            back_off.elapsed_ticks = back_off.elapsed_ticks.saturating_add(1);
        }
    }
}

/// Whether a follower lacks entries through `last`, but none can be sent to it now.
fn gets_no_entries(progress: &Progress, last: u64) -> bool {
    match progress.state {
        ProgressState::Probe => progress.is_paused(),
        ProgressState::Replicate => {
            progress.is_paused() || progress.matched < last && last < progress.next_idx
        }
        ProgressState::Snapshot => false,
    }
}

impl Gate {
    /// Gives a message to raft-rs, which then sends nothing to such a follower for a heartbeat response.
    pub(super) fn step_paced(&mut self, message: Message) -> raft::Result<()> {
        let from = message.from;
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeatResponse
            && self.leads()
            && message.term == self.raft().term;
        if !is_heartbeat {
            self.resend_if_lost(&message);
            return self.node.step(message);
        }
        let last = self.last().0;
        let progress = self.node.raft.mut_prs().get_mut(from);
        let Some(progress) = progress.filter(|it| gets_no_entries(it, last)) else {
            return self.node.step(message);
        };
        let before = (progress.state, progress.paused);
        // In this state raft-rs sends no entries, and still counts the answer for reads and for the quorum check.
        progress.state = ProgressState::Snapshot;
        let stepped = self.node.step(message);
        if let Some(progress) = self.node.raft.mut_prs().get_mut(from) {
            (progress.state, progress.paused) = before;
        }
        if self.flow.probed.insert(from) {
            self.probe(from);
        }
        stepped
    }

    /// Through where a follower's log matches, if this leader streams entries to it.
    pub(crate) fn replicated(&self, member: MemberId) -> Option<Index> {
        let progress = self.raft().prs().get(member.0)?;
        (self.leads() && progress.state == ProgressState::Replicate)
            .then_some(Index(progress.matched))
    }

    /// Sends a snapshot through `index` or later, in place of entries that the log still has. If that fails, raft-rs
    /// probes the follower and sends those entries.
    pub(crate) fn send_snapshot(&mut self, member: MemberId, index: Index) {
        let raft = &mut self.node.raft;
        let Some(progress) = raft.mut_prs().get_mut(member.0) else {
            return;
        };
        progress.become_snapshot(index.0);
        (raft.msgs).retain(|it| (it.to, it.get_msg_type()) != (member.0, MessageType::MsgAppend));
        let mut message = Message {
            msg_type: MessageType::MsgSnapshot,
            from: raft.id,
            to: member.0,
            term: raft.term,
            ..Message::default()
        };
        message.mut_snapshot().mut_metadata().index = index.0;
        raft.msgs.push(message);
    }

    /// Finds out what a paused follower has received.
    fn probe(&mut self, follower: u64) {
        let (raft, back_offs) = (&mut self.node.raft, &mut self.flow.back_offs);
        back_offs.retain(|id, it| {
            raft.prs().get(*id).map(|it| (raft.term, it.matched)) == Some(it.position)
        });
        let Some(progress) = raft.prs().get(follower) else {
            return;
        };
        // The first repetition needs no evidence. A follower that was down has certainly missed its probe.
        if progress.state == ProgressState::Probe && !back_offs.contains_key(&follower) {
            let back_off = BackOff {
                position: (raft.term, progress.matched),
                wait_ticks: 1,
                elapsed_ticks: 0,
            };
            back_offs.insert(follower, back_off);
            return self.resend(follower, limits::MESSAGE_BYTES_MAX);
        }
        let (log, index) = (&raft.raft_log, progress.next_idx.saturating_sub(1));
        let Some(log_term) = log
            .term(index)
            .ok()
            .filter(|_| index + 1 >= log.first_index())
        else {
            // The log is truncated there, so raft-rs asks for a snapshot.
            return self.resend(follower, 0);
        };
        let empty = Message {
            msg_type: MessageType::MsgAppend,
            from: raft.id,
            to: follower,
            term: raft.term,
            index,
            log_term,
            commit: log.committed,
            ..Message::default()
        };
        raft.msgs.push(empty);
    }

    /// A probed follower that accepts an append without progress lacks the entries that were sent before it. raft-rs
    /// ignores that response. One entry is enough to find out whether the follower takes entries again.
    pub(super) fn resend_if_lost(&mut self, response: &Message) {
        let index = match response.get_msg_type() {
            MessageType::MsgAppendResponse if !response.reject => response.index,
            _ if receipts::is_receipt(response) => response.reject_hint,
            _ => return,
        };
        let (raft, follower) = (&self.node.raft, response.from);
        if self.leads()
            && let Some(back_off) = self.flow.back_offs.get_mut(&follower)
            && let Some(progress) = raft.prs().get(follower)
            && progress.state == ProgressState::Probe
            && progress.paused
            && (response.term, index) == (raft.term, progress.matched)
            && back_off.elapsed_ticks >= back_off.wait_ticks
        {
            back_off.wait_ticks = (2 * back_off.wait_ticks).min(limits::FULL_WINDOW_HEARTBEATS);
            back_off.elapsed_ticks = 0;
            self.resend(follower, 0);
        }
    }

    /// Sends one message to a paused follower. It has at least one entry, if the follower lacks any.
    fn resend(&mut self, follower: u64, bytes_max: u64) {
        let raft = &mut self.node.raft;
        match raft.mut_prs().get_mut(follower) {
            Some(progress) if progress.state == ProgressState::Probe => progress.resume(),
            Some(progress) => progress.become_probe(),
            None => return,
        }
        let usual = std::mem::replace(&mut raft.max_msg_size, bytes_max);
        raft.send_append(follower);
        raft.max_msg_size = usual;
    }
}
