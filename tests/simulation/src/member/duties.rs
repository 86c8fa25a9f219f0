//! What the shells of the light actors do, which change the world only by proposing: lease timer, compactor, members.

use super::message::Message;
use super::peers::Identity;
use super::{ELECTION_MS, Process, REQUEST_TIMEOUT_MS};
use crate::checks::leases::Deadlines;
use crate::host::Host;
use crate::network::Party;
use crate::planted::Planted;
use rusd_compactor::pacing::Pacing;
use rusd_compactor::policy::AutoCompaction;
use rusd_lease::timer::{LeaseTimer, Renewal, Settled};
use rusd_lease::{LeaseConfig, Proposal};
use rusd_members::MembersConfig;
use rusd_members::reconciler::Reconciler;
use rusd_members::version::ClusterVersion;
use rusd_messages::lease::{KeepAlive, LeaseChange};
use rusd_messages::{LeaseId, LiveLeases, Pending, Reply, Role, Term};
use rusd_proto::etcdserverpb::{AlarmType, CompactionRequest, InternalRaftRequest};
use rusd_proto::{ApplyResult, EtcdError};
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct Lease {
    timer: LeaseTimer,
    term: Term,
    pub deadlines: Deadlines,
    proposed: BTreeMap<LeaseId, Pending<ApplyResult>>,
    /// Renewals that are answered when an entry is applied.
    waiting: Vec<(LeaseId, Reply<Result<i64, EtcdError>>)>,
}

impl Lease {
    pub fn start(live: &Arc<LiveLeases>, host: &Host) -> Self {
        let config = LeaseConfig {
            election_timeout_ms: ELECTION_MS,
            request_timeout_ms: REQUEST_TIMEOUT_MS,
            checkpoint_interval_ms: host.settings.lease_checkpoint_ms,
            passes_times: true,
        };
        Self {
            timer: LeaseTimer::new(config, live.clone()),
            term: Term::default(),
            deadlines: Deadlines::default(),
            proposed: BTreeMap::new(),
            waiting: Vec::new(),
        }
    }

    fn change(&mut self, change: LeaseChange, at_ms: u64) {
        match change {
            LeaseChange::Granted { id, ttl_s } => self.deadlines.begins(id.0, ttl_s, at_ms),
            LeaseChange::Restored { id, ttl_s, .. } => {
                self.deadlines.begins(id.0, ttl_s, at_ms + ELECTION_MS)
            }
            _ => {}
        }
        let settled = self.timer.change(change, at_ms);
        let (lease, ttl_s) = match (change, settled) {
            (LeaseChange::Revoked { id }, _) => (id, 0),
            (LeaseChange::Checkpointed { id, .. }, Settled::Renewed(ttl_s)) => (id, ttl_s),
            _ => return,
        };
        for (_, reply) in self.waiting.extract_if(.., |(id, _)| *id == lease) {
            reply.send(Ok(ttl_s));
        }
    }

    fn keep_alive(&mut self, KeepAlive { id, at_ms, reply }: KeepAlive) {
        let renewal = self.timer.renew(id, at_ms);
        if let Renewal::Renewed(_) | Renewal::AwaitsCheckpoint = renewal {
            self.deadlines.renewed(id.0, at_ms);
        }
        match renewal {
            Renewal::Renewed(ttl_s) => reply.send(Ok(ttl_s)),
            Renewal::Unknown => reply.send(Ok(0)),
            Renewal::NotPrimary => reply.send(Err(EtcdError::NotPrimary)),
            Renewal::Expired | Renewal::AwaitsCheckpoint => self.waiting.push((id, reply)),
        }
    }

    fn collect_refusals(&mut self) {
        self.proposed.retain(|lease, pending| {
            let answer = pending.now();
            if answer == Some(Ok(Err(EtcdError::TooManyRequests))) {
                self.timer.not_proposed(&Proposal::Revoke(*lease));
            }
            answer.is_none()
        });
    }
}

pub struct Compactor {
    policy: AutoCompaction,
    pacing: Pacing,
    term: Term,
    proposed: Option<Pending<ApplyResult>>,
}

impl Compactor {
    pub fn start(host: &Host) -> Self {
        Self {
            policy: AutoCompaction::new(host.settings.auto_compaction),
            pacing: Pacing::new(host.settings.pace),
            term: Term::default(),
            proposed: None,
        }
    }

    fn settle(&mut self) {
        if let Some(answer) = self.proposed.as_mut().and_then(Pending::now) {
            self.proposed = None;
            self.policy
                .finished(matches!(answer, Ok(Ok(_) | Err(EtcdError::Compacted))));
        }
    }
}

pub struct Members {
    config: MembersConfig,
    reconciler: Reconciler,
    pub has_joined: bool,
    term: Term,
    proposed: Vec<(rusd_members::Proposal, Pending<ApplyResult>)>,
}

impl Members {
    pub fn start(
        Identity {
            member,
            incarnation,
            ..
        }: Identity,
    ) -> Self {
        let config = MembersConfig {
            member,
            name: "m".to_owned(),
            client_urls: vec!["http://m:2379".to_owned()],
            incarnation,
            pinner: std::sync::Arc::new([1; 32]),
            cluster_version: ClusterVersion { major: 3, minor: 6 },
        };
        Self {
            reconciler: Reconciler::new(config.clone()),
            has_joined: false,
            config,
            term: Term::default(),
            proposed: Vec::new(),
        }
    }

    /// True once: when this member can serve.
    fn settle(&mut self, may_serve: bool) -> bool {
        let reconciler = &mut self.reconciler;
        self.proposed.retain_mut(|(proposal, pending)| {
            let answer = pending.now();
            if let Some(answer) = &answer {
                reconciler.finished(proposal, matches!(answer, Ok(Ok(_))));
            }
            answer.is_none()
        });
        may_serve && reconciler.just_joined()
    }
}

impl Process {
    /// Whether the lease timer knows of any lease.
    pub fn counts_leases(&self) -> bool {
        !self.lease.timer.is_empty()
    }

    pub(super) fn lease_message(&mut self, message: Message, host: &mut Host) {
        let now_ms = self.now_ms(host);
        let fast = host.has(Planted::EarlyExpiry);
        let lease = &mut self.lease;
        // An input that has passed a tick has given the timer a later time.
        let is_early = matches!(message, Message::Tick(_))
            && !fast
            && super::is_early(&Message::Tick(now_ms), lease.timer.next_tick_ms());
        let proposes = matches!(message, Message::Tick(_) | Message::Leases(_));
        match message {
            Message::Tick(now_ms) => {
                lease.timer.tick(now_ms * if fast { 2 } else { 1 });
                lease.collect_refusals();
                lease.waiting.retain(|(_, reply)| reply.is_wanted());
            }
            Message::Role(role) => {
                lease.term = role.term;
                let leads = (role.role == Role::Leader).then_some(role.term);
                if leads.is_some() {
                    lease.deadlines.inherited(now_ms + ELECTION_MS);
                }
                if lease.timer.lead(leads, now_ms) {
                    lease.proposed.clear();
                    for (_, reply) in lease.waiting.drain(..) {
                        reply.send(Err(EtcdError::NotPrimary));
                    }
                }
            }
            Message::Leases(changed) => changed
                .changes
                .into_iter()
                .for_each(|change| lease.change(change, changed.at_ms)),
            Message::KeepAlive(renewal) => lease.keep_alive(renewal),
            Message::TimeToLive(question) => {
                let remaining = lease.timer.remaining(question.id, question.at_ms);
                question.reply.send(remaining.ok_or(EtcdError::NotPrimary));
            }
            _ => {}
        }
        let proposals = if proposes {
            self.lease.timer.proposals()
        } else {
            Vec::new()
        };
        assert!(
            !is_early || proposals.is_empty(),
            "the lease timer would sleep through {proposals:?}"
        );
        for proposal in proposals {
            let (id, pending) = self.propose(
                Party::Lease,
                proposal.request(),
                Some(self.lease.term),
                host,
            );
            if let Proposal::Revoke(lease) = proposal {
                host.mark("leases expired");
                host.checks.leases.expires(id);
                self.lease.deadlines.expires(lease.0);
                self.lease.proposed.insert(lease, pending);
            }
        }
        self.lease.timer.check();
    }

    pub(super) fn compactor_message(&mut self, message: Message, host: &mut Host) {
        let compactor = &mut self.compactor;
        let [policy_sleeps, pacing_sleeps] = [
            compactor.policy.next_tick_ms(),
            compactor.pacing.next_tick_ms(),
        ]
        .map(|due_ms| super::is_early(&message, due_ms));
        match message {
            Message::Tick(now_ms) => {
                compactor.settle();
                compactor.pacing.tick(now_ms);
                if let Some(revision) = compactor.policy.tick(now_ms) {
                    assert!(
                        !policy_sleeps,
                        "the compactor would sleep through a compaction"
                    );
                    let compaction = CompactionRequest {
                        revision,
                        physical: false,
                    };
                    let request = InternalRaftRequest {
                        compaction: Some(compaction),
                        ..Default::default()
                    };
                    let (_, pending) =
                        self.propose(Party::Compactor, request, Some(self.compactor.term), host);
                    self.compactor.proposed = Some(pending);
                }
            }
            Message::Role(role) => {
                compactor.term = role.term;
                compactor.policy.lead(role.role == Role::Leader);
            }
            Message::Revision(revision) => {
                self.mvcc.revision_taken();
                compactor.policy.revision(revision.revision);
            }
            Message::CompactionPending(pending) => compactor.pacing.pending(pending.revision),
            Message::Stepped(stepped) => {
                compactor.pacing.stepped(&stepped);
            }
            _ => {}
        }
        if let Some(records) = self.compactor.pacing.step() {
            assert!(!pacing_sleeps, "the compactor would sleep through a step");
            host.send(Party::Compactor, Party::Mvcc, Message::CompactStep(records));
        }
    }

    pub(super) fn members_message(&mut self, message: Message, host: &mut Host) {
        let may_serve = self.supervise(&message, host);
        self.check_consistency(&message, host);
        self.watch_vitals(host);
        if let Message::Tick(now_ms) = message
            && self.tick_quota(now_ms, host)
        {
            self.members.reconciler.raise(AlarmType::Nospace);
        }
        let members = &mut self.members;
        match message {
            Message::Tick(now_ms) => {
                let others = self.peers.connected.keys();
                let versions = others.map(|id| (*id, members.config.cluster_version));
                members.reconciler.connected(versions.collect());
                members.reconciler.tick(now_ms);
            }
            Message::Role(role) => {
                members.term = role.term;
                members.reconciler.role(&role);
            }
            Message::Members(published) => {
                let spoken = members.reconciler.changed(published);
                assert!(
                    spoken.is_ok(),
                    "the cluster's version is not spoken: {spoken:?}"
                );
            }
            _ => {}
        }
        if members.settle(may_serve) {
            self.members.has_joined = true;
            self.note_joined(host);
            self.joined(host);
        }
        for proposal in self.members.reconciler.proposals() {
            let request = self.members.reconciler.request(&proposal);
            let is_leaders = matches!(proposal, rusd_members::Proposal::Version(_));
            let term = is_leaders.then_some(self.members.term);
            let (_, pending) = self.propose(Party::Members, request, term, host);
            self.members.proposed.push((proposal, pending));
        }
    }
}
