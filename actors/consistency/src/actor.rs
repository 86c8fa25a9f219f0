//! The shell: passes messages to the core, and its effects to the transport and to Raft.

mod ticking;

use crate::checker::{Check, Checker, Effect, alarm_request};
use crate::start::Links;
use actix::{Actor, ActorContext, Context, Handler};
use rusd_messages::consistency::{Collect, Collected};
use rusd_messages::members::MembersChanged;
use rusd_messages::participation::Ruling;
use rusd_messages::ticker::Ticker;
use rusd_messages::{Pending, Reply, RoleChanged, Stop, receive};
use tracing::warn;

pub(crate) struct Consistency {
    ticker: Ticker,
    checker: Checker,
    links: Option<Links>,
    /// At most one for each check.
    collecting: Vec<(Check, Pending<Collected>)>,
}

impl Actor for Consistency {
    type Context = Context<Self>;
}

pub(crate) struct Connect(pub(crate) Links);

impl actix::Message for Connect {
    type Result = ();
}

impl Handler<Connect> for Consistency {
    type Result = ();

    fn handle(&mut self, Connect(links): Connect, _: &mut Context<Self>) {
        self.links = Some(links);
    }
}

impl Consistency {
    pub(crate) fn new(checker: Checker) -> Self {
        Self {
            ticker: Ticker::default(),
            checker,
            links: None,
            collecting: Vec::new(),
        }
    }

    fn run_checks(&mut self, now_ms: u64) {
        let Some(links) = &self.links else { return };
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

receive! { ticking Consistency:
    MembersChanged => |actor, changed, context| actor.checker.changed(changed.published);
    RoleChanged => |actor, role, context| actor.checker.leader(role.leader);
    Stop => |actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
