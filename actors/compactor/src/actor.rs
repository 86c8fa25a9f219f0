//! The shell: messages in, proposals and steps out, and what operators read in the log.
#![allow(clippy::disallowed_methods)]

use crate::metrics;
use crate::pacing::{Pace, Pacing};
use crate::policy::{AutoCompaction, AutoMode};
use crate::report;
use actix::{Actor, ActorContext, Context};
use rusd_messages::compactor::{CompactStepped, CompactionPending, RevisionAdvanced};
use rusd_messages::mvcc::CompactStep;
use rusd_messages::ticker::{Ticker, Ticking};
use rusd_messages::{Dropped, Pending, Port, Proposer, Role, RoleChanged, Stop, Term, receive};
use rusd_proto::etcdserverpb::{CompactionRequest, InternalRaftRequest};
use rusd_proto::{ApplyResult, EtcdError};
use std::time::{Duration, Instant};

/// Settings of the compactor.
#[derive(Clone, Copy, Debug)]
pub struct CompactorConfig {
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto: AutoMode,
    /// `--compaction-batch-limit`: records removed in one go.
    pub batch_records: usize,
    /// `--compaction-sleep-interval`: the pause after each batch.
    pub pause_ms: u64,
}

impl CompactorConfig {
    fn pace(&self) -> Pace {
        Pace {
            step_records: self.batch_records.max(1),
            pause_ms: self.pause_ms,
        }
    }
}

struct Proposed {
    revision: i64,
    started: Instant,
    pending: Pending<ApplyResult>,
}

/// Who the compactor tells.
#[derive(Clone, Debug)]
pub struct Links {
    /// Raft.
    pub proposer: Proposer,
    /// The state machine.
    pub compact_step: Port<CompactStep>,
}

/// The actor.
pub struct Compactor {
    ticker: Ticker,
    auto: AutoMode,
    policy: AutoCompaction,
    pacing: Pacing,
    links: Links,
    /// What is proposed, is proposed as the leader of this term.
    term: Term,
    proposed: Option<Proposed>,
    /// When the step on its way was asked for.
    step_started: Option<Instant>,
    /// When the first step of the removal was asked for.
    removal_started: Option<Instant>,
}

impl Actor for Compactor {
    type Context = Context<Self>;
}

impl Compactor {
    pub(crate) fn new(config: CompactorConfig, links: Links) -> Self {
        Self {
            ticker: Ticker::default(),
            auto: config.auto,
            policy: AutoCompaction::new(config.auto),
            pacing: Pacing::new(config.pace()),
            links,
            term: Term::default(),
            proposed: None,
            step_started: None,
            removal_started: None,
        }
    }

    fn propose(&mut self, revision: i64) {
        report::proposing(self.auto, revision);
        let started = Instant::now();
        let request = InternalRaftRequest {
            compaction: Some(CompactionRequest {
                revision,
                physical: false,
            }),
            ..Default::default()
        };
        match self.links.proposer.propose_in(self.term, request) {
            Ok(pending) => {
                self.proposed = Some(Proposed {
                    revision,
                    started,
                    pending,
                });
                self.settle();
            }
            Err(error) => self.settled(revision, started.elapsed(), Some(error.to_string())),
        }
    }

    /// Learns how a proposed compaction ended.
    fn settle(&mut self) {
        let Some(proposed) = &mut self.proposed else {
            return;
        };
        let Some(answer) = proposed.pending.now() else {
            return;
        };
        let (revision, took) = (proposed.revision, proposed.started.elapsed());
        self.proposed = None;
        let failure = match answer {
            Ok(Ok(_) | Err(EtcdError::Compacted)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(Dropped) => Some(Dropped.to_string()),
        };
        self.settled(revision, took, failure);
    }

    fn settled(&mut self, revision: i64, took: Duration, failure: Option<String>) {
        self.policy.finished(failure.is_none());
        report::proposed(self.auto, revision, took, failure.as_deref());
    }

    /// Asks for a step, if one is due.
    fn step(&mut self) {
        let Some(max_records) = self.pacing.step() else {
            return;
        };
        let told = self.links.compact_step.tell(CompactStep { max_records });
        if told.is_ok() {
            let now = Instant::now();
            self.step_started = Some(now);
            self.removal_started.get_or_insert(now);
        } else {
            self.pacing.not_stepped();
        }
    }

    fn stepped(&mut self, stepped: CompactStepped) {
        if let Some(started) = self.step_started.take() {
            metrics::PAUSE.observe(started.elapsed().as_millis() as f64);
        }
        metrics::KEYS.inc_by(stepped.removed as u64);
        if let Some(finished) = self.pacing.stepped(&stepped) {
            let took = self.removal_started.take().map(|started| started.elapsed());
            report::finished(&finished, took.unwrap_or_default());
        }
        self.step();
    }

    fn pending(&mut self, revision: i64) {
        self.pacing.pending(revision);
        self.step();
    }
}

impl Ticking for Compactor {
    fn ticker(&mut self) -> &mut Ticker {
        &mut self.ticker
    }

    fn tick(&mut self, now_ms: u64, _: &mut Context<Self>) {
        self.settle();
        if let Some(revision) = self.policy.tick(now_ms) {
            self.propose(revision);
        }
        self.pacing.tick(now_ms);
        self.step();
    }

    fn next_tick_ms(&self) -> Option<u64> {
        let answer_ms = self.proposed.as_ref().map(|_| 0);
        [
            answer_ms,
            self.policy.next_tick_ms(),
            self.pacing.next_tick_ms(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// The default pause between two steps of a compaction.
    fn period_ms(&self) -> u64 {
        10
    }
}

receive! { ticking Compactor:
    RevisionAdvanced => |actor, advanced, _context| actor.policy.revision(advanced.revision);
    CompactionPending => |actor, pending, _context| actor.pending(pending.revision);
    CompactStepped => |actor, stepped, _context| actor.stepped(stepped);
    CompactorConfig => |actor, config, _context| {
        actor.auto = config.auto;
        actor.policy.set_mode(config.auto);
        actor.pacing.set_pace(config.pace());
    };
    RoleChanged => |actor, changed, _context| {
        actor.term = changed.term;
        actor.policy.lead(changed.role == Role::Leader);
    };
    Stop => |_actor, stop, context| {
        stop.reply.send(());
        context.stop();
    };
}
