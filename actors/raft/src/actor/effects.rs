//! How the shell performs the effects of the core.

use super::Raft;
use crate::core::{Effect, WriteMode};
use crate::log::Append;
use crate::log::writer::{WriterThread, failed};
use crate::{metrics, wire};
use actix::{ActorContext, Context};
use raft::eraftpb::{Message, MessageType};
use rusd_messages::Seldom;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::{Fatal, Index, MemberId, Term, fatal};
use std::sync::LazyLock;

impl Raft {
    /// Performs one effect; true if it was a write that is done already.
    pub(super) fn perform(&mut self, effect: Effect, context: &mut Context<Self>) -> bool {
        match effect {
            Effect::Append(append) => {
                let ready = append.ready;
                if self.write(append) {
                    self.core.persisted(ready);
                    self.yield_thread(context);
                    return true;
                }
            }
            Effect::Apply(apply) => {
                if self.links.apply.deliver(apply).is_err() {
                    panic!("the state machine stopped before Raft");
                }
            }
            Effect::RoleChanged(changed) => {
                for port in &self.links.role_changed {
                    // Role changes are rare, and an actor that has stopped does not need them.
                    let _stopped = port.deliver(changed);
                }
            }
            Effect::Transferred(reply) => reply.send(Ok(())),
            Effect::LostData(lost) => {
                let error = self.writer.lost_data(self.core.loss_note(lost));
                fatal(Fatal::TAKING_PART, &error)
            }
            Effect::Send(messages) => self.send(messages),
            Effect::Stopped(reply) => {
                self.thread.take().into_iter().for_each(WriterThread::stop);
                self.deferring.close();
                self.stopped.0 = Some(reply);
                context.stop();
            }
        }
        false
    }

    /// True if the batch is durable already.
    fn write(&mut self, append: Append) -> bool {
        let Some(thread) = &self.thread else {
            return false;
        };
        match self.core.write_mode(&append) {
            WriteMode::Inline => {
                self.writer.write(&append).unwrap_or_else(|it| failed(&it));
                true
            }
            WriteMode::Awaited => thread.append_and_wait(append),
            WriteMode::Queued => {
                thread.append(append);
                false
            }
        }
    }

    /// What a full queue refuses is reported to the core.
    fn send(&mut self, mut messages: Vec<Message>) {
        metrics::PEER_MESSAGES_SENT.inc_by(messages.len() as u64);
        let is_snapshot = |it: &mut Message| it.get_msg_type() == MessageType::MsgSnapshot;
        for message in messages.extract_if(.., is_snapshot) {
            let member = MemberId(message.to);
            let wanted = SendSnapshot {
                member,
                term: Term(message.term),
                log_begins_after: Index(message.get_snapshot().get_metadata().index),
            };
            // Asked for again after the next heartbeat.
            if self.links.send_snapshot.tell(wanted).is_err() {
                self.core.snapshot_sent(member, false);
            }
        }
        let messages = messages.into_iter().map(wire::sent).collect();
        for member in self.links.outbox.post(messages) {
            self.core.unreachable(member);
            // Without a stream, the member may only be unknown to the outbox.
            if self.links.outbox.has_stream(member)
                && let Some(times) = DROPS.due("full", 1)
            {
                tracing::warn!(
                    "remote-peer-id" = %member, times,
                    "dropped internal Raft message since sending buffer is full"
                );
            }
        }
    }
}

static DROPS: LazyLock<Seldom> = LazyLock::new(Seldom::default);
