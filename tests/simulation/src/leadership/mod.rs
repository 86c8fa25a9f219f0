//! The cores of Raft, health, priorities and leases together, under faults that last.
//!
//! A run begins with a healthy cluster that member 0 leads. Then disks turn slow, links grow long or lossy, and members
//! stop. Clients write and hold leases throughout. `checks` judges where leadership has gone, and what that has cost.

mod checks;
mod member;
mod plan;

use crate::checks::leases::Promises;
use crate::clock::{Clock, Micros, ms};
use crate::network::id;
use crate::random::Random;
pub use checks::Outcome;
use member::{Input, Member};
pub use plan::{Bug, Plan};
use rusd_messages::Index;
use std::collections::BTreeMap;

/// When the faults begin.
const ONSET_US: Micros = ms(10_000);
/// The end of a run.
const END_US: Micros = ms(90_000);
/// TCP's shortest retransmission timeout.
const RETRANSMISSION_US: Micros = ms(200);

/// All that is outside of the members.
struct World {
    plan: Plan,
    random: Random,
    clock: Clock<(usize, Input)>,
    /// When the last message on each link arrives. A link keeps the order.
    arrivals_us: BTreeMap<(usize, usize), Micros>,
    promises: Promises,
    requests: u64,
    /// The last entry that any member has applied.
    applied: Index,
    outcome: Outcome,
}

impl World {
    fn has_faults(&self) -> bool {
        self.clock.now_us() >= ONSET_US
    }

    fn has(&self, bug: Bug) -> bool {
        self.plan.bug == Some(bug)
    }

    fn send(&mut self, from: usize, to: usize, input: Input) {
        let mut delay_us = self.random.within(100..300);
        if self.has_faults() || !self.plan.is_distance_new {
            delay_us += ms(self.plan.places_ms[from].abs_diff(self.plan.places_ms[to])) / 2;
        }
        let is_lossy =
            self.has_faults() && self.plan.lossy.is_some_and(|it| it == from || it == to);
        if is_lossy && self.random.percent(15) {
            // Later packets reveal most losses. Each further loss doubles the timeout.
            // A fifth timeout would outlast the 5 s after which the transport replaces a silent stream.
            let timeouts = (0..4).take_while(|_| self.random.percent(28)).count();
            delay_us +=
                self.random.within(ms(20)..ms(100)) + RETRANSMISSION_US * ((1 << timeouts) - 1);
        }
        let arrival_us = self.arrivals_us.entry((from, to)).or_default();
        *arrival_us = (self.clock.now_us() + delay_us).max(*arrival_us);
        self.clock.at(*arrival_us, (to, input));
    }

    fn sync_us(&mut self, at: usize) -> Micros {
        let slow_us = ms(self.plan.syncs_ms[at]) * u64::from(self.has_faults());
        slow_us + self.random.within(500..1_500 + slow_us / 10)
    }
}

/// Runs a plan. It panics if a check fails.
pub fn run(seed: u64, plan: Plan) -> Outcome {
    // The test harness shows this only after a failure.
    println!("seed {seed}: {plan:?}");
    let mut world = World {
        plan: plan.clone(),
        random: Random::new(seed),
        clock: Clock::default(),
        arrivals_us: BTreeMap::new(),
        promises: Promises::default(),
        requests: 0,
        applied: Index(0),
        outcome: Outcome::default(),
    };
    let all = 0..plan.size();
    let mut members: Vec<_> = all
        .clone()
        .map(|at| Some(Member::start(at, &mut world)))
        .collect();
    for at in all.clone() {
        world
            .clock
            .at(ONSET_US - ms(3_000), (at, Input::MoveLeader(id(0))));
        for n in 1..=plan.handovers {
            let order = Input::MoveLeader(id(n as usize % plan.size()));
            world.clock.at(ONSET_US + n * ms(7_000), (at, order));
        }
    }
    for at in plan.stopped {
        if plan.stops_cleanly {
            world.clock.at(ONSET_US, (at, Input::Shutdown));
        }
        world.clock.at(ONSET_US + ms(500), (at, Input::Exit));
    }
    while let Some((at, input)) = world.clock.pop().filter(|_| world.clock.now_us() < END_US) {
        if matches!(input, Input::Exit) {
            members[at] = None;
            all.clone()
                .for_each(|to| world.send(at, to, Input::Gone(id(at))));
        } else if let Some(member) = &mut members[at] {
            member.handle(input, &mut world);
        }
    }
    world.outcome.check(&world.plan);
    world.outcome
}
