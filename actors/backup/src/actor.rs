//! The shell: samples the member at each tick, and passes jobs and outcomes between the core and the workers.

use crate::core::{Core, Effect};
use crate::job::{Job, Outcome};
use crate::metrics::Report;
use crate::worker::Member;
use actix::{Actor, ActorContext, Context};
use rusd_messages::{Reply, Stop, Tick, receive};
use std::sync::Arc;

/// How long a stopping member waits for its last upload.
const STOP_TIMEOUT_MS: u64 = 3_000;

pub(crate) struct Backup {
    pub core: Core,
    pub member: Arc<dyn Member + Send + Sync>,
    /// The queues of the worker threads. The core has at most one job in each. Dropping them ends the threads.
    pub quick: flume::Sender<Job>,
    pub slow: flume::Sender<Job>,
    pub report: Report,
    /// The reply to `Stop`, and its deadline.
    pub stopping: Option<(Reply<()>, u64)>,
}

impl Actor for Backup {
    type Context = Context<Self>;
}

impl Backup {
    fn tick(&mut self) {
        let sample = self.member.sample();
        self.core.tick(self.member.now_ms(), sample);
        self.report.publish(self.core.status(), sample.mark.time_ms);
    }

    fn perform(&mut self, context: &mut Context<Self>) {
        for effect in self.core.effects() {
            match effect {
                Effect::Hold(index) => self.member.hold(index),
                Effect::Run(job) => {
                    let queue = if job.is_slow() {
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

receive! { Backup:
    Tick => |actor, tick, context| {
        actor.tick();
        actor.perform(context);
    };
    Outcome => |actor, outcome, context| {
        actor.tick();
        actor.core.done(outcome);
        actor.perform(context);
    };
    Stop => |actor, stop, context| {
        actor.tick();
        actor.core.stop();
        actor.stopping = Some((stop.reply, actor.member.now_ms() + STOP_TIMEOUT_MS));
        actor.perform(context);
    };
}
