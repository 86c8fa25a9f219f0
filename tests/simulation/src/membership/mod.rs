//! `--auto-membership`, simulated from a seed: its core on each host, over raft-rs, from empty disks on.
//!
//! `shell` performs the effects of the cores, `faults` is what happens to the hosts, and `checks` has the rules. A
//! stale copy of a volume counts as detected at its start; the main simulation covers that detection.

mod checks;
mod faults;
mod replica;
mod shell;

use crate::random::Random;
use raft::eraftpb::Message;
use replica::{Command, Data, Replica};
use rusd_autopilot::{Autopilot, Input, Listed, Notes, Report, Target, Task, View};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const ELECTION_MS: u64 = 1_000;
const TIMEOUT_MS: u64 = 3_000;
const STEP_MS: u64 = 100;
const FAULTS_MS: u64 = 90_000;
/// Longer than any backoff that the faults can cause.
const RECOVERY_MS: u64 = 300_000;
/// The hosts before it are m0 to m4. It has the name of one of them.
const TWIN: usize = 5;

/// A bug that is injected into the inputs of the cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    TimeoutCountsAsEmpty,
    SkipsTheSecondPhase,
    SetsDataAsideEarly,
    DeadMembersSeemHealthy,
    LiveMembersSeemSilent,
    RemovalIgnoresConditions,
}

#[derive(Clone, Default)]
struct Disk {
    notes: Notes,
    data: Option<Data>,
}

struct Process {
    id: u64,
    core: Autopilot,
    replica: Option<Replica>,
    /// The command of its task, and when that times out.
    proposed: Option<(usize, u64)>,
}

#[derive(Default)]
struct Host {
    name: String,
    url: String,
    /// The length of its `--initial-cluster`.
    listed: usize,
    disk: Disk,
    /// A volume that may return.
    spare: Option<Disk>,
    process: Option<Process>,
    starts_ms: u64,
    resolves_ms: u64,
    /// Hosts that are cut off reach only each other.
    cut_until_ms: u64,
    /// From when and until when its log takes no entries.
    paused_ms: Range<u64>,
}

/// Each event is for one process.
enum Event {
    Input(Input),
    /// Its request arrives.
    Request(Target, Box<Report>),
    Perform(Task),
    Open,
    Raft(Box<Message>),
}

struct World {
    random: Random,
    bug: Option<Bug>,
    traces: bool,
    now_ms: u64,
    hosts: Vec<Host>,
    /// Whether the twin answers at the URL that it shares.
    prefers_twin: bool,
    has_discovery: bool,
    has_pauses: bool,
    events: BTreeMap<(u64, u64), (usize, u64, Event)>,
    scheduled: u64,
    commands: Vec<Command>,
    /// The commands that begin the log of each history.
    initial: BTreeMap<u64, Vec<usize>>,
    /// The state of the cluster as of the highest index that any member has applied.
    newest: View,
    ledger: checks::Ledger,
    /// The first word of each decision, and the outcome.
    seen: BTreeSet<String>,
}

/// Runs a seed, and panics if it breaks a rule. Returns the kinds of decision that were made, and `converged` or
/// `waits`.
pub fn run(seed: u64, bug: Option<Bug>, traces: bool) -> BTreeSet<String> {
    play(World::new(seed, bug, traces))
}

/// As [`run`], and the logs of followers also pause, as on a full disk.
pub fn run_with_pauses(seed: u64, bug: Option<Bug>, traces: bool) -> BTreeSet<String> {
    play(World {
        has_pauses: true,
        ..World::new(seed, bug, traces)
    })
}

fn play(mut world: World) -> BTreeSet<String> {
    while world.now_ms < FAULTS_MS {
        world.disturb();
        world.step();
    }
    if world.bug.is_some() {
        // It must break a rule of safety.
        return world.seen;
    }
    while !world.has_converged() && world.now_ms < FAULTS_MS + RECOVERY_MS {
        world.heal();
        (0..=TWIN).for_each(|at| world.redial(at));
        world.step();
    }
    world.check_outcome();
    world.seen
}

impl World {
    fn new(seed: u64, bug: Option<Bug>, traces: bool) -> Self {
        let mut random = Random::new(seed);
        let (listed, doubled) = (random.pick(&[3, 3, 5]), random.size(0..3));
        let mut host = |at: usize| Host {
            name: format!("m{}", if at == TWIN { doubled } else { at }),
            url: format!(
                "u{}",
                if at == TWIN && random.percent(50) {
                    doubled
                } else {
                    at
                }
            ),
            listed: if at < listed || at == TWIN { listed } else { 5 },
            starts_ms: match at {
                TWIN if random.percent(60) => u64::MAX,
                3 | 4 if at >= listed => random.within(15_000..40_000),
                _ => random.within(0..6_000),
            },
            resolves_ms: random.within(0..8_000),
            ..Host::default()
        };
        Self {
            hosts: (0..=TWIN).map(&mut host).collect(),
            has_discovery: random.percent(30),
            has_pauses: false,
            random,
            bug,
            traces,
            now_ms: 0,
            prefers_twin: false,
            events: BTreeMap::new(),
            scheduled: 0,
            commands: Vec::new(),
            initial: BTreeMap::new(),
            newest: View::default(),
            ledger: checks::Ledger::default(),
            seen: BTreeSet::new(),
        }
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        for at in 0..self.hosts.len() {
            self.tick(at);
        }
        while let Some(next) = self
            .events
            .first_entry()
            .filter(|it| it.key().0 <= self.now_ms)
        {
            let (at, process, event) = next.remove();
            if self.hosts[at]
                .process
                .as_ref()
                .is_some_and(|it| it.id == process)
            {
                self.happen(at, event);
            }
        }
    }

    fn has_faults(&self) -> bool {
        self.now_ms < FAULTS_MS
    }

    fn soon(&mut self, at: usize, event: Event) {
        let is_slow = self.has_faults() && self.random.percent(3);
        let delay_ms = self.random.within(1..if is_slow { 900 } else { 100 });
        self.schedule(delay_ms, at, event);
    }

    fn schedule(&mut self, delay_ms: u64, at: usize, event: Event) {
        self.scheduled += 1;
        if let Some(process) = &self.hosts[at].process {
            self.events.insert(
                (self.now_ms + delay_ms, self.scheduled),
                (at, process.id, event),
            );
        }
    }

    fn trace(&self, at: usize, what: impl std::fmt::Debug) {
        if self.traces {
            println!(
                "{:>7} host {at} {}: {what:x?}",
                self.now_ms, self.hosts[at].name
            );
        }
    }

    fn listed(&self, at: usize) -> Listed {
        Listed {
            name: self.hosts[at].name.clone(),
            urls: vec![self.hosts[at].url.clone()],
        }
    }

    fn replica(&self, at: usize) -> Option<&Replica> {
        self.hosts[at].process.as_ref()?.replica.as_ref()
    }

    fn is_paused(&self, at: usize) -> bool {
        self.hosts[at].paused_ms.contains(&self.now_ms)
    }

    fn has_link(&self, from: usize, to: usize) -> bool {
        let is_cut = |at: usize| self.hosts[at].cut_until_ms > self.now_ms;
        is_cut(from) == is_cut(to) && self.hosts[to].process.is_some()
    }

    /// The host that answers a request to a URL.
    fn dial(&self, from: usize, url: &str) -> Option<usize> {
        let mut named = (0..=TWIN).filter(|at| self.hosts[*at].url == url);
        let to = if self.prefers_twin {
            named.next_back()
        } else {
            named.next()
        }?;
        (self.hosts[to].resolves_ms <= self.now_ms && self.has_link(from, to)).then_some(to)
    }

    /// The host that runs a member of the sender's cluster, if there is a link to it.
    fn find(&self, from: usize, member: u64) -> Option<usize> {
        let ids = (self.replica(from)?.view.cluster, member);
        let runs_it = |at: &usize| {
            self.replica(*at)
                .is_some_and(|it| (it.view.cluster, it.view.member) == ids)
        };
        (0..=TWIN)
            .find(runs_it)
            .filter(|to| self.has_link(from, *to))
    }
}
