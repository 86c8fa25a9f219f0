//! The schedulers of three members feed one simulated log, in virtual time.
//!
//! A write crosses a link to the leader. The log syncs in batches: a batch takes the time of a sync plus the time to
//! process its cost, and the next one collects meanwhile. A batch commits one round trip later. Its writes are then
//! applied one at a time.

use super::key;
use rusd_api::fairness::{Bounds, Sample, Scheduler, Ticket};
use std::collections::VecDeque;

const STEP_US: u64 = 250;
/// The shell's timer.
const TICK_US: u64 = 5_000;
pub const SMALL: u64 = 2_400;
pub const POD: u64 = 17_000;
pub const LARGE: u64 = 102_000;
/// The cost that the log processes in a microsecond: 40,000 small puts a second.
const RATE: u64 = 100;
const BATCH_MAX: u64 = 8 << 20;
/// A quiet client writes this often, at the last member.
const QUIET_EVERY_US: u64 = 20_000;

#[derive(Clone, Copy)]
struct Write {
    member: usize,
    /// Connection 0 is the quiet one.
    connection: u64,
    cost: u64,
    called_us: u64,
}

type Proposed = (Write, u64, Option<Ticket>);

#[derive(Default)]
pub struct Cluster {
    /// Empty if every write is proposed at once, as in etcd.
    members: Vec<Scheduler<Write>>,
    pub now_us: u64,
    /// Whether each reply leads to another write.
    repeats: bool,
    /// The pods that arrive at each member in a second, whatever the replies.
    pub pods_per_second: [u64; 3],
    /// How far each member's clock is ahead.
    pub skew_us: [u64; 3],
    /// How long a write of a follower takes to reach member 0, the leader.
    pub forward_us: u64,
    /// From the leader to its quorum and back.
    pub round_trip_us: u64,
    /// The apply time of each byte of cost.
    pub apply_ns: u64,
    collecting: Vec<Proposed>,
    synced_us: u64,
    /// Writes in the log, and when each is applied.
    applying: VecDeque<(u64, Proposed)>,
    applied_cost: u64,
    /// These three cover the last run.
    pub quiet_latency_max_us: u64,
    pub latency_max_us: u64,
    pub cost_by_member: [u64; 3],
}

impl Cluster {
    pub fn scheduled() -> Self {
        let member = |_| {
            let mut scheduler = Scheduler::new(Bounds {
                window_max: 32 << 20,
                places: 75_000,
            });
            scheduler.set_members(3);
            scheduler
        };
        Self {
            members: (0..3).map(member).collect(),
            ..Self::default()
        }
    }

    /// `callers` at each member repeat writes of one cost.
    pub fn flooded(callers: [u64; 3], cost: u64) -> Self {
        let mut cluster = Self::scheduled();
        cluster.flood(callers, cost);
        cluster
    }

    pub fn flood(&mut self, callers: [u64; 3], cost: u64) {
        self.repeats = true;
        self.burst(callers, cost);
    }

    /// So many writes arrive at each member, on six connections.
    pub fn burst(&mut self, writes: [u64; 3], cost: u64) {
        for (member, writes) in writes.into_iter().enumerate() {
            (0..writes).for_each(|write| self.call(member, 1 + write % 6, cost));
        }
    }

    fn call(&mut self, member: usize, connection: u64, cost: u64) {
        let write = Write {
            member,
            connection,
            cost,
            called_us: self.now_us,
        };
        let Some(scheduler) = self.members.get_mut(member) else {
            return self.collecting.push((write, self.now_us, None));
        };
        let key = key(1, connection);
        let ticket = scheduler.admit(cost, false).or_else(|| {
            scheduler.tick(self.now_us + self.skew_us[member]);
            scheduler.admit_express(key, cost)
        });
        match ticket {
            Some(_) => self.collecting.push((write, self.now_us, ticket)),
            None => assert!(scheduler.enqueue(key, cost, write).is_ok()),
        }
    }

    fn reply(&mut self) {
        let due = self.applying.partition_point(|it| it.0 <= self.now_us);
        let applied = Vec::from_iter(self.applying.drain(..due).map(|it| it.1));
        self.applied_cost += applied.iter().map(|it| it.0.cost).sum::<u64>();
        for (write, proposed_us, ticket) in applied {
            if let Some(ticket) = ticket {
                let sample = ticket.is_timed().then_some(Sample {
                    now_us: self.now_us + self.skew_us[write.member],
                    latency_us: self.now_us - proposed_us,
                    applied_cost: self.applied_cost,
                });
                self.members[write.member].finish(ticket, sample);
            }
            let latency_us = self.now_us - write.called_us;
            if write.connection == 0 {
                self.quiet_latency_max_us = self.quiet_latency_max_us.max(latency_us);
                continue;
            }
            self.cost_by_member[write.member] += write.cost;
            self.latency_max_us = self.latency_max_us.max(latency_us);
            if self.repeats {
                self.call(write.member, write.connection, write.cost);
            }
        }
    }

    fn give_turns(&mut self) {
        for (scheduler, skew_us) in self.members.iter_mut().zip(self.skew_us) {
            if self.now_us.is_multiple_of(TICK_US) {
                scheduler.tick(self.now_us + skew_us);
            }
            while let Some((write, ticket)) = scheduler.next(false, |_| true) {
                self.collecting.push((write, self.now_us, Some(ticket)));
            }
        }
    }

    fn sync(&mut self, sync_us: u64) {
        let mut cost = 0;
        let fits = |it: &mut Proposed| {
            let has_arrived = it.0.member == 0 || it.1 + self.forward_us <= self.now_us;
            let fits = has_arrived && cost < BATCH_MAX;
            cost += if fits { it.0.cost } else { 0 };
            fits
        };
        let batch = Vec::from_iter(self.collecting.extract_if(.., fits));
        self.synced_us = self.now_us + sync_us + cost / RATE;
        let busy_us = self.applying.back().map_or(0, |it| it.0);
        let mut applied_us = busy_us.max(self.synced_us + self.round_trip_us);
        for proposed in batch {
            applied_us += proposed.0.cost * self.apply_ns / 1000;
            self.applying.push_back((applied_us, proposed));
        }
    }

    pub fn run(&mut self, duration_us: u64, sync_us: u64) {
        (self.quiet_latency_max_us, self.latency_max_us) = (0, 0);
        self.cost_by_member = [0; 3];
        for _ in 0..duration_us / STEP_US {
            let arrived = |rate: u64, at_us: u64| rate * at_us / 1_000_000;
            let in_step = |rate| arrived(rate, self.now_us + STEP_US) - arrived(rate, self.now_us);
            let pods = self.pods_per_second.map(in_step);
            self.now_us += STEP_US;
            self.burst(pods, POD);
            if self.now_us.is_multiple_of(QUIET_EVERY_US) {
                self.call(2, 0, SMALL);
            }
            self.reply();
            self.give_turns();
            if self.now_us >= self.synced_us {
                self.sync(sync_us);
            }
        }
    }

    /// Lets the windows settle. Returns the quiet client's worst latency in milliseconds, and the throughput as a
    /// percentage of [`RATE`].
    pub fn measure(&mut self, sync_us: u64) -> (u64, u64) {
        const MEASURED_US: u64 = 1_000_000;
        self.run(500_000 + 100 * (sync_us + self.round_trip_us), sync_us);
        self.run(MEASURED_US, sync_us);
        let cost: u64 = self.cost_by_member.iter().sum();
        (
            self.quiet_latency_max_us / 1000,
            cost * 100 / (RATE * MEASURED_US),
        )
    }
}
