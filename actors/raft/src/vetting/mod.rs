//! The pure core that decides which process speaks for each member, and whether it shares this member's history.
//!
//! A copy of a volume has the member's IDs and credentials. Only its incarnation differs. There are two decisions:
//!
//! - `callers`: a process is *accepted*, and gets connections, if it answers at its member's peer URL or if the cluster
//!   has committed its start. The leader appends an *admission* for a process that has neither.
//! - `counting`: the votes and acknowledgements of an accepted process *count* unless the log has a later admission.
//!
//! `forks` compares histories, and `record` keeps the lineage in step with the log. The core is part of Raft's, because
//! an admission takes effect at the moment at which it is appended.

mod callers;
mod counting;
mod forks;
mod record;
#[cfg(test)]
mod tests;

pub use counting::counts;

use rusd_messages::cells::vetted::Decisions;
use rusd_messages::lineage::Lineage;
use rusd_messages::vetting::{Claims, Judgement, Process};
use rusd_messages::{Index, MemberId};
use rusd_proto::Incarnation;
use std::collections::BTreeMap;

/// This process.
#[derive(Clone, Copy, Debug, Default)]
pub struct VettingConfig {
    /// This start.
    pub incarnation: Incarnation,
    /// The start before it. None if this start has forced a new cluster.
    pub previous: Option<Incarnation>,
    /// `--assume-no-copy`.
    pub has_no_copy: bool,
}

/// Raft's state at a sighting.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Facts {
    pub(crate) now_ms: u64,
    pub(crate) committed: Index,
    pub(crate) leader: Option<MemberId>,
    /// Since when this member leads, if it could append an admission now.
    pub(crate) admits_since_ms: Option<u64>,
    /// Whether it leads as the only voter.
    pub(crate) leads_alone: bool,
    /// An index by which its own start was committed.
    pub(crate) joined: Option<Index>,
    /// Whether a stream from the URL of the sighted member is open.
    pub(crate) is_connected: bool,
    /// The last entry that a quorum without that member has acknowledged to this leader.
    pub(crate) acknowledged_by_others: Index,
}

/// What Raft must do after a sighting.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Append an admission of the sighted process.
    Admit,
    /// Hand over. Only another leader can admit the process at this member's URL.
    StepDown,
    /// Stop for good. With this evidence of a fork, the data must not be replaced.
    Stop(Option<String>),
}

#[derive(Debug, Default)]
struct Peer {
    /// The process that was last accepted.
    accepted: Option<Process>,
    /// The process that last answered at the member's URL.
    at_url: Option<Incarnation>,
    /// The process that was last accepted or heard. Messages are meant for it.
    addressee: Incarnation,
    /// The sender and the time of the last message.
    heard: Option<(Incarnation, u64)>,
    /// A process on another fork, and since when that is known.
    forked: Option<(Incarnation, u64)>,
    /// When this leader may append the next admission.
    next_admission_ms: u64,
    /// A commit index that the other voters must reach before an admission, and when it expires.
    awaited: Option<(Index, u64)>,
    /// When the next warning about a stuck admission is due.
    next_warning_ms: u64,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Vetting {
    member: MemberId,
    election_ms: u64,
    config: VettingConfig,
    lineage: Lineage,
    /// Whether the next write must store the lineage.
    is_unstored: bool,
    /// The newest term whose leader was heard, and the mark of that process.
    leader: (u64, u64),
    /// Until then, this process asks for no admission.
    disputed_until_ms: u64,
    /// A leader at whose URL a superseded process answers, and until when that is reported.
    disputed_leader: Option<(MemberId, u64)>,
    peers: BTreeMap<MemberId, Peer>,
}

fn id(process: &Process) -> Incarnation {
    process.incarnation.unwrap_or_default()
}

impl Vetting {
    pub(crate) fn new(
        member: MemberId,
        election_ms: u64,
        config: VettingConfig,
        lineage: Lineage,
        now_ms: u64,
    ) -> Self {
        let mut vetting = Self {
            member,
            election_ms,
            config,
            lineage,
            is_unstored: false,
            leader: (0, 0),
            disputed_until_ms: now_ms + election_ms / 2,
            disputed_leader: None,
            peers: BTreeMap::new(),
        };
        // A start of an earlier release has ended all admissions, and has not recorded that.
        vetting.retain(|_| config.previous.is_some_and(Incarnation::knows_admission));
        vetting
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.config.incarnation
    }

    fn claims(&self) -> Claims {
        Claims {
            has_no_copy: self.config.has_no_copy,
            fingerprint: self.lineage.fingerprint(),
            held: self.lineage.held,
            tip: self.lineage.spans.last().copied(),
            ..Claims::default()
        }
    }

    pub(crate) fn decisions(&self, now_ms: u64) -> Decisions {
        let (mut decisions, mut claims) = (Decisions::default(), self.claims());
        claims.is_undisputed = now_ms >= self.disputed_until_ms;
        claims.disputed_leader = self
            .disputed_leader
            .filter(|it| now_ms < it.1)
            .map(|it| it.0.0);
        decisions.claims = Some(claims);
        decisions.was_admitted = self.was_admitted(self.member);
        for (member, peer) in &self.peers {
            decisions
                .forked
                .extend(peer.forked.map(|it| (*member, it.0)));
            decisions
                .exclusive
                .extend(self.exclusive(*member).map(|it| (*member, it)));
        }
        decisions
    }

    fn accepted(&self, member: MemberId) -> Option<&Process> {
        self.peers.get(&member)?.accepted.as_ref()
    }

    /// The only process that is heard. Without an admission, the last messages of the one before it are harmless.
    fn exclusive(&self, member: MemberId) -> Option<Incarnation> {
        let accepted = self.accepted(member)?;
        let was_admitted =
            accepted.claims.is_some_and(|it| it.held.is_some()) || self.was_admitted(member);
        was_admitted.then(|| id(accepted))
    }

    /// Takes the sender of a message. False if the message must be dropped.
    pub(crate) fn hears(&mut self, member: MemberId, sender: Incarnation, now_ms: u64) -> bool {
        // A snapshot can give this member a fingerprint after it has accepted the sender.
        let has_other_data = self
            .accepted(member)
            .is_some_and(|it| self.has_other_restore(it));
        let is_excluded = self.exclusive(member).is_some_and(|it| it != sender);
        if has_other_data || is_excluded || self.is_forked(member, sender) {
            return false;
        }
        if let Some(peer) = self.peers.get_mut(&member) {
            (peer.addressee, peer.heard) = (sender, Some((sender, now_ms)));
        }
        true
    }

    /// Whether the votes and acknowledgements of a member count now. This member applies the same rule to itself.
    pub(crate) fn counts(&self, member: MemberId, committed: Index) -> bool {
        let mut admissions = self.lineage.admissions_of(member).peekable();
        if admissions.peek().is_none() {
            return true;
        }
        if member == self.member {
            return counts(
                admissions,
                committed,
                self.config.incarnation,
                &self.claims(),
            );
        }
        let accepted = self.accepted(member);
        accepted.is_some_and(|it| {
            it.claims
                .is_none_or(|claims| counts(admissions, committed, id(it), &claims))
        })
    }

    /// Whether the log has an admission of any process of a member.
    pub(crate) fn was_admitted(&self, member: MemberId) -> bool {
        self.lineage.admissions_of(member).next().is_some()
    }

    /// Explains an election that fails because a member's vote does not count.
    pub(crate) fn ignored_vote(&mut self, member: MemberId, now_ms: u64) {
        if let Some(peer) = self
            .peers
            .get_mut(&member)
            .filter(|it| it.next_warning_ms <= now_ms)
        {
            peer.next_warning_ms = now_ms + 10 * self.election_ms;
            tracing::warn!(
                "remote-peer-id" = %member,
                "ignored the vote of a member, because the log admits another process of it: start the other voters, \
                 or if no copy of its data runs, restart it with --assume-no-copy"
            );
        }
    }

    /// The process for which messages to a member are meant, if it checks that.
    pub(crate) fn addressee(&self, member: MemberId) -> Option<Incarnation> {
        Some(self.peers.get(&member)?.addressee).filter(|it| it.knows_admission())
    }

    /// Forgets the processes of other members than these.
    pub(crate) fn keep_peers(&mut self, is_known: impl Fn(MemberId) -> bool) {
        // The transport meets a few members before the state lists them.
        const PEERS_MAX: usize = 64;
        if self.peers.len() > PEERS_MAX {
            self.peers.retain(|it, _| is_known(*it));
        }
    }
}

/// A judgement, and what follows from it.
type Ruled = (Judgement, Option<Action>);
