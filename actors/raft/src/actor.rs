//! The shell: receives messages, drives the core, performs its effects.
//!
//! The mailbox is drained before the core is driven: a handler only notes its input and schedules one drive, which
//! actix runs after everything that is queued. So whatever arrived while a write was in flight goes into one
//! batch. A flood would put that off without end, so the core is also driven after so many inputs or bytes.

pub(crate) mod deferring;
mod effects;
mod inbox;
mod report;

use crate::core::{Core, Effect};
use crate::limits;
use crate::log::LogWriter;
use crate::log::writer::WriterThread;
use actix::{Actor, AsyncContext, Context, Handler};
use deferring::Deferring;
use report::Report;
use rusd_messages::cells::outbox::Outbox;
use rusd_messages::mvcc::Apply;
use rusd_messages::peers::SendSnapshot;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{Clock, Port, Reply, RoleChanged, yield_to_runtime};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// The neighbours of Raft.
#[derive(Clone, Debug)]
pub struct Links {
    /// Committed entries, for the state machine.
    pub apply: Port<Apply>,
    /// Those who act on leadership: lease timer, compactor, members.
    pub role_changed: Vec<Port<RoleChanged>>,
    /// Snapshots for members that the log does not reach.
    pub send_snapshot: Port<SendSnapshot>,
    /// Messages for other members.
    pub outbox: Arc<Outbox>,
    /// The clock that ticks are made from. It also times read rounds and read leases.
    pub clock: Clock,
}

/// Do what the inputs so far have made possible.
struct Drive;

impl actix::Message for Drive {
    type Result = ();
}

/// Sends the reply to `Stop` when it is dropped.
#[derive(Default)]
struct Stopped(Option<Reply<()>>);

impl Drop for Stopped {
    fn drop(&mut self) {
        if let Some(reply) = self.0.take() {
            reply.send(());
        }
    }
}

/// The Raft actor.
pub struct Raft {
    core: Core,
    links: Links,
    writer: LogWriter,
    /// None once stopped.
    thread: Option<WriterThread>,
    deferring: Deferring,
    ticker: Ticker,
    effects: Vec<Effect>,
    inputs: usize,
    input_bytes: usize,
    inputs_since_yield: usize,
    scheduled: bool,
    report: Report,
    /// The room that received entries take on their connections. While it is withheld, no more of them are read.
    withheld: Vec<OwnedSemaphorePermit>,
    /// It must be the last field, so that the log's files are closed before the reply.
    stopped: Stopped,
}

impl std::fmt::Debug for Raft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.core.fmt(f)
    }
}

impl Actor for Raft {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.drive(context);
    }
}

impl Raft {
    pub(crate) fn new(
        core: Core,
        (writer, thread): (LogWriter, WriterThread),
        deferring: Deferring,
        links: Links,
    ) -> Self {
        Self {
            core,
            links,
            writer,
            thread: Some(thread),
            deferring,
            ticker: Ticker::default(),
            effects: Vec::new(),
            inputs: 0,
            input_bytes: 0,
            inputs_since_yield: 0,
            scheduled: false,
            report: Report::default(),
            withheld: Vec::new(),
            stopped: Stopped::default(),
        }
    }

    /// Gives the core an input that counts for `bytes`, and sees to it that the core is driven.
    fn input(&mut self, bytes: usize, context: &mut Context<Self>, give: impl FnOnce(&mut Core)) {
        self.deferring.give(&mut self.core);
        give(&mut self.core);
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

    /// Lets the thread read the sockets of other members. The mailbox fills again during each write, and actix's own
    /// yield lets only the other actors run.
    fn yield_thread(&mut self, context: &mut Context<Self>) {
        self.inputs_since_yield = 0;
        context.wait(actix::fut::wrap_future(yield_to_runtime()));
    }

    fn drive(&mut self, context: &mut Context<Self>) {
        self.inputs = 0;
        self.input_bytes = 0;
        let mut effects = std::mem::take(&mut self.effects);
        while self.thread.is_some() {
            self.core.time_reads(|| self.links.clock.now_us());
            self.core.drive(&mut effects);
            if !self.core.is_backlogged() {
                self.withheld.clear();
            }
            self.report.publish(self.core.counts());
            let mut has_new_input = self.deferring.update(&mut self.core);
            for effect in effects.drain(..) {
                has_new_input |= self.perform(effect, context);
            }
            if !has_new_input {
                break;
            }
        }
        self.effects = effects;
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
