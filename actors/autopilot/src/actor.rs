//! The shell around the core [`Autopilot`].

use crate::core::{Autopilot, Effect, Input, Refusal, Report, View};
use actix::{Actor, ArbiterHandle};
use rusd_messages::{Port, Reply, receive};
use rusd_proto::rusdpb::{MembershipIntent, MembershipStatus};
use tracing::{info, warn};

/// Each peer reports three times per election timeout.
const QUEUE: usize = 256;
/// An unchanged reason for waiting is logged again after this time.
const REPEAT_MS: u64 = 30_000;
/// A shorter wait is not logged, and reasons are logged no more often than this.
const QUIET_MS: u64 = 1_000;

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
    /// The last reason for waiting that was logged, and when.
    logged: Option<(String, u64)>,
}

impl Actor for Pilot {
    type Context = actix::Context<Self>;
}

receive! { Pilot:
    PilotMessage => |pilot, message, context| pilot.receive(message);
}

/// Starts the actor.
pub fn start(arbiter: &ArbiterHandle, core: Autopilot, links: PilotLinks) -> Port<PilotMessage> {
    let address = Pilot::start_in_arbiter(arbiter, move |_| Pilot::new(core, links));
    Port::new("membership", QUEUE, &address)
}

fn log_decision(decision: &str) {
    info!(decision, "membership decision");
}

impl Pilot {
    fn new(core: Autopilot, links: PilotLinks) -> Self {
        Self {
            core,
            links,
            logged: None,
        }
    }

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
        let failure = self.core.failure().map(str::to_owned);
        let Some(reason) = failure.clone().or(self.core.report().waiting) else {
            self.logged = None;
            return;
        };
        match &self.logged {
            None if failure.is_none() => return self.logged = Some((String::new(), now_ms)),
            Some((_, at_ms)) if failure.is_none() && now_ms < at_ms + QUIET_MS => return,
            Some((last, at_ms)) if *last == reason && now_ms < at_ms + REPEAT_MS => return,
            _ if failure.is_some() => warn!(reason, "a membership step failed; it is retried"),
            Some((last, _)) if *last == reason => warn!(reason, "waiting for the cluster"),
            _ => info!(reason, "waiting for the cluster"),
        }
        self.logged = Some((reason, now_ms));
    }
}
