//! The core that decides whether this member may take part in its cluster (PR-07).
//!
//! ```text
//!   Asking --every peer answered, or the timeout passed--> Admitted
//!      |                                                      |
//!      +--------- removed: by a peer's word or its own state -+--> Leaving --not needed--> Gone
//!      +--------- lost data, or another cluster serves in this one's place ---------------> Gone
//! ```
//!
//! One known peer that reports the removal is enough. No other member can contradict it: after `--force-new-cluster`
//! the old members still list each other, and together they may be a quorum.
//!
//! A removed member serves no clients. But a voter that has missed the commit of the removal may still need its vote.
//! So it keeps voting until a quorum of the remaining voters reports the removal, which each does only after storing
//! it. That needs the removal in its own log, because a forced member's report must stop it at once.
//!
//! A forced member polls the members that it forced out, to learn whether one of them was forced too. Neither of two
//! forced members would dial the other otherwise.
//!
//! A member yields to a restored successor only before it serves, so a drill stops no running member. A member that
//! has just bootstrapped alone yields to a cluster that knows it, because it has started without its volume.

use rusd_messages::participation::{FormerPeer, PeerVerdict, Ruling, Verdict};
use rusd_messages::rival::{Relation, Rival};
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a removed member keeps answering its peers, so that they learn that the removal is committed (PP-52).
pub(crate) const LINGER_MS: u64 = 1_000;
/// How long it keeps voting at most, while no quorum of the remaining voters has stored the removal.
pub const REMOVAL_TIMEOUT_MS: u64 = 60_000;
/// The pause between two polls of a former peer, while this member is the only voter.
pub const POLL_MS: u64 = 1_000;
/// The same once the cluster has more voters. The former peer is probably gone for good.
pub(crate) const SLOW_POLL_MS: u64 = 30_000;
/// How long the replay of the log may take to reveal the URLs of the peers.
pub(crate) const REPLAY_TIMEOUT_MS: u64 = 60_000;
/// For how long after its bootstrap a sole member yields to a cluster that knows it.
const CLAIMABLE_MS: u64 = 3_600_000;

/// What a member knows of its peers at start.
#[derive(Clone, Debug)]
pub struct ParticipationConfig {
    /// This member.
    pub member: MemberId,
    /// This start of it.
    pub incarnation: Incarnation,
    /// The members in its log's configuration or in its storage.
    pub peers: BTreeSet<MemberId>,
    /// The members that it has forced out.
    pub former_peers: Vec<FormerPeer>,
    /// How long a peer has to answer at start.
    pub timeout_ms: u64,
    /// How long ago it has bootstrapped a cluster alone, if it has.
    pub bootstrapped_ms_ago: Option<u64>,
    /// Whether this start has overruled a stop. It then yields to no other cluster.
    pub has_overruled: bool,
}

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Pass this to Raft.
    Rule(Ruling),
    /// Have the transport poll this former peer.
    Poll(FormerPeer),
    /// Stop serving clients. The peer is None if the removal was applied from this member's own log.
    Removed(Option<MemberId>),
    /// Tell the operator that the exit is delayed. These voters have not reported the removal.
    Delayed(Vec<MemberId>),
    /// The process may exit.
    Exit,
}

#[derive(Debug)]
enum Phase {
    Asking {
        unanswered: BTreeSet<MemberId>,
        until_ms: u64,
    },
    Admitted,
    Leaving {
        since_ms: u64,
        is_delayed: bool,
    },
    Gone,
}

/// See the module.
#[derive(Debug)]
pub struct Participation {
    config: ParticipationConfig,
    /// None until the state machine has reported the stored state.
    published: Option<Arc<Published>>,
    phase: Phase,
    /// Whether the cluster has committed this start. That proves that the process has its data, whatever a copy does.
    is_agreed_on: bool,
    /// Whether the log may have starts of a copy. Only a peer can then tell that data is lost.
    has_foreign_starts: bool,
    /// Whether the log has an entry that removes this member.
    has_logged_removal: bool,
    /// The peers that have reported the removal of this member.
    reporters: BTreeSet<MemberId>,
    has_stopped_raft: bool,
    /// Whether this process has begun to serve clients.
    has_served: bool,
    /// The peers that have reported a restore, until the state shows that they have run in this cluster.
    successors: BTreeMap<MemberId, Rival>,
    /// Until when a claim stops this member.
    claimable_until_ms: u64,
    now_ms: u64,
    /// When each former peer is polled next; None while a poll is in flight.
    polls: BTreeMap<MemberId, Option<u64>>,
    effects: Vec<Effect>,
}

impl Participation {
    /// A member that has asked no peer yet, at `now_ms`.
    pub fn new(config: ParticipationConfig, now_ms: u64) -> Self {
        let former = config.former_peers.iter().map(|peer| peer.id);
        let mut unanswered: BTreeSet<_> = former.chain(config.peers.clone()).collect();
        unanswered.remove(&config.member);
        let claimable_ms = (config.bootstrapped_ms_ago).map(|it| CLAIMABLE_MS.saturating_sub(it));
        Self {
            has_served: false,
            successors: BTreeMap::new(),
            claimable_until_ms: claimable_ms.map_or(0, |it| now_ms.saturating_add(it)),
            config,
            published: None,
            is_agreed_on: false,
            has_foreign_starts: false,
            has_logged_removal: false,
            reporters: BTreeSet::new(),
            has_stopped_raft: false,
            phase: Phase::Asking {
                unanswered,
                until_ms: now_ms.saturating_add(REPLAY_TIMEOUT_MS),
            },
            now_ms,
            polls: BTreeMap::new(),
            effects: Vec::new(),
        }
    }

    /// What it was created with.
    pub fn config(&self) -> &ParticipationConfig {
        &self.config
    }

    /// Whether this member may serve clients.
    pub fn is_admitted(&self) -> bool {
        matches!(self.phase, Phase::Admitted)
    }

    /// This member begins to serve clients.
    pub fn serves(&mut self) {
        self.has_served = true;
    }

    /// The log has an admission for this member. Call it before the state shows that entry.
    pub fn expect_foreign_starts(&mut self) {
        self.has_foreign_starts = true;
    }

    /// Whether the log has an entry that removes this member, committed or not. Call it before [`heard`](Self::heard).
    pub fn logged_removal(&mut self, is_logged: bool) {
        self.has_logged_removal = is_logged;
    }

    /// The replicated state changed.
    pub fn changed(&mut self, published: Arc<Published>) {
        let own = self.config.member;
        let known = published.incarnations.get(&own);
        self.is_agreed_on |= known == Some(&self.config.incarnation);
        let has_lost = known.is_some_and(|known| self.config.incarnation.has_lost(*known));
        self.published = Some(published);
        if self.has_applied_removal() {
            self.leave(None);
        } else if has_lost && !self.has_foreign_starts {
            self.lose_data();
        }
        self.yield_to_successor();
    }

    /// A peer has answered or is unreachable, or a caller has claimed this member.
    pub fn heard(&mut self, PeerVerdict { peer, verdict }: PeerVerdict) {
        if verdict == Verdict::Linked {
            return;
        }
        let pause_ms = if self.is_sole_voter() {
            POLL_MS
        } else {
            SLOW_POLL_MS
        };
        if let Some(next_ms) = self.polls.get_mut(&peer) {
            *next_ms = Some(self.now_ms.saturating_add(pause_ms));
        }
        if let Phase::Asking { unanswered, .. } = &mut self.phase {
            unanswered.remove(&peer);
        }
        match verdict {
            Verdict::Removed | Verdict::ForcedOut if self.is_known(peer) => {
                if verdict == Verdict::ForcedOut {
                    self.stop_raft(peer);
                }
                self.reporters.insert(peer);
                self.leave(Some(peer));
            }
            Verdict::LostData if self.is_known(peer) => self.lose_data(),
            Verdict::Rival(rival) => match rival.relation {
                Relation::Successor if self.is_known(peer) => {
                    self.successors.insert(peer, *rival);
                    self.yield_to_successor();
                }
                Relation::Claimant if self.now_ms < self.claimable_until_ms => {
                    self.yield_to(&rival)
                }
                _ => {}
            },
            _ => {}
        }
    }

    /// Time has passed.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    /// Whether nothing waits for a tick.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(self.phase, Phase::Admitted) && self.watched().is_empty()
    }

    /// When a claim no longer stops this member, unless that time has passed.
    pub(crate) fn next_tick_ms(&self) -> Option<u64> {
        Some(self.claimable_until_ms).filter(|it| *it > self.now_ms)
    }

    /// What to do now. Ask after each of the other calls.
    pub fn effects(&mut self) -> Vec<Effect> {
        self.advance();
        if matches!(self.phase, Phase::Asking { .. } | Phase::Admitted) {
            for peer in self.watched() {
                let next_ms = self.polls.entry(peer.id).or_insert(Some(0));
                if next_ms.take_if(|at_ms| *at_ms <= self.now_ms).is_some() {
                    self.effects.push(Effect::Poll(peer));
                }
            }
        }
        std::mem::take(&mut self.effects)
    }

    fn advance(&mut self) {
        // A host that was switched off long ago must not delay every start.
        let watched = if self.is_sole_voter() {
            self.watched()
        } else {
            Vec::new()
        };
        let now_ms = self.now_ms;
        match (&mut self.phase, &self.published) {
            (
                Phase::Asking {
                    unanswered,
                    until_ms,
                },
                Some(published),
            ) => {
                let is_watched = |id: &MemberId| watched.iter().any(|peer| peer.id == *id);
                unanswered.retain(|id| is_watched(id) || !published.removed.contains(id));
                // A peer cannot be dialled before the replay of the log has added it.
                let is_dialled = |id: &MemberId| is_watched(id) || has_member(published, *id);
                if unanswered.iter().all(is_dialled) {
                    *until_ms = now_ms.saturating_add(self.config.timeout_ms).min(*until_ms);
                }
                if unanswered.is_empty() || now_ms >= *until_ms {
                    self.phase = Phase::Admitted;
                    self.effects.push(Effect::Rule(Ruling::Admitted));
                }
            }
            (
                &mut Phase::Leaving {
                    since_ms,
                    is_delayed,
                },
                _,
            ) => self.exit_when_due(since_ms, is_delayed),
            _ => {}
        }
    }

    fn exit_when_due(&mut self, since_ms: u64, was_delayed: bool) {
        let waited_ms = self.now_ms - since_ms;
        if waited_ms >= REMOVAL_TIMEOUT_MS || !self.is_needed() {
            // Raft records a peer's report, because the next start could not tell from the state.
            if let Some(&peer) = self.reporters.first()
                && !self.has_applied_removal()
            {
                self.stop_raft(peer);
            }
            if waited_ms >= LINGER_MS {
                self.phase = Phase::Gone;
                self.effects.push(Effect::Exit);
            }
        } else if waited_ms >= LINGER_MS && !was_delayed {
            self.phase = Phase::Leaving {
                since_ms,
                is_delayed: true,
            };
            let silent = self.silent_voters().collect();
            self.effects.push(Effect::Delayed(silent));
        }
    }

    /// Whether this removed member may vote, and no quorum of the remaining voters has stored its removal.
    fn is_needed(&self) -> bool {
        let (voters, silent) = (self.other_voters().count(), self.silent_voters().count());
        (self.has_logged_removal || self.has_applied_removal())
            && !self.has_stopped_raft
            && voters - silent <= voters / 2
    }

    fn has_applied_removal(&self) -> bool {
        let published = self.published.as_ref();
        published.is_some_and(|it| it.removed.contains(&self.config.member))
    }

    fn other_voters(&self) -> impl Iterator<Item = MemberId> {
        let members = self.published.iter().flat_map(|it| &it.members);
        let voters = members.filter(|it| !it.is_learner && it.id != self.config.member.0);
        voters.map(|it| MemberId(it.id))
    }

    /// The other voters that have not reported the removal of this member.
    fn silent_voters(&self) -> impl Iterator<Item = MemberId> {
        self.other_voters()
            .filter(|it| !self.reporters.contains(it))
    }

    fn is_sole_voter(&self) -> bool {
        self.other_voters().next().is_none()
    }

    /// The former peers that are polled: those whose URLs no member has taken.
    fn watched(&self) -> Vec<FormerPeer> {
        let Some(Published { members, .. }) = self.published.as_deref() else {
            return Vec::new();
        };
        let is_taken = |url: &String| members.iter().any(|member| member.peer_ur_ls.contains(url));
        let former = self.config.former_peers.iter();
        former
            .filter(|peer| !peer.urls.iter().any(is_taken))
            .cloned()
            .collect()
    }

    /// Whether a peer's word counts. A new member that knows no members yet believes any peer.
    fn is_known(&self, peer: MemberId) -> bool {
        let was_configured = self.config.peers.contains(&peer);
        match self.published.as_deref() {
            None => was_configured,
            Some(published) if published.removed.contains(&peer) => {
                self.watched().iter().any(|former| former.id == peer)
            }
            Some(published) => {
                was_configured || published.members.is_empty() || has_member(published, peer)
            }
        }
    }

    fn leave(&mut self, by: Option<MemberId>) {
        if matches!(self.phase, Phase::Leaving { .. } | Phase::Gone) {
            return;
        }
        match by {
            Some(peer) if !self.is_needed() => self.stop_raft(peer),
            _ if !self.is_admitted() => self.effects.push(Effect::Rule(Ruling::Admitted)),
            _ => {}
        }
        self.phase = Phase::Leaving {
            since_ms: self.now_ms,
            is_delayed: false,
        };
        self.effects.push(Effect::Removed(by));
    }

    fn stop_raft(&mut self, by: MemberId) {
        if !std::mem::replace(&mut self.has_stopped_raft, true) {
            self.effects.push(Effect::Rule(Ruling::RemovedBy(by)));
        }
    }

    /// A successor counts only if its member has run in this cluster. Otherwise this cluster is the newer one: a
    /// restore with the first flags gets the first IDs again, while that peer has yet to be restored.
    fn yield_to_successor(&mut self) {
        let members = self.published.iter().flat_map(|it| &it.members);
        let mut started = members.filter(|it| !it.client_ur_ls.is_empty());
        let successor = started.find_map(|it| self.successors.get(&MemberId(it.id)));
        if let Some(rival) = successor.filter(|_| !self.has_served).cloned() {
            self.yield_to(&rival);
        }
    }

    fn yield_to(&mut self, rival: &Rival) {
        let takes_part = matches!(self.phase, Phase::Asking { .. } | Phase::Admitted);
        if takes_part && !self.config.has_overruled {
            self.phase = Phase::Gone;
            // The lower half of a mark is random.
            let note = rival.stop_note(self.config.incarnation.mark as u32);
            self.effects.push(Effect::Rule(Ruling::Yield(note)));
        }
    }

    fn lose_data(&mut self) {
        if !self.is_agreed_on && matches!(self.phase, Phase::Asking { .. } | Phase::Admitted) {
            self.phase = Phase::Gone;
            self.effects.push(Effect::Rule(Ruling::LostData));
        }
    }
}

fn has_member(published: &Published, id: MemberId) -> bool {
    published.members.iter().any(|member| member.id == id.0)
}
