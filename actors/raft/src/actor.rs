//! The shell: receives messages, drives the core, performs its effects.
//!
//! The mailbox is drained before the core is driven: a handler only notes its input and schedules one drive, which
//! actix runs after everything that is queued. So whatever arrived while a write was in flight goes into one
//! batch. A flood would put that off without end, so the core is also driven after so many inputs or bytes.

mod ticking;
mod transfers;

use crate::core::{Core, Effect};
use crate::limits;
use crate::report::Report;
use crate::sending;
use crate::start::{Connect, RaftConfig, Running};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use rusd_messages::fatal;
use rusd_messages::ticker::{Ticker, Ticking};

/// Do what the inputs so far have made possible.
struct Drive;

impl actix::Message for Drive {
    type Result = ();
}

/// The actor. See the module.
pub(crate) struct Raft {
    ticker: Ticker,
    /// None once stopped.
    running: Option<Running>,
    connected: Option<Connect>,
    effects: Vec<Effect>,
    inputs: usize,
    input_bytes: usize,
    inputs_since_yield: usize,
    scheduled: bool,
    report: Report,
    config: RaftConfig,
    /// The room that received entries take on their connections. While it is withheld, no more of them are read.
    pub(crate) withheld: Vec<tokio::sync::OwnedSemaphorePermit>,
    pub(crate) peers: crate::peer_inputs::PeerInputs,
    pub(crate) transfers: transfers::Transfers,
}

impl Actor for Raft {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // Every sender keeps its own count; the mailbox must never be what refuses.
        context.set_mailbox_capacity(limits::PROPOSE_QUEUE);
    }
}

impl Raft {
    pub(crate) fn new(running: Running, config: RaftConfig) -> Self {
        Self {
            ticker: Ticker::default(),
            running: Some(running),
            connected: None,
            effects: Vec::new(),
            inputs: 0,
            input_bytes: 0,
            inputs_since_yield: 0,
            scheduled: false,
            report: Report::default(),
            config,
            withheld: Vec::new(),
            peers: Default::default(),
            transfers: Default::default(),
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
        running.deferring.give(&mut running.core);
        give(&mut running.core);
        self.inputs_since_yield += 1;
        if self.inputs_since_yield >= limits::YIELD_INPUTS_MAX {
            self.yield_thread(context);
        }
        self.inputs += 1;
        self.input_bytes += bytes;
        if self.inputs >= limits::DRIVE_INPUTS_MAX || self.input_bytes >= limits::DRIVE_BYTES_MAX {
            self.drive(context);
        } else if !self.scheduled {
            self.scheduled = true;
            context.notify(Drive);
        }
    }

    /// Lets the thread read the sockets of other members. actix leaves it only when the mailbox is empty, and the
    /// mailbox fills again during each write.
    fn yield_thread(&mut self, context: &mut Context<Self>) {
        self.inputs_since_yield = 0;
        context.wait(actix::fut::wrap_future(tokio::task::yield_now()));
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
            if !running.core.is_backlogged() {
                self.withheld.clear();
            }
            self.report.publish(running.core.counts());
            let mut has_new_input = running.deferring.update(&mut running.core);
            sending::join_sends(&mut effects);
            for effect in effects.drain(..) {
                has_new_input |= self.perform(effect, context);
            }
            if !has_new_input {
                break;
            }
        }
        self.effects = effects;
        self.transfers.reply();
    }

    /// Performs one effect; true if it was a write that is done already.
    fn perform(&mut self, effect: Effect, context: &mut Context<Self>) -> bool {
        let (Some(running), Some(connected)) = (&mut self.running, &self.connected) else {
            return false;
        };
        match effect {
            Effect::Append(append) => {
                if running.write(append, &connected.thread, self.config) {
                    self.yield_thread(context);
                    return true;
                }
            }
            Effect::Apply(apply) => {
                if connected.links.apply.deliver(apply).is_err() {
                    panic!("the state machine stopped before Raft");
                }
            }
            Effect::RoleChanged(changed) => {
                for port in &connected.links.role_changed {
                    // Rare, and whoever has stopped already need not know.
                    let _stopped = port.deliver(changed);
                }
            }
            Effect::LostData(lost) => {
                let error = running.writer.lost_data(running.core.loss_note(lost));
                fatal(rusd_messages::Fatal::TAKING_PART, &error)
            }
            Effect::Send(messages) => sending::send(messages, &connected.links, &mut running.core),
            Effect::Stopped(reply) => {
                let thread = self.connected.take().map(|connected| connected.thread);
                if let Some(thread) = thread {
                    thread.stop();
                }
                self.running.take().inspect(|it| it.deferring.close());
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
        self.timed(context, |raft, context| {
            raft.scheduled = false;
            raft.drive(context);
        });
    }
}
