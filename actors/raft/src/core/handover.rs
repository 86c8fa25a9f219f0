//! Requests of followers that arrive while leadership moves. raft-rs would drop them, and their clients would wait for
//! a timeout. Here they wait for the new leader. A bound proposal is never relayed: its sender repeats it.
//! Proposals also wait here while the leader's log is paused.

use super::Core;
use super::carry_over::is_bound;
use super::forwarded::Forwarded;
use raft::eraftpb::{Message, MessageType};
use rusd_messages::leadership::LeaderCommand;

const MESSAGES_MAX: usize = 1_024;

/// Each message has the time of its arrival.
#[derive(Default)]
pub(super) struct Handover(Vec<(Message, u64)>);

fn bytes(message: &Message) -> usize {
    message
        .entries
        .iter()
        .map(|it| size_of_val(it) + it.data.len())
        .sum()
}

impl Core {
    /// Takes a command of the leadership actor.
    pub fn command(&mut self, command: LeaderCommand) {
        match command {
            LeaderCommand::Resign(term) => self.resigns_in = Some(term),
            LeaderCommand::Successors(ranked) => self.status.set_successors(ranked),
        }
    }

    /// Call it when the role changes. A term that outlasts the call by two election timeouts has ended otherwise.
    pub(super) fn publish_handover(&mut self) {
        if let Some((term, called_ms)) = self.called.take_if(|_| !self.gate.leads())
            && self.now_ms <= called_ms + 2 * self.config.election_ms
        {
            self.status.set_handed_over(term, self.applied);
        }
    }

    pub(super) fn awaits_handover(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgPropose => {
                (self.transfer.is_some() || self.was_paused && self.gate.leads())
                    && !self.gate.takes_proposals()
                    && !Forwarded::is_change(message)
            }
            MessageType::MsgReadIndex => self.gate.leads() && !self.gate.confirms_reads(),
            _ => false,
        }
    }

    /// Returns the message if there is no room for it.
    pub(super) fn hold_for_handover(&mut self, message: Message) -> Option<Message> {
        let held = &mut self.handover.0;
        let total = held.iter().map(|it| bytes(&it.0)).sum::<usize>() + bytes(&message);
        if held.len() >= MESSAGES_MAX
            || total > self.config.budget.write_batch
            || !self.gate.hears(&message)
        {
            return Some(message);
        }
        held.push((message, self.now_ms));
        None
    }

    /// None of the proposals has been appended, so none is applied twice.
    pub(super) fn release_handover(&mut self) {
        if self.handover.0.is_empty() {
            return;
        }
        for (mut message, since_ms) in std::mem::take(&mut self.handover.0) {
            let is_relayed = message.get_msg_type() == MessageType::MsgPropose
                && !self.gate.leads()
                && !is_bound(&message);
            if self.is_passive() || self.now_ms > since_ms + self.config.request_timeout_ms() {
                continue;
            } else if self.awaits_handover(&message) {
                self.handover.0.push((message, since_ms));
            } else if is_relayed && self.gate.takes_proposals() {
                // As this member's own: the new leader may be their sender, and refuses a message from itself.
                self.gate.propose(message.take_entries().into(), false);
            } else {
                self.step_raft(message);
            }
        }
    }
}
