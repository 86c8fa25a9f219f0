//! The shell around the core [`Autopilot`].

use crate::core::waits::{Wait, Waits};
use crate::core::{Autopilot, Effect, Input, Refusal, Report, View};
use actix::{Actor, ArbiterHandle};
use rusd_messages::{Mailbox, Port, Reply, receive};
use rusd_proto::rusdpb::{MembershipIntent, MembershipStatus};
use tracing::{info, warn};

/// Each peer reports three times per election timeout.
const QUEUE: usize = 256;

/// The intended names, and the intent to commit if they are new.
pub type Resized = Result<(Vec<String>, Option<MembershipIntent>), Refusal>;

/// What the actor receives.
#[derive(Debug)]
pub enum PilotMessage {
    /// For the core.
    Input(Input),
    /// Plans a resize.
    Resize {
        /// The cluster after a linearizable read.
        view: Box<View>,
        /// The number of members.
        size: usize,
        /// The list, if the operator has given one.
        members: Vec<String>,
        /// Takes the plan.
        reply: Reply<Resized>,
    },
    /// A resize has been committed.
    Decided(String),
}

/// What the actor sends to.
pub struct PilotLinks {
    /// Performs the effects. The core bounds those in flight.
    pub effects: Port<Effect>,
    /// Publishes the state after each input, before its effects. It must not block.
    pub publish: Box<dyn Fn(Report, MembershipStatus) + Send>,
}

struct Pilot {
    core: Autopilot,
    links: PilotLinks,
    waits: Waits,
}

impl Actor for Pilot {
    type Context = actix::Context<Self>;
}

receive! { Pilot:
    PilotMessage => |pilot, message, context| pilot.receive(message);
}

/// Starts the actor.
pub fn start(arbiter: &ArbiterHandle, core: Autopilot, links: PilotLinks) -> Port<PilotMessage> {
    let (mailbox, waits) = (Mailbox::default(), Waits::default());
    let port = mailbox.port("membership", QUEUE);
    mailbox.start(arbiter, Pilot { core, links, waits });
    port
}

fn log_decision(decision: &str) {
    info!(decision, "membership decision");
}

impl Pilot {
    fn receive(&mut self, message: PilotMessage) {
        match message {
            PilotMessage::Input(input) => self.turn(input),
            PilotMessage::Resize {
                view,
                size,
                members,
                reply,
            } => reply.send(self.core.resize(&view, size, &members)),
            PilotMessage::Decided(decision) => {
                log_decision(&decision);
                self.core.note_decision(decision);
            }
        }
    }

    fn turn(&mut self, input: Input) {
        if let Input::Tick(now_ms) = input {
            self.log_waiting(now_ms);
        }
        let effects = self.core.handle(input);
        (self.links.publish)(self.core.report(), self.core.status());
        for effect in effects {
            if let Effect::Decided(decision) = &effect {
                log_decision(decision);
            }
            // It is refused only while the process ends.
            let _ending = self.links.effects.deliver(effect);
        }
    }

    fn log_waiting(&mut self, now_ms: u64) {
        let (failure, waiting) = (self.core.failure(), self.core.report().waiting);
        let reason = failure.or(waiting.as_deref());
        let is_failure = failure.is_some() && !self.core.is_at_gate;
        match self.waits.tick(now_ms, reason, is_failure) {
            Some(Wait::Failed) => warn!(reason, "a membership step failed; it is retried"),
            Some(Wait::Lasting) => warn!(reason, "waiting for the cluster"),
            Some(Wait::New) => info!(reason, "waiting for the cluster"),
            None => {}
        }
    }
}
