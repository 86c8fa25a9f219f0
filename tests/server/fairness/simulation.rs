//! The schedulers of three members feed one simulated log, in virtual time.
//!
//! The log commits in batches. A batch takes the time of a sync plus the time to process its cost, and the next one
//! collects meanwhile.

use super::key;
use rusd::api::fairness::{Bounds, Sample, Scheduler, Ticket};

const STEP_US: u64 = 250;
const SMALL: u64 = 2_400;
const LARGE: u64 = 102_000;
/// The cost that the cluster processes in a microsecond: 40,000 small puts a second.
const RATE: u64 = 100;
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

type Proposed = (Write, u64, Ticket);

struct Cluster {
    members: [Scheduler<Write>; 3],
    now_us: u64,
    /// How long a write of a follower takes to reach member 0, the leader.
    forward_us: u64,
    collecting: Vec<Proposed>,
    committing: (u64, Vec<Proposed>),
    applied_cost: u64,
    quiet_latency_max_us: u64,
    cost_by_member: [u64; 3],
}

impl Cluster {
    /// `callers` at each member repeat writes of one cost, on six connections.
    fn flooded(callers: [u64; 3], cost: u64) -> Self {
        let bounds = Bounds {
            window_max: 32 << 20,
            places: 75_000,
        };
        let mut cluster = Self {
            members: [(); 3].map(|()| Scheduler::new(bounds)),
            now_us: 0,
            forward_us: 0,
            collecting: Vec::new(),
            committing: (0, Vec::new()),
            applied_cost: 0,
            quiet_latency_max_us: 0,
            cost_by_member: [0; 3],
        };
        for (member, callers) in callers.into_iter().enumerate() {
            cluster.members[member].set_members(3);
            (0..callers).for_each(|caller| cluster.call(member, 1 + caller % 6, cost));
        }
        cluster
    }

    fn call(&mut self, member: usize, connection: u64, cost: u64) {
        let write = Write {
            member,
            connection,
            cost,
            called_us: self.now_us,
        };
        let (scheduler, key) = (&mut self.members[member], key(1, connection));
        let ticket = scheduler.admit(cost, false);
        match ticket.or_else(|| scheduler.admit_express(key, cost)) {
            Some(ticket) => self.collecting.push((write, self.now_us, ticket)),
            None => assert!(scheduler.enqueue(key, cost, write).is_ok()),
        }
    }

    fn commit(&mut self, sync_us: u64) {
        let committed = std::mem::take(&mut self.committing.1);
        self.applied_cost += committed.iter().map(|it| it.0.cost).sum::<u64>();
        for (write, proposed_us, ticket) in committed {
            let sample = ticket.is_timed().then_some(Sample {
                now_us: self.now_us,
                latency_us: self.now_us - proposed_us,
                applied_cost: self.applied_cost,
            });
            self.members[write.member].finish(ticket, sample);
            self.cost_by_member[write.member] += write.cost;
            if write.connection == 0 {
                let latency_us = self.now_us - write.called_us;
                self.quiet_latency_max_us = self.quiet_latency_max_us.max(latency_us);
            } else {
                self.call(write.member, write.connection, write.cost);
            }
        }
        for scheduler in &mut self.members {
            scheduler.tick(self.now_us);
            while let Some((write, ticket)) = scheduler.next(false, |_| true) {
                self.collecting.push((write, self.now_us, ticket));
            }
        }
        let has_arrived =
            |it: &mut Proposed| it.0.member == 0 || it.1 + self.forward_us <= self.now_us;
        let batch = Vec::from_iter(self.collecting.extract_if(.., has_arrived));
        let cost: u64 = batch.iter().map(|it| it.0.cost).sum();
        self.committing = (self.now_us + sync_us + cost / RATE, batch);
    }

    fn run(&mut self, duration_us: u64, sync_us: u64) {
        (self.quiet_latency_max_us, self.cost_by_member) = (0, [0; 3]);
        for _ in 0..duration_us / STEP_US {
            self.now_us += STEP_US;
            if self.now_us.is_multiple_of(QUIET_EVERY_US) {
                self.call(2, 0, SMALL);
            }
            if self.now_us >= self.committing.0 {
                self.commit(sync_us);
            }
        }
    }

    /// Lets the windows settle. Returns the quiet client's worst latency in milliseconds, and the throughput as a
    /// percentage of [`RATE`].
    fn measure(&mut self, sync_us: u64) -> (u64, u64) {
        const MEASURED_US: u64 = 1_000_000;
        self.run(500_000 + 100 * sync_us, sync_us);
        self.run(MEASURED_US, sync_us);
        let cost: u64 = self.cost_by_member.iter().sum();
        (
            self.quiet_latency_max_us / 1000,
            cost * 100 / (RATE * MEASURED_US),
        )
    }
}

#[test]
fn a_quiet_client_waits_little_whichever_members_take_the_flood() {
    for (callers, cost) in [
        ([0, 0, 4000], SMALL),
        ([4000, 0, 0], SMALL),
        ([1400, 1300, 1300], SMALL),
        ([0, 0, 300], LARGE),
        ([300, 0, 0], LARGE),
        ([100, 100, 100], LARGE),
    ] {
        let (latency_ms, percent) = Cluster::flooded(callers, cost).measure(500);
        println!("{callers:?} of {cost}: {latency_ms} ms, {percent} %");
        assert!(latency_ms <= if cost == SMALL { 25 } else { 40 } && percent >= 85);
    }
}

#[test]
fn the_window_follows_a_disk_that_turns_slow_and_then_fast() {
    for callers in [[300, 0, 0], [100, 100, 100]] {
        let mut cluster = Cluster::flooded(callers, LARGE);
        cluster.measure(500);
        let (latency_ms, percent) = cluster.measure(30_000);
        println!("{callers:?}, slow: {latency_ms} ms, {percent} %");
        assert!(latency_ms <= 300 && percent >= 65);
        // Past the next probe.
        cluster.run(12_000_000, 500);
        let (latency_ms, percent) = cluster.measure(500);
        println!("{callers:?}, fast again: {latency_ms} ms, {percent} %");
        assert!(latency_ms <= 40 && percent >= 85);
    }
}

#[test]
fn a_flood_that_starts_later_at_another_member_gets_its_share() {
    let mut cluster = Cluster::flooded([4000, 0, 0], SMALL);
    cluster.measure(500);
    (0..4000).for_each(|caller| cluster.call(1, 1 + caller % 6, SMALL));
    let (latency_ms, _) = cluster.measure(500);
    let [first, second, _] = cluster.cost_by_member;
    println!("{latency_ms} ms, {first} and {second}");
    assert!(latency_ms <= 25 && first.max(second) <= 2 * first.min(second));
}

#[test]
fn followers_get_their_share_although_their_latency_is_higher() {
    let mut cluster = Cluster::flooded([333; 3], SMALL);
    cluster.forward_us = 2_000;
    let (latency_ms, percent) = cluster.measure(500);
    let [leader, first, second] = cluster.cost_by_member;
    println!("{latency_ms} ms, {percent} %, {leader}, {first} and {second}");
    assert!(latency_ms <= 40 && leader <= 2 * first.min(second));
}
