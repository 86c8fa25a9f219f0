//! The shell: passes messages to the core, and its effects to the transport and to Raft.

use crate::checker::{Check, Checker, Effect, alarm_request};
use actix::{Actor, ActorContext, Context};
use rusd_messages::consistency::{Collect, Collected};
use rusd_messages::members::MembersChanged;
use rusd_messages::participation::Ruling;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{Pending, Port, Proposer, Reply, RoleChanged, Stop, receive};
use tracing::warn;

/// What the consistency actor sends to.
#[derive(Clone, Debug)]
pub struct Links {
    /// The transport.
    pub collect: Port<Collect>,
    /// Raft, for the result of the check after a restore.
    pub raft: Port<Ruling>,
    /// Takes alarms to the log.
    pub proposer: Proposer,
}

/// The actor.
pub struct Consistency {
    ticker: Ticker,
    checker: Checker,
    links: Links,
    /// At most one for each check.
    collecting: Vec<(Check, Pending<Collected>)>,
}

impl Actor for Consistency {
    type Context = Context<Self>;
}

impl Consistency {
    pub(crate) fn new(checker: Checker, links: Links) -> Self {
        Self {
            ticker: Ticker::default(),
            checker,
            links,
            collecting: Vec::new(),
        }
    }

    fn run_checks(&mut self, now_ms: u64) {
        let links = &self.links;
        self.checker.tick(now_ms);
        self.collecting.retain_mut(|(check, pending)| {
            let Some(answer) = pending.now() else {
                return true;
            };
            self.checker.collected(*check, &answer.unwrap_or_default());
            false
        });
        for effect in self.checker.effects() {
            match effect {
                Effect::Collect(check, subject) => {
                    let (reply, pending) = Reply::channel();
                    // A refused request drops its reply, which the next tick finds.
                    drop(links.collect.tell(Collect { subject, reply }));
                    self.collecting.push((check, pending));
                }
                Effect::SameSnapshotAs(leader) => {
                    let _stopped = links.raft.deliver(Ruling::SameSnapshotAs(leader));
                }
                // If the proposal is lost, the next run finds the same difference.
                Effect::Alarm(member) => match links.proposer.propose(alarm_request(member)) {
                    Ok(_outcome) => {}
                    Err(error) => warn!(%error, %member, "cannot raise the CORRUPT alarm"),
                },
            }
        }
    }
}

impl Ticking for Consistency {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.run_checks(now_ms);
    }

    fn next_tick_ms(&self) -> Option<u64> {
        match self.collecting.is_empty() {
            true => self.checker.next_tick_ms(),
            false => Some(0),
        }
    }
}

receive! { ticking Consistency:
    MembersChanged => |actor, changed, context| actor.checker.changed(changed.published);
    RoleChanged => |actor, role, context| actor.checker.leader(role.leader);
    Stop => |actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
