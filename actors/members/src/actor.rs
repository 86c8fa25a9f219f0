//! The shell: passes messages and published facts to the core, and performs its effects.

use crate::core::{Core, Effect, Facts, Purpose};
use crate::modes::ModeFacts;
use crate::nospace::Space;
use crate::{metrics, participation, report};
use actix::{Actor, ActorContext, Context};
use rusd_messages::cells::connections::Connections;
use rusd_messages::leadership::Joined;
use rusd_messages::members::{MembersChanged, RaiseAlarm};
use rusd_messages::participation::{FormerPeer, PeerVerdict, Ruling, Verdict};
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{Pending, Port, Proposer, RaftStatus, Reply, RoleChanged, Stop, receive};
use rusd_proto::ApplyResult;
use std::sync::Arc;
use std::task::Wake;

/// What the members actor sends to and reads.
pub struct Links {
    /// Takes its proposals to the log.
    pub proposer: Proposer,
    /// Raft.
    pub rulings: Port<Ruling>,
    /// The transport, which answers each poll with a [`PeerVerdict`].
    pub poll: Port<FormerPeer>,
    /// The leadership actor.
    pub leadership: Port<Joined>,
    /// Answered once this member has published itself through the log, and so can serve.
    pub joined: Reply<()>,
    /// Answered when this member learns of its removal, and must stop serving clients.
    pub removed: Reply<()>,
    /// Answered after that, when the process may exit.
    pub exit: Reply<()>,
    /// What Raft publishes.
    pub raft: Arc<RaftStatus>,
    /// The connected peers, and their versions.
    pub connections: Arc<Connections>,
    /// Reads the published size of the store. It must not block.
    pub space: Box<dyn Fn() -> Space + Send>,
    /// Reads the published apply modes. It must not block.
    pub modes: Box<dyn Fn() -> ModeFacts + Send>,
}

/// The actor.
pub struct Members {
    ticker: Ticker,
    core: Core,
    links: Links,
    /// One for each subject, and those that a change of leader has left uncertain, until they are timed out.
    proposed: Vec<(Purpose, Pending<ApplyResult>)>,
}

impl Actor for Members {
    type Context = Context<Self>;
}

/// A connection to a peer has begun or ended.
pub(crate) struct ConnectionsChanged;

/// Sends [`ConnectionsChanged`].
pub(crate) struct Notifier(pub(crate) Port<ConnectionsChanged>);

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        let _one_is_queued = self.0.tell(ConnectionsChanged);
    }
}

fn answer(reply: &mut Reply<()>) {
    std::mem::replace(reply, Reply::ignored()).send(());
}

impl Members {
    pub(crate) fn new(core: Core, links: Links) -> Self {
        Self {
            ticker: Ticker::default(),
            core,
            links,
            proposed: Vec::new(),
        }
    }

    fn facts(&self) -> Facts {
        Facts {
            connections: self.links.connections.all(),
            modes: (self.links.modes)(),
            space: (self.links.space)(),
            was_admitted: self.links.raft.vetted.read(|it| it.was_admitted),
        }
    }

    /// Passes an input and the outcomes of proposals to the core, and performs its effects.
    fn turn(&mut self, input: impl FnOnce(&mut Core)) {
        input(&mut self.core);
        self.proposed.retain_mut(|(purpose, pending)| {
            let error = match pending.now() {
                None => return true,
                Some(Ok(applied)) => applied.err().map(|it| it.to_string()),
                Some(Err(dropped)) => Some(dropped.to_string()),
            };
            self.core.finished(purpose, error);
            false
        });
        for effect in self.core.effects() {
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: Effect) {
        let links = &mut self.links;
        match effect {
            Effect::Propose(purpose, request, term) => {
                let proposed = match term {
                    Some(term) => links.proposer.propose_in(term, *request),
                    None => links.proposer.propose(*request),
                };
                match proposed {
                    Ok(pending) => self.proposed.push((purpose, pending)),
                    Err(error) => self.core.finished(&purpose, Some(error.to_string())),
                }
            }
            Effect::Joined => {
                let _stopped = links.leadership.deliver(Joined);
                answer(&mut links.joined);
            }
            Effect::Participate(participation::Effect::Rule(ruling)) => {
                let _stopped = links.rulings.deliver(ruling);
            }
            Effect::Participate(participation::Effect::Poll(former)) => {
                let (peer, verdict) = (former.id, Verdict::NoObjection);
                if links.poll.tell(former).is_err() {
                    self.core.participation.heard(PeerVerdict { peer, verdict });
                }
            }
            Effect::Participate(participation::Effect::Removed(by)) => {
                report::removed(by);
                answer(&mut links.removed);
            }
            Effect::Participate(participation::Effect::Delayed(by)) => report::exit_delayed(&by),
            Effect::Participate(participation::Effect::Exit) => answer(&mut links.exit),
        }
    }
}

impl Ticking for Members {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        let facts = self.facts();
        self.turn(|core| core.tick(now_ms, &facts));
    }

    fn next_tick_ms(&self) -> Option<u64> {
        match self.proposed.is_empty() && self.core.is_settled() {
            true => self.core.participation.next_tick_ms(),
            false => Some(0),
        }
    }

    /// A start waits for the first proposal.
    fn period_ms(&self) -> u64 {
        if self.core.has_joined() { 50 } else { 10 }
    }
}

receive! { ticking Members:
    MembersChanged => |actor, changed, context| {
        metrics::show(actor.core.published(), &changed.published);
        changed.alarms.iter().for_each(|it| metrics::alarm(it, &changed.published));
        let facts = actor.facts();
        actor.turn(|core| core.changed(changed, &facts));
    };
    ConnectionsChanged => |actor, _changed, context| {
        let facts = actor.facts();
        actor.turn(|core| core.connected(&facts));
    };
    RaiseAlarm => |actor, raise, context| actor.turn(|core| core.raise(raise));
    PeerVerdict => |actor, verdict, context| {
        let is_logged = actor.links.raft.vetted.read(|it| it.has_own_removal);
        actor.core.participation.logged_removal(is_logged);
        actor.turn(|core| core.heard(verdict));
    };
    RoleChanged => |actor, changed, context| actor.turn(|core| core.role(&changed));
    Stop => |actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
