//! The core that decides whether this member may take part in its cluster (PR-07).
//!
//! ```text
//!   Asking --every peer answered, or the timeout passed--> Admitted
//!      |                                                      |
//!      +--------- removed: by a peer's word or its own state -+--> Leaving --LINGER_MS--> Gone
//!      +--------- lost data -------------------------------------------------------------> Gone
//! ```
//!
//! One known peer that reports the removal is enough. No other member can contradict it: after `--force-new-cluster`
//! the old members still list each other, and together they may be a quorum.
//!
//! A forced member polls the members that it forced out, to learn whether one of them was forced too. Neither of two
//! forced members would dial the other otherwise.

use rusd_messages::participation::{FormerPeer, PeerVerdict, Ruling, Verdict};
use rusd_messages::{MemberId, Published};
use rusd_proto::Incarnation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a removed member keeps answering its peers, so that they learn that the removal is committed (PP-52).
pub const LINGER_MS: u64 = 1_000;
/// The pause between two polls of a former peer, while this member is the only voter.
pub const POLL_MS: u64 = 1_000;
/// The same once the cluster has more voters. The former peer is probably gone for good.
pub const SLOW_POLL_MS: u64 = 30_000;
/// How long the replay of the log may take to reveal the URLs of the peers.
pub const REPLAY_TIMEOUT_MS: u64 = 60_000;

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
        until_ms: u64,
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
        Self {
            config,
            published: None,
            is_agreed_on: false,
            has_foreign_starts: false,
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

    /// The log has an admission for this member. Call it before the state shows that entry.
    pub fn expect_foreign_starts(&mut self) {
        self.has_foreign_starts = true;
    }

    /// The replicated state changed.
    pub fn changed(&mut self, published: Arc<Published>) {
        let own = self.config.member;
        let known = published.incarnations.get(&own);
        self.is_agreed_on |= known == Some(&self.config.incarnation);
        if published.removed.contains(&own) {
            self.leave(None);
        } else if !self.has_foreign_starts
            && known.is_some_and(|known| self.config.incarnation.has_lost(*known))
        {
            self.lose_data();
        }
        self.published = Some(published);
    }

    /// A peer has answered, or is unreachable.
    pub fn heard(&mut self, PeerVerdict { peer, verdict }: PeerVerdict) {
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
            Verdict::Removed if self.is_known(peer) => self.leave(Some(peer)),
            Verdict::LostData if self.is_known(peer) => self.lose_data(),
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
            (Phase::Leaving { until_ms }, _) if now_ms >= *until_ms => {
                self.phase = Phase::Gone;
                self.effects.push(Effect::Exit);
            }
            _ => {}
        }
    }

    fn is_sole_voter(&self) -> bool {
        let members = self
            .published
            .iter()
            .flat_map(|published| &published.members);
        let mut voters = members.filter(|member| !member.is_learner);
        voters.all(|voter| voter.id == self.config.member.0)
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
        if by.is_none() && !self.is_admitted() {
            // The last voter may need this member's vote to learn that the removal is committed.
            self.effects.push(Effect::Rule(Ruling::Admitted));
        }
        self.phase = Phase::Leaving {
            until_ms: self.now_ms.saturating_add(LINGER_MS),
        };
        let stop_raft = by.map(|peer| Effect::Rule(Ruling::RemovedBy(peer)));
        self.effects.extend(stop_raft);
        self.effects.push(Effect::Removed(by));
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
