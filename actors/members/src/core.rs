//! The core of the actor: passes each input to the cores that need it, and collects what they decide.

use crate::modes::{Following, ModeFacts, Step};
use crate::nospace::{Clearing, Space};
use crate::participation::{self, Participation};
use crate::proposal::Proposal;
use crate::reconciler::{MembersConfig, Reconciler};
use crate::report;
use crate::waiting::Waiting;
use rusd_messages::cells::connections::Connection;
use rusd_messages::members::{MembersChanged, RaiseAlarm};
use rusd_messages::participation::{PeerVerdict, Verdict};
use rusd_messages::{MemberId, Published, Role, RoleChanged, Term};
use rusd_proto::etcdserverpb::InternalRaftRequest;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What other threads publish.
pub(crate) struct Facts {
    pub(crate) connections: BTreeMap<MemberId, Connection>,
    pub(crate) modes: ModeFacts,
    pub(crate) space: Space,
    /// Whether the log has an admission for this member.
    pub(crate) was_admitted: bool,
}

/// Why a request is proposed.
pub(crate) enum Purpose {
    Reconcile(Proposal),
    /// Clears a member's NOSPACE alarm. The number is the size of this member's store.
    Disarm(MemberId, u64),
    SetMode,
}

/// What the shell is to do.
pub(crate) enum Effect {
    /// Propose the request, only in the term if there is one. Pass the outcome to [`Core::finished`].
    Propose(Purpose, Box<InternalRaftRequest>, Option<Term>),
    Participate(participation::Effect),
    /// This member can serve. It comes once.
    Joined,
}

/// See the module.
pub(crate) struct Core {
    config: MembersConfig,
    pub(crate) participation: Participation,
    reconciler: Reconciler,
    clearing: Clearing,
    following: Following,
    waiting: Waiting,
    published: Arc<Published>,
    term: Term,
    leads: bool,
    has_joined: bool,
    /// The apply mode is only assumed, or an etcd member may return with a patch that needs another one.
    watches_modes: bool,
    effects: Vec<Effect>,
}

impl Core {
    pub(crate) fn new(config: MembersConfig, participation: Participation) -> Self {
        Self {
            participation,
            reconciler: Reconciler::new(config.clone()),
            clearing: Clearing::default(),
            following: Following::default(),
            waiting: Waiting::new(config.member),
            config,
            published: Arc::default(),
            term: Term::default(),
            leads: false,
            has_joined: false,
            watches_modes: false,
            effects: Vec::new(),
        }
    }

    pub(crate) fn published(&self) -> &Published {
        &self.published
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Whether nothing waits for a tick.
    pub(crate) fn is_settled(&self) -> bool {
        self.has_joined
            && !self.watches_modes
            && self.published.alarms.is_empty()
            && self.reconciler.is_settled()
            && self.participation.is_settled()
    }

    pub(crate) fn changed(
        &mut self,
        MembersChanged { published, alarms }: MembersChanged,
        facts: &Facts,
    ) {
        report::changes(&self.published, &published);
        alarms.iter().for_each(report::alarm);
        self.published = published.clone();
        self.waiting.published(&published);
        self.watch_modes(facts);
        if facts.was_admitted {
            self.participation.expect_foreign_starts();
        }
        self.participation.changed(published.clone());
        if let Err(too_old) = self.reconciler.changed(published) {
            report::refuse(too_old);
        }
    }

    pub(crate) fn role(&mut self, changed: &RoleChanged) {
        (self.term, self.leads) = (changed.term, changed.role == Role::Leader);
        self.reconciler.role(changed);
    }

    pub(crate) fn heard(&mut self, heard: PeerVerdict) {
        if heard.verdict == Verdict::Linked {
            self.reconciler.linked(heard.peer);
        }
        self.participation.heard(heard);
    }

    pub(crate) fn raise(&mut self, RaiseAlarm { alarm, reply }: RaiseAlarm) {
        self.reconciler.raise(alarm);
        self.waiting.wait(alarm, reply, &self.published);
    }

    pub(crate) fn connected(&mut self, facts: &Facts) {
        let versions =
            (facts.connections.iter()).filter_map(|(id, it)| Some((*id, it.version.parse().ok()?)));
        self.reconciler.connected(versions.collect());
        self.watch_modes(facts);
    }

    pub(crate) fn tick(&mut self, now_ms: u64, facts: &Facts) {
        self.connected(facts);
        self.reconciler.tick(now_ms);
        self.participation.tick(now_ms);
        self.clear_nospace(now_ms, facts.space);
        if self.has_joined {
            self.follow_modes(now_ms, facts);
        }
    }

    fn clear_nospace(&mut self, now_ms: u64, space: Space) {
        let (own, published, clearing) = (self.config.member, &self.published, &mut self.clearing);
        let of_removed = self.leads.then(|| clearing.tick_removed(now_ms, published));
        let of_own = || Some((own, clearing.tick(own, now_ms, published, || space)?));
        if let Some((member, request)) = of_removed.flatten().or_else(of_own) {
            self.propose(Purpose::Disarm(member, space.used_bytes), request, None);
        }
    }

    fn watch_modes(&mut self, facts: &Facts) {
        let is_etcd = |id| {
            facts
                .connections
                .get(&MemberId(id))
                .is_some_and(|it| it.is_etcd)
        };
        self.watches_modes =
            facts.modes.modes.is_assumed || self.published.members.iter().any(|it| is_etcd(it.id));
    }

    fn follow_modes(&mut self, now_ms: u64, facts: &Facts) {
        let (own, published) = ((self.config.member, facts.modes), &self.published);
        match self
            .following
            .tick(now_ms, own, published, &facts.connections)
        {
            Some(Step::Propose(mode)) => {
                let mut request = self.reconciler.request(&Proposal::Publish);
                mode.attach(&mut request);
                self.propose(Purpose::SetMode, request, None);
            }
            Some(Step::Warn(releases)) => report::patches_disagree(&releases),
            None => {}
        }
    }

    fn propose(&mut self, purpose: Purpose, request: InternalRaftRequest, term: Option<Term>) {
        self.effects
            .push(Effect::Propose(purpose, Box::new(request), term));
    }

    /// A request has been applied, has failed, or could not be proposed.
    pub(crate) fn finished(&mut self, purpose: &Purpose, error: Option<String>) {
        match purpose {
            Purpose::Reconcile(proposal) => {
                let is_retried = self.reconciler.finished(proposal, error.is_none());
                if let Some(error) = error.filter(|_| is_retried) {
                    tracing::warn!(
                        ?proposal,
                        error,
                        "failed to propose a cluster state change; retrying"
                    );
                }
            }
            Purpose::Disarm(member, used_bytes) => {
                self.clearing.finished();
                match error {
                    Some(error) => report::not_cleared(&error),
                    None if *member == self.config.member => report::cleared(*used_bytes),
                    None => report::cleared_for_removed(*member),
                }
            }
            // The state shows whether it has succeeded.
            Purpose::SetMode => self.following.finished(),
        }
    }

    /// What to do now. Ask after each of the other calls.
    pub(crate) fn effects(&mut self) -> Vec<Effect> {
        let decided = self.participation.effects().into_iter();
        self.effects.extend(decided.map(Effect::Participate));
        if self.participation.is_admitted() && self.reconciler.just_joined() {
            report::joined(&self.config);
            self.has_joined = true;
            self.participation.serves();
            self.effects.push(Effect::Joined);
        }
        for proposal in self.reconciler.proposals() {
            tracing::debug!(?proposal, "proposing a cluster state change");
            let request = self.reconciler.request(&proposal);
            let term = match proposal {
                // Only a leader decides these.
                Proposal::Version(_) | Proposal::EndDowngrade => Some(self.term),
                Proposal::Publish | Proposal::Alarm(_) => None,
            };
            self.propose(Purpose::Reconcile(proposal), request, term);
        }
        std::mem::take(&mut self.effects)
    }
}
