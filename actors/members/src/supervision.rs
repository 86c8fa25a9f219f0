//! The shell around the cores [`Participation`] and [`Clearing`]: performs their effects.

use crate::actor::Members;
use crate::nospace::{Clearing, Space};
use crate::participation::{Effect, Participation};
use crate::report;
use rusd_messages::participation::{FormerPeer, PeerVerdict, Ruling, Verdict};
use rusd_messages::{MemberId, Pending, Port, Proposer, Published, Reply};
use rusd_proto::ApplyResult;

/// What the members actor needs to supervise this member.
pub struct SupervisionLinks {
    /// Raft.
    pub raft: Port<Ruling>,
    /// The transport, which answers each poll with a [`PeerVerdict`].
    pub poll: Port<FormerPeer>,
    /// Answered when this member learns of its removal, and must stop serving clients.
    pub removed: Reply<()>,
    /// Answered after that, when the process may exit.
    pub exit: Reply<()>,
    /// Reads the published size of the store. It must not block.
    pub space: Box<dyn Fn() -> Space + Send>,
}

/// The cores and their links. Sent to the actor once.
pub(crate) struct Supervision {
    pub(crate) participation: Participation,
    clearing: Clearing,
    /// The request that clears NOSPACE, while it is in flight.
    disarming: Option<Pending<ApplyResult>>,
    links: SupervisionLinks,
}

impl actix::Message for Supervision {
    type Result = ();
}

impl actix::Handler<Supervision> for Members {
    type Result = ();

    fn handle(&mut self, supervision: Supervision, _: &mut actix::Context<Self>) {
        self.supervision = Some(supervision);
    }
}

impl Supervision {
    pub(crate) fn new(participation: Participation, links: SupervisionLinks) -> Self {
        Self {
            participation,
            clearing: Clearing::default(),
            disarming: None,
            links,
        }
    }

    /// Performs what [`Participation`] has decided. True if this member may serve.
    pub(crate) fn turn(&mut self) -> bool {
        let answer = |reply: &mut Reply<()>| std::mem::replace(reply, Reply::ignored()).send(());
        for effect in self.participation.effects() {
            match effect {
                // Raft refuses it only after it has stopped.
                Effect::Rule(ruling) => drop(self.links.raft.deliver(ruling)),
                Effect::Poll(former) => {
                    let (peer, verdict) = (former.id, Verdict::NoObjection);
                    if self.links.poll.tell(former).is_err() {
                        self.participation.heard(PeerVerdict { peer, verdict });
                    }
                }
                Effect::Removed(by) => {
                    report::removed(by);
                    answer(&mut self.links.removed);
                }
                Effect::Exit => answer(&mut self.links.exit),
            }
        }
        self.participation.is_admitted()
    }

    /// Time has passed.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        own: MemberId,
        published: &Published,
        proposer: &Proposer,
    ) {
        self.participation.tick(now_ms);
        if let Some(answer) = self.disarming.as_mut().and_then(Pending::now) {
            self.disarming = None;
            self.clearing.finished();
            match answer {
                Ok(Ok(_)) => report::cleared((self.links.space)().used_bytes),
                Ok(Err(error)) => report::not_cleared(&error),
                Err(dropped) => report::not_cleared(&dropped),
            }
        }
        if let Some(request) = self
            .clearing
            .tick(own, now_ms, published, &self.links.space)
        {
            match proposer.propose(request) {
                Ok(pending) => self.disarming = Some(pending),
                Err(error) => {
                    self.clearing.finished();
                    report::not_cleared(&error);
                }
            }
        }
    }
}
