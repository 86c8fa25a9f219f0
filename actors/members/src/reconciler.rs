//! The core: compares what this member wants the replicated state to say with what it says, and proposes the
//! difference.
//!
//! A proposal is made while the state does not show its effect and no proposal for the same subject is on its way.
//! After any answer, it rests until the state shows its effect, for at most [`RETRY_MS`]. The next proposal for the
//! same subject is then about something new, such as the introduction of a new member, and must not wait.
//!
//! What was on its way to a leader that is replaced may be lost without an answer, and rests as if it had failed. To
//! make it twice does no harm: each says what is to be, and not what is to change. So a proposal is also repeated when
//! a link to the leader opens, because the transport drops what it cannot deliver.

use crate::proposal::{Proposal, Subject};
use crate::version::ClusterVersion;
use rusd_messages::peer_keys::Pinner;
use rusd_messages::{MemberId, Published, Role, RoleChanged, Term};
use rusd_proto::Incarnation;
use rusd_proto::etcdserverpb::{AlarmType, InternalRaftRequest, Member};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Milliseconds between the answer to a proposal and the next one for the same subject: long enough for the state to
/// show it.
pub const RETRY_MS: u64 = 500;

/// Settings of the members actor.
#[derive(Clone, Debug)]
pub struct MembersConfig {
    /// The id of this member.
    pub member: MemberId,
    /// What `--name` says; published.
    pub name: String,
    /// What `--advertise-client-urls` says; published.
    pub client_urls: Vec<String>,
    /// This start of the member; published.
    pub incarnation: Incarnation,
    /// Makes its pin; published.
    pub pinner: Arc<dyn Pinner>,
    /// The highest cluster version that this member can take part in.
    pub cluster_version: ClusterVersion,
}

#[derive(Clone, Copy, Debug)]
enum Attempt {
    InFlight,
    RestsUntil(u64),
}

/// The cluster has moved on to a version that this member does not speak; it must not take part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooOld {
    /// The version of the cluster.
    pub cluster: ClusterVersion,
    /// The highest one of this member.
    pub member: ClusterVersion,
}

/// What is published, what should be, and which proposals are on their way.
#[derive(Debug)]
pub struct Reconciler {
    config: MembersConfig,
    published: Arc<Published>,
    leader: Option<MemberId>,
    leads: bool,
    term: Term,
    now_ms: u64,
    /// What other members say that they are.
    versions: BTreeMap<MemberId, ClusterVersion>,
    /// Conditions seen and not yet shown as alarms.
    alarms: BTreeSet<AlarmType>,
    attempts: BTreeMap<Subject, Attempt>,
    /// A publication of this incarnation has been applied.
    acknowledged: bool,
    joined: bool,
    /// Others may lack this member's incarnation or its pin: a snapshot of etcd has neither.
    repeats: bool,
    /// Whether the state has another pin than this member would publish now.
    has_outdated_pin: bool,
}

impl Reconciler {
    /// A member that knows nothing of its cluster yet.
    pub fn new(config: MembersConfig) -> Self {
        Self {
            config,
            published: Arc::default(),
            leader: None,
            leads: false,
            term: Term::default(),
            now_ms: 0,
            versions: BTreeMap::new(),
            alarms: BTreeSet::new(),
            attempts: BTreeMap::new(),
            acknowledged: false,
            joined: false,
            repeats: false,
            has_outdated_pin: false,
        }
    }

    /// The replicated state changed.
    pub fn changed(&mut self, published: Arc<Published>) -> Result<(), TooOld> {
        // A publication that came with a snapshot is never answered.
        let known = published.incarnations.get(&self.config.member);
        self.acknowledged |= known == Some(&self.config.incarnation);
        let before = std::mem::replace(&mut self.published, published);
        let mut others = before
            .members
            .iter()
            .filter(|member| member.id != self.config.member.0);
        self.repeats |= self.joined
            && others.any(|member| before.looks_like_etcd(member))
            && (before.incarnations != self.published.incarnations
                || before.removed != self.published.removed);
        let (own, now) = (self.config.member, &self.published);
        self.has_outdated_pin = now.pins.get(&own) != Some(&self.config.pinner.pin(&now.members));
        self.alarms
            .retain(|kind| !self.published.has_alarm_of(self.config.member, *kind));
        let member = self.config.cluster_version;
        match self.cluster_version() {
            Some(cluster) if cluster > member => Err(TooOld { cluster, member }),
            _ => Ok(()),
        }
    }

    /// Raft's part in the cluster changed.
    pub fn role(&mut self, changed: &RoleChanged) {
        self.leads = changed.role == Role::Leader;
        self.leader = changed.leader;
        if changed.term != self.term {
            self.term = changed.term;
            let rest = self.rest();
            for attempt in self.attempts.values_mut() {
                if matches!(attempt, Attempt::InFlight) {
                    *attempt = rest;
                }
            }
        }
    }

    /// A stream of messages from or to a peer has opened.
    pub fn linked(&mut self, peer: MemberId) {
        if self.leader == Some(peer) {
            self.attempts
                .retain(|_, attempt| !matches!(attempt, Attempt::InFlight));
        }
    }

    /// A condition for an alarm was seen.
    pub fn raise(&mut self, kind: AlarmType) {
        if kind != AlarmType::None && !self.published.has_alarm_of(self.config.member, kind) {
            self.alarms.insert(kind);
        }
    }

    /// The versions of the members that this one is connected with.
    pub fn connected(&mut self, versions: BTreeMap<MemberId, ClusterVersion>) {
        self.versions = versions;
    }

    /// Time has passed: proposals that rested may be made again.
    pub fn tick(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
    }

    /// What to propose now. Ask after each of the other calls; the outcome of each is to be told to
    /// [`finished`](Self::finished).
    pub fn proposals(&mut self) -> Vec<Proposal> {
        let mut due: Vec<Proposal> = self.missing().collect();
        self.attempts.retain(|subject, attempt| {
            matches!(attempt, Attempt::InFlight) || due.iter().any(|it| it.subject() == *subject)
        });
        due.retain(|proposal| self.may_try(proposal.subject()));
        for proposal in &due {
            self.attempts.insert(proposal.subject(), Attempt::InFlight);
        }
        due
    }

    /// The request that asks for a proposal.
    pub fn request(&self, proposal: &Proposal) -> InternalRaftRequest {
        proposal.request(&self.config, &self.published.members)
    }

    /// Whether nothing waits for a tick.
    pub(crate) fn is_settled(&self) -> bool {
        self.missing().next().is_none()
    }

    /// What would have to be proposed for the state to say what it should.
    fn missing(&self) -> impl Iterator<Item = Proposal> {
        // Not before it has the state: what the others repeat in answer would be lost in a snapshot of etcd.
        let is_due = (!self.joined || self.repeats || self.is_outdated()) && self.me().is_some();
        let publish = is_due.then_some(Proposal::Publish);
        let version = self.decide_version().filter(|_| self.leads);
        let alarms = self.alarms.iter().map(|kind| Proposal::Alarm(*kind));
        publish
            .into_iter()
            .chain(version)
            .chain(alarms)
            .filter(|_| self.leads || self.leader.is_some())
    }

    fn may_try(&self, subject: Subject) -> bool {
        match self.attempts.get(&subject) {
            None => true,
            Some(Attempt::InFlight) => false,
            Some(Attempt::RestsUntil(at_ms)) => *at_ms <= self.now_ms,
        }
    }

    /// How a proposal ended. True if it is to be made again, unless its effect shows meanwhile.
    pub fn finished(&mut self, proposal: &Proposal, succeeded: bool) -> bool {
        if succeeded && *proposal == Proposal::Publish {
            (self.acknowledged, self.repeats) = (true, false);
        }
        let subject = proposal.subject();
        self.attempts.insert(subject, self.rest());
        self.missing().any(|proposal| proposal.subject() == subject)
    }

    fn rest(&self) -> Attempt {
        Attempt::RestsUntil(self.now_ms.saturating_add(RETRY_MS))
    }

    /// True once: when this member's publication has gone through the log and shows, and the cluster has a version,
    /// without which clients would be refused (G-08). It can serve.
    pub fn just_joined(&mut self) -> bool {
        let joins = !self.joined
            && self.acknowledged
            && self.is_published()
            && self.cluster_version().is_some();
        self.joined |= joins;
        joins
    }

    fn me(&self) -> Option<&Member> {
        self.published
            .members
            .iter()
            .find(|member| member.id == self.config.member.0)
    }

    /// Whether the state names this process, but not its pin or its attributes. A copy may have published its own.
    fn is_outdated(&self) -> bool {
        self.published.incarnations.get(&self.config.member) == Some(&self.config.incarnation)
            && (self.has_outdated_pin || !self.is_published())
    }

    fn is_published(&self) -> bool {
        self.me().is_some_and(|me| {
            me.name == self.config.name && me.client_ur_ls == self.config.client_urls
        })
    }

    fn cluster_version(&self) -> Option<ClusterVersion> {
        self.published.cluster_version.as_ref()?.parse().ok()
    }

    /// O-14: the lowest version among the members. While one of them is away the cluster stays where it is, and a new
    /// one starts at the lowest there is.
    ///
    /// M-07: a downgrade takes the cluster to its target, and holds it there until every member has followed.
    fn decide_version(&self) -> Option<Proposal> {
        let version = |member: &Member| match member.id == self.config.member.0 {
            true => Some(self.config.cluster_version),
            false => self.versions.get(&MemberId(member.id)).copied(),
        };
        let versions: Option<Vec<ClusterVersion>> =
            self.published.members.iter().map(version).collect();
        let lowest = versions.iter().flatten().min().copied();
        let Some(current) = self.cluster_version() else {
            let first = Proposal::Version(lowest.unwrap_or(ClusterVersion::MIN));
            return (!self.published.members.is_empty()).then_some(first);
        };
        let (versions, lowest) = (versions?, lowest?);
        let target = self.published.downgrade_target.as_ref();
        match target.and_then(|target| target.parse::<ClusterVersion>().ok()) {
            None => (lowest > current).then_some(Proposal::Version(lowest)),
            Some(target) if target < current => Some(Proposal::Version(target)),
            Some(target) => {
                let have_followed = versions.iter().all(|version| *version == target);
                have_followed.then_some(Proposal::EndDowngrade)
            }
        }
    }
}
