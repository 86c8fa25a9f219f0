//! A model cluster whose members run the cores of health and of priority, with the actor's timing.

use super::super::{Cause, Facts, Health, ROUND_MS};
use crate::priority::{self, Priorities, PriorityConfig};
use rusd_messages::cells::peer_health::Reports;
use rusd_messages::leadership::Notice;
use rusd_messages::{Index, MemberId, Term};
use rusd_proto::quorum::Condition;
use std::collections::BTreeSet;

const STEP_MS: u64 = 10;

#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    pub sync_ms: u64,
    /// It runs for the first third of each such period.
    pub throttle_ms: u64,
    pub is_short: bool,
    pub condition: Condition,
    /// What its links add to a round trip.
    pub distance_ms: u64,
    /// Whether its Raft thread never rests.
    pub is_busy: bool,
    pub is_down: bool,
    /// A transfer to it fails.
    pub refuses: bool,
}

pub struct Member {
    pub core: Health,
    pub faults: Faults,
    pub ticks: u64,
    priorities: Priorities,
    /// Its clock is ahead by so much.
    offset_ms: u64,
    ticked_ms: u64,
    due_ms: u64,
    reports: Reports,
    syncs: (u64, u64),
    /// The start and the end of the running sync.
    writing: Option<(u64, u64)>,
}

#[derive(Default)]
pub struct World {
    pub members: Vec<Member>,
    pub leader: usize,
    /// Each sender and receiver between which packets are dropped.
    pub cuts: BTreeSet<(usize, usize)>,
    /// The longest random delay of every tick and sync, as on an overloaded host.
    pub noise_ms: u64,
    /// The time between writes. 0 for none.
    pub write_ms: u64,
    /// How often a member was sick at a tick.
    pub sick_ticks: u64,
    /// How often a leader was told to step down. The model then elects it again.
    pub resignations: usize,
    transfers: usize,
    now_ms: u64,
    term: Term,
    random: u64,
}

pub fn id(at: usize) -> MemberId {
    MemberId(at as u64 + 1)
}

impl World {
    /// A cluster that has run for ten seconds.
    pub fn new(seed: u64, priorities: &[u32]) -> Self {
        // The test harness shows this only after a failure.
        println!("seed {seed}");
        let mut world = Self {
            random: seed,
            write_ms: 50,
            ..Self::default()
        };
        for (at, priority) in priorities.iter().enumerate() {
            let member = world.start(at, *priority);
            world.members.push(member);
        }
        world.run(10);
        world
    }

    pub fn start(&mut self, at: usize, priority: u32) -> Member {
        let config = PriorityConfig {
            member: id(at),
            priority,
            interval_ms: 1_000,
        };
        Member {
            core: Health::new(config),
            priorities: Priorities::new(config),
            faults: Faults::default(),
            ticks: 0,
            offset_ms: self.below(100) * STEP_MS,
            ticked_ms: 0,
            due_ms: 0,
            reports: Reports::new(),
            syncs: (0, 0),
            writing: None,
        }
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random >> 33) % bound
    }

    pub fn sick(&self, cause: Cause) -> Vec<usize> {
        (0..self.members.len())
            .filter(|at| self.members[*at].core.has(cause))
            .collect()
    }

    /// Returns the number of transfers that were started.
    pub fn run(&mut self, seconds: u64) -> usize {
        self.run_ms(seconds * 1_000)
    }

    pub fn run_ms(&mut self, span_ms: u64) -> usize {
        for _ in 0..span_ms / STEP_MS {
            self.now_ms += STEP_MS;
            (0..self.members.len()).for_each(|at| self.step(at));
        }
        std::mem::take(&mut self.transfers)
    }

    fn step(&mut self, at: usize) {
        let noise_ms = self.below(self.noise_ms + 1);
        let member = &mut self.members[at];
        let (faults, now_ms) = (member.faults, self.now_ms + member.offset_ms);
        let phase_ms = self.now_ms.checked_rem(faults.throttle_ms);
        if faults.is_down || phase_ms >= Some(faults.throttle_ms / 3) {
            return;
        }
        if let Some((start_ms, end_ms)) = member.writing.take_if(|it| it.1 <= now_ms) {
            member.syncs = (
                member.syncs.0 + 1,
                member.syncs.1 + 1_000 * (end_ms - start_ms),
            );
        }
        if self.now_ms.is_multiple_of(self.write_ms) {
            member
                .writing
                .get_or_insert((now_ms, now_ms + 2 + faults.sync_ms + noise_ms));
        }
        if now_ms >= member.due_ms {
            self.tick(at, now_ms);
            let member = &mut self.members[at];
            let round_ms = (now_ms + 1).next_multiple_of(ROUND_MS);
            let due_ms = member
                .core
                .next_tick_ms()
                .map_or(round_ms, |it| it.min(round_ms));
            (member.ticked_ms, member.due_ms) = (now_ms, due_ms.max(now_ms + 50) + noise_ms);
        }
    }

    fn tick(&mut self, at: usize, now_ms: u64) {
        let all = 0..self.members.len();
        let raft = priority::Facts {
            term: self.term,
            leader: Some(id(self.leader)),
            committed: Index(self.now_ms),
            applied: Index(self.now_ms),
            is_healthy: true,
            ..Default::default()
        };
        let member = &mut self.members[at];
        let facts = Facts {
            raft,
            has_joined: true,
            voters: all.clone().map(id).collect(),
            reporting: all.clone().filter(|it| *it != at).map(id).collect(),
            reports: member.reports.clone(),
            syncs: member.syncs,
            writing_since_ms: member.writing.map(|it| it.0),
            is_short: member.faults.is_short,
            condition: member.faults.condition,
            busy_ms: now_ms * u64::from(member.faults.is_busy),
            ..Facts::default()
        };
        let effects = member.core.tick(now_ms, facts);
        let bid = member.priorities.tick(now_ms, &raft);
        member.ticks += 1;
        let distance_ms = member.faults.distance_ms;
        self.sick_ticks += u64::from(Cause::ALL.iter().any(|it| member.core.has(*it)));
        for to in all.filter(|to| *to != at && !self.cuts.contains(&(at, *to))) {
            let (peer, Some(report)) = (&mut self.members[to], &effects.report) else {
                break;
            };
            let mut report = report.clone();
            for echo_ms in report.echoes_ms.values_mut() {
                *echo_ms = echo_ms.saturating_sub(distance_ms + peer.faults.distance_ms);
            }
            let before = peer
                .reports
                .insert(id(at), (self.now_ms + peer.offset_ms, report.clone()));
            if before.is_none_or(|it| it.1.summary != report.summary) {
                peer.due_ms = peer.ticked_ms + 50;
            }
        }
        let leader = &mut self.members[self.leader];
        let bid = bid.filter(|_| !self.cuts.contains(&(at, self.leader)));
        let preferred = bid.and_then(|it| {
            let notice = Notice { peer: id(at), ..it };
            leader
                .core
                .hear_notice(notice, &mut leader.priorities, &raft)
        });
        let decided = effects.transfer.or(preferred);
        self.resignations += usize::from(decided.is_some_and(|it| it.target.is_none()));
        if let Some(target) = decided.and_then(|it| it.target) {
            self.transfers += 1;
            let target = target.0 as usize - 1;
            if !self.members[target].faults.refuses {
                (self.leader, self.term) = (target, Term(self.term.0 + 1));
            }
        }
    }
}
