//! The shell: samples the member at each tick, and passes jobs and outcomes between the core and the workers.

use crate::core::{Core, Effect};
use crate::job::{Job, Outcome, Proof, Proved};
use crate::metrics::Report;
use crate::worker::Member;
use actix::{Actor, ActorContext, Context};
use rusd_messages::backup::BackUp;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{Reply, Stop, receive};
use std::sync::Arc;

/// A sample that took longer than this is taken again, because the delay would look like a step of the wall clock.
const SAMPLE_MS_MAX: u64 = 100;
/// How long a stopping member waits for its last upload.
const STOP_TIMEOUT_MS: u64 = 3_000;

/// The actor.
pub struct Backup {
    pub(crate) ticker: Ticker,
    pub(crate) interval_ms: u64,
    pub(crate) core: Core,
    pub(crate) member: Arc<dyn Member + Send + Sync>,
    /// The queues of the worker threads. The core has at most one job in each. Dropping them ends the threads.
    pub(crate) quick: flume::Sender<Box<Job>>,
    pub(crate) slow: flume::Sender<Box<Job>>,
    pub(crate) proofs: flume::Sender<Proof>,
    pub(crate) report: Report,
    /// The reply to `Stop`, and its deadline.
    pub(crate) stopping: Option<(Reply<()>, u64)>,
}

/// What a worker thread has done.
pub(crate) enum Done {
    Job(Box<Outcome>),
    Proof(rusd_backup_archive::Result<Proved>),
}

impl Actor for Backup {
    type Context = Context<Self>;
}

impl Backup {
    fn sample(&mut self) {
        for _ in 0..3 {
            let (before_ms, sample) = (self.member.now_ms(), self.member.sample());
            let now_ms = self.member.now_ms();
            if now_ms <= before_ms + SAMPLE_MS_MAX {
                return self.core.tick(now_ms, sample, self.member.surroundings());
            }
        }
    }

    fn perform(&mut self, context: &mut Context<Self>) {
        self.report.publish(self.core.status(), self.core.health());
        if let Some(proof) = self.core.proof() {
            let _ended = self.proofs.try_send(proof);
        }
        for effect in self.core.effects() {
            match effect {
                Effect::Hold(index) => self.member.hold(index),
                Effect::Run(job) => {
                    let queue = if job.task.is_slow() {
                        &self.slow
                    } else {
                        &self.quick
                    };
                    // A worker ends early only by a panic, which ends the process.
                    let _ended = queue.try_send(job);
                }
            }
        }
        let (has_stopped, now_ms) = (self.core.has_stopped(), self.member.now_ms());
        let is_over =
            |(_, deadline_ms): &mut (Reply<()>, u64)| has_stopped || now_ms >= *deadline_ms;
        if let Some((reply, _)) = self.stopping.take_if(is_over) {
            reply.send(());
            context.stop();
        }
    }
}

impl Ticking for Backup {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, _: u64, context: &mut Context<Self>) {
        self.sample();
        self.perform(context);
    }

    fn next_tick_ms(&self) -> Option<u64> {
        Some(0)
    }

    /// This is the resolution of a restore to a time.
    fn period_ms(&self) -> u64 {
        self.interval_ms.clamp(10, 100)
    }
}

receive! { ticking Backup:
    Done => |actor, done, context| {
        actor.sample();
        match done {
            Done::Job(outcome) => actor.core.done(*outcome),
            Done::Proof(result) => actor.core.proved(result),
        }
        actor.perform(context);
    };
    BackUp => |actor, asked, context| {
        actor.sample();
        asked.reply.send(actor.core.order(asked.order));
        actor.perform(context);
    };
    Stop => |actor, stop, context| {
        actor.sample();
        actor.core.stop();
        actor.stopping = Some((stop.reply, actor.member.now_ms() + STOP_TIMEOUT_MS));
        actor.perform(context);
    };
}
