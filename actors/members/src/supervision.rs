//! The shell around the cores [`Participation`], [`Clearing`] and [`Following`]: performs their effects.

use crate::actor::Members;
use crate::modes::{Following, ModeFacts, Step};
use crate::nospace::{Clearing, Space};
use crate::participation::{Effect, Participation};
use crate::{Links, MembersConfig, Proposal, report};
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
    /// Reads the published apply modes. It must not block.
    pub modes: Box<dyn Fn() -> ModeFacts + Send>,
}

/// The cores and their links. Sent to the actor once.
pub(crate) struct Supervision {
    pub(crate) participation: Participation,
    clearing: Clearing,
    /// The request that clears a member's NOSPACE, while it is in flight.
    disarming: Option<(MemberId, Pending<ApplyResult>)>,
    following: Following,
    /// The entry that sets the apply mode, while it is in flight.
    switching: Option<Pending<ApplyResult>>,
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
            following: Following::default(),
            switching: None,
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

    /// Proposes the apply mode that the cluster should have. The member has joined.
    pub(crate) fn follow_modes(
        &mut self,
        now_ms: u64,
        config: &MembersConfig,
        published: &Published,
        links: &Links,
    ) {
        // The state shows whether it has succeeded.
        if self.switching.as_mut().is_none_or(|it| it.now().is_some()) {
            self.switching = None;
            self.following.finished();
        }
        let own = (config.member, (self.links.modes)());
        match self
            .following
            .tick(now_ms, own, published, &links.connections.all())
        {
            Some(Step::Propose(mode)) => {
                let mut request = Proposal::Publish.request(config, &published.members);
                mode.attach(&mut request);
                self.switching = links.proposer.propose(request).ok();
            }
            Some(Step::Warn(releases)) => report::patches_disagree(&releases),
            None => {}
        }
    }

    /// Whether nothing waits for a tick.
    pub(crate) fn is_settled(&self) -> bool {
        self.participation.is_settled()
            && self.disarming.is_none()
            && self.switching.is_none()
            && !(self.links.modes)().modes.is_assumed
    }

    /// Time has passed.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        (own, leads): (MemberId, bool),
        published: &Published,
        proposer: &Proposer,
    ) {
        self.participation.tick(now_ms);
        if let Some((member, pending)) = &mut self.disarming
            && let Some(answer) = pending.now()
        {
            let member = *member;
            self.disarming = None;
            self.clearing.finished();
            match answer {
                Ok(Ok(_)) if member != own => report::cleared_for_removed(member),
                Ok(Ok(_)) => report::cleared((self.links.space)().used_bytes),
                Ok(Err(error)) => report::not_cleared(&error),
                Err(dropped) => report::not_cleared(&dropped),
            }
        }
        let clearing = &mut self.clearing;
        let of_removed = leads.then(|| clearing.tick_removed(now_ms, published));
        let due = of_removed.flatten().or_else(|| {
            Some((
                own,
                clearing.tick(own, now_ms, published, &self.links.space)?,
            ))
        });
        if let Some((member, request)) = due {
            match proposer.propose(request) {
                Ok(pending) => self.disarming = Some((member, pending)),
                Err(error) => {
                    self.clearing.finished();
                    report::not_cleared(&error);
                }
            }
        }
    }
}
