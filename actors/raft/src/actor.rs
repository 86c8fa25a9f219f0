//! The shell: receives messages, drives the core, performs its effects.
//!
//! The mailbox is drained before the core is driven: a handler only notes its input and schedules one drive, which
//! actix runs after everything that is queued. So whatever arrived while a write was in flight goes into one
//! batch. A flood would put that off without end, so the core is also driven after so many inputs or bytes.

use crate::core::{Core, Effect};
use crate::limits;
use crate::log::LogWriter;
use crate::log::writer::failed;
use crate::report::Report;
use crate::start::{Connect, RaftConfig};
use crate::wire;
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use raft::eraftpb::{Message, MessageType};
use rusd_messages::peers::SendSnapshot;
use rusd_messages::{Index, MemberId, Term, fatal};

/// What is closed when the actor stops.
struct Running {
    core: Core,
    writer: LogWriter,
}

/// Do what the inputs so far have made possible.
struct Drive;

impl actix::Message for Drive {
    type Result = ();
}

/// The actor. See the module.
pub(crate) struct Raft {
    /// None once stopped.
    running: Option<Running>,
    connected: Option<Connect>,
    effects: Vec<Effect>,
    inputs: usize,
    input_bytes: usize,
    scheduled: bool,
    report: Report,
    config: RaftConfig,
    pub(crate) lease: Option<crate::lease_inputs::LeaseInputs>,
}

impl Actor for Raft {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // Every sender keeps its own count; the mailbox must never be what refuses.
        context.set_mailbox_capacity(limits::PROPOSE_QUEUE);
    }
}

impl Raft {
    pub(crate) fn new(core: Core, writer: LogWriter, config: RaftConfig) -> Self {
        Self {
            running: Some(Running { core, writer }),
            connected: None,
            effects: Vec::new(),
            inputs: 0,
            input_bytes: 0,
            scheduled: false,
            report: Report::default(),
            config,
            lease: None,
        }
    }

    /// Gives the core an input that counts for `bytes`, and sees to it that the core is driven.
    pub(crate) fn input(
        &mut self,
        bytes: usize,
        context: &mut Context<Self>,
        give: impl FnOnce(&mut Core),
    ) {
        let Some(running) = &mut self.running else {
            return;
        };
        give(&mut running.core);
        self.inputs += 1;
        self.input_bytes += bytes;
        if self.inputs >= limits::DRIVE_INPUTS_MAX || self.input_bytes >= limits::DRIVE_BYTES_MAX {
            self.drive(context);
        } else if !self.scheduled {
            self.scheduled = true;
            context.notify(Drive);
        }
    }

    fn drive(&mut self, context: &mut Context<Self>) {
        self.inputs = 0;
        self.input_bytes = 0;
        if self.connected.is_none() {
            return;
        }
        let mut effects = std::mem::take(&mut self.effects);
        while let Some(running) = &mut self.running {
            running.core.drive(&mut effects);
            self.report.publish(running.core.counts());
            let mut written_inline = false;
            for effect in effects.drain(..) {
                written_inline |= self.perform(effect, context);
            }
            if !written_inline {
                break;
            }
        }
        self.effects = effects;
    }

    /// Performs one effect; true if it was a write that is done already.
    fn perform(&mut self, effect: Effect, context: &mut Context<Self>) -> bool {
        let (Some(running), Some(connected)) = (&mut self.running, &self.connected) else {
            return false;
        };
        match effect {
            Effect::Append(append) => {
                if running.core.may_wait_for_disk()
                    && append.fits_inline(self.config.inline_bytes_max)
                {
                    if let Err(error) = running.writer.write(&append) {
                        failed(&error);
                    }
                    running.core.persisted(append.ready);
                    return true;
                }
                connected.thread.append(append);
            }
            Effect::Apply(apply) => {
                if connected.links.apply.deliver(apply).is_err() {
                    panic!("the state machine has ended before Raft");
                }
            }
            Effect::RoleChanged(changed) => {
                for port in &connected.links.role_changed {
                    // Rare, and whoever has stopped already need not know.
                    let _stopped = port.deliver(changed);
                }
            }
            Effect::LostData(lost) => {
                let error = running.writer.lost_data(lost.to_string());
                fatal("taking part in the cluster", &error)
            }
            Effect::Send(mut messages) => {
                let is_snapshot =
                    |message: &mut Message| message.get_msg_type() == MessageType::MsgSnapshot;
                for message in messages.extract_if(.., is_snapshot) {
                    let member = MemberId(message.to);
                    let wanted = SendSnapshot {
                        member,
                        term: Term(message.term),
                        log_begins_after: Index(message.get_snapshot().get_metadata().index),
                    };
                    // Asked for again after the next heartbeat.
                    if connected.links.send_snapshot.tell(wanted).is_err() {
                        running.core.snapshot_sent(member, false);
                    }
                }
                let messages = messages.into_iter().map(wire::sent).collect();
                for member in connected.links.outbox.post(messages) {
                    running.core.unreachable(member);
                }
            }
            Effect::Stopped(reply) => {
                let thread = self.connected.take().map(|connected| connected.thread);
                if let Some(thread) = thread {
                    thread.stop();
                }
                self.running = None;
                reply.send(());
                context.stop();
            }
        }
        false
    }
}

impl Handler<Connect> for Raft {
    type Result = ();

    fn handle(&mut self, connect: Connect, context: &mut Context<Self>) {
        self.connected = Some(connect);
        self.drive(context);
    }
}

impl Handler<Drive> for Raft {
    type Result = ();

    fn handle(&mut self, _: Drive, context: &mut Context<Self>) {
        self.scheduled = false;
        self.drive(context);
    }
}
