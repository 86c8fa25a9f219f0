//! Drives [`Space`] by seeds against model disks, for one member and for three.

use super::{Peers, Plan, Space, Spending, Usage, segment_bytes};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rusd_messages::space::Refusal;
use rusd_storage::engine::Volume;

const MB: u64 = 1 << 20;
const STEP_MS: u64 = 50;
/// The largest request.
const PUT_BYTES_MAX: u64 = 3 * MB / 2;

#[derive(Clone, Copy)]
enum Entry {
    Put(u64),
    /// Deletes all keys, and compacts.
    Clear,
}

struct Member {
    space: Space,
    plan: Option<Plan>,
    left: i64,
    total_bytes: u64,
    neighbour_bytes: u64,
    /// The engine's file, which never shrinks.
    engine_bytes: u64,
    stored_bytes: u64,
    /// Applied, and only in the engine's memory.
    unpersisted_bytes: u64,
    log_bytes: u64,
    /// How many entries it has.
    entries: usize,
}

impl Member {
    fn new(total_bytes: u64) -> Self {
        let volume = Volume {
            free_bytes: total_bytes,
            total_bytes,
        };
        Self {
            space: Space::new(segment_bytes(32 * MB, volume)),
            plan: None,
            left: 0,
            total_bytes,
            neighbour_bytes: 0,
            engine_bytes: 0,
            stored_bytes: 0,
            unpersisted_bytes: 0,
            log_bytes: 0,
            entries: 0,
        }
    }

    fn free_bytes(&self) -> u64 {
        let used = self.neighbour_bytes + self.engine_bytes + self.log_bytes;
        assert!(used <= self.total_bytes, "a member has filled its disk");
        self.total_bytes - used
    }

    fn is(&self, condition: fn(&Plan) -> bool) -> bool {
        self.plan.as_ref().is_some_and(condition)
    }

    fn measure(&mut self, now_ms: u64, peers: Peers) {
        let usage = Usage {
            storage: Volume {
                free_bytes: self.free_bytes(),
                total_bytes: self.total_bytes,
            },
            log: None,
            engine_bytes: self.engine_bytes,
            unused_bytes: Some(self.engine_bytes - self.stored_bytes),
            reuses_space: true,
            logical_bytes: self.stored_bytes + self.unpersisted_bytes,
            unwritten_bytes: self.unpersisted_bytes,
            unpersisted_bytes: self.unpersisted_bytes,
            checkpoint_bytes: 0,
            copies_bytes: 0,
            log_bytes: self.log_bytes,
        };
        let spending = Spending {
            left_before: self.left,
            in_flight_bytes: 0,
            left: self.left,
            is_blocked: false,
        };
        let plan = self.space.plan(now_ms, &usage, spending, peers);
        assert!(!(peers.all_report && plan.raises_alarm));
        (self.plan, self.left) = (Some(plan), plan.granted_bytes);
    }

    /// Takes entries until the plan calls for a measurement.
    fn follow(&mut self, log: &[Entry]) {
        let Some(plan) = self.plan.filter(|it| !it.pauses_appends) else {
            return;
        };
        while let Some(entry) = log.get(self.entries)
            && self.unpersisted_bytes <= plan.verdict.unpersisted_bytes_max
        {
            match *entry {
                Entry::Put(bytes) => {
                    self.unpersisted_bytes += bytes;
                    self.log_bytes += bytes;
                }
                Entry::Clear => {
                    self.persist();
                    self.stored_bytes = 0;
                }
            }
            self.entries += 1;
        }
    }

    fn persist(&mut self) {
        self.stored_bytes += std::mem::take(&mut self.unpersisted_bytes);
        self.engine_bytes = self.engine_bytes.max(self.stored_bytes);
        self.free_bytes();
        if let Some(plan) = self.plan.filter(|it| it.verdict.is_short) {
            let kept = plan.verdict.retained_bytes_max + 2 * self.space.segment_bytes;
            self.log_bytes = self.log_bytes.min(kept);
        }
    }
}

struct Cluster {
    members: Vec<Member>,
    log: Vec<Entry>,
    random: StdRng,
    now_ms: u64,
}

impl Cluster {
    fn new(seed: u64, sizes: &[u64]) -> Self {
        Self {
            members: sizes.iter().map(|it| Member::new(it * MB)).collect(),
            log: Vec::new(),
            random: StdRng::seed_from_u64(seed),
            now_ms: 0,
        }
    }

    /// Whether a quorum has all entries. Raft takes few entries beyond the committed ones.
    fn has_committed(&self) -> bool {
        let current = self.members.iter();
        current.filter(|it| it.entries == self.log.len()).count() > self.members.len() / 2
    }

    /// One round of measurements, with a burst of up to `puts` through one member. Returns the admitted ones.
    fn step(&mut self, puts: usize) -> usize {
        self.now_ms += STEP_MS;
        let count = self.members.len();
        // The reports are a round old.
        let lacking = self.members.iter().map(|it| it.is(|it| it.lacks_room));
        let lacking: Vec<bool> = lacking.collect();
        for (own, member) in self.members.iter_mut().enumerate() {
            let full = lacking.iter().filter(|it| **it).count() - usize::from(lacking[own]);
            let peers = Peers {
                all_report: count > 1,
                is_voter: true,
                voters: count - 1,
                with_room: count - 1 - full,
                full,
                ..Peers::default()
            };
            member.measure(self.now_ms, peers);
        }
        let (before, through) = (self.log.len(), self.random.random_range(0..count));
        if self.has_committed() {
            let member = &mut self.members[through];
            while self.log.len() < before + puts && member.left > 0 {
                let bytes = self.random.random_range(1..=PUT_BYTES_MAX);
                member.left -= bytes as i64;
                self.log.push(Entry::Put(bytes));
            }
        }
        for member in &mut self.members {
            member.follow(&self.log);
            if self.random.random_bool(0.6) {
                member.persist();
            }
        }
        self.log.len() - before
    }

    fn run(&mut self, steps: usize, puts: usize) -> usize {
        (0..steps).map(|_| self.step(puts)).sum()
    }

    fn refusals(&self) -> Vec<Option<Refusal>> {
        self.members.iter().map(|it| it.plan?.refusal).collect()
    }
}

#[test]
fn no_disk_fills_and_a_compaction_restores_writes() {
    for seed in 0..200 {
        let size = 256 + seed * 7 % 800;
        let (sizes, refusal) = match seed % 4 {
            0 => (vec![size], Refusal::Alarm),
            1 => (vec![size; 3], Refusal::NoQuorum),
            2 => (vec![size, size, 4 * size], Refusal::NoQuorum),
            _ => (vec![size, size + seed, size + 2 * seed], Refusal::NoQuorum),
        };
        let mut cluster = Cluster::new(seed, &sizes);
        cluster.run(2_500, 1 + seed as usize % 8);
        let refusals = cluster.refusals();
        assert_eq!(refusals, vec![Some(refusal); sizes.len()], "seed {seed}");
        let stored = cluster.members.iter().map(|it| it.stored_bytes).max();
        assert!(stored > Some(size * MB * 7 / 10), "seed {seed}: {stored:?}");
        cluster.log.push(Entry::Clear);
        cluster.run(100, 0);
        assert!(cluster.run(50, 1) > 10, "seed {seed}");
        cluster.run(100, 0);
        assert!(cluster.has_committed(), "seed {seed}");
    }
}

#[test]
fn one_full_disk_stops_no_writes_and_its_member_resumes() {
    for seed in 0..100 {
        let mut cluster = Cluster::new(seed, &[20_000, 20_000, 20_000]);
        cluster.run(20, 2);
        cluster.run(20, 0);
        let victim = &mut cluster.members[0];
        victim.neighbour_bytes = victim.free_bytes() - (5 + seed % 60) * MB;
        assert!(cluster.run(300, 1) > 150, "seed {seed}");
        assert_eq!(cluster.refusals(), [Some(Refusal::Paused), None, None]);
        cluster.members[0].neighbour_bytes = 0;
        cluster.run(50, 0);
        assert_eq!(cluster.refusals(), [None; 3], "seed {seed}");
        assert_eq!(cluster.members[0].entries, cluster.log.len());
    }
}

#[test]
fn a_silent_voter_has_no_room_but_does_not_refuse_writes() {
    let peers = |voters, with_room, full| Peers {
        all_report: true,
        is_voter: true,
        voters,
        with_room,
        full,
        ..Peers::default()
    };
    for (peers, lacks_room, needs_reserves) in [
        (peers(2, 1, 0), false, false),
        (peers(2, 0, 0), false, false),
        (peers(2, 0, 0), true, false),
        (peers(2, 2, 0), true, false),
        (peers(2, 1, 0), true, true),
        (peers(2, 0, 1), false, true),
        (peers(4, 0, 1), false, false),
        (peers(4, 2, 2), false, false),
        (peers(0, 0, 0), true, true),
    ] {
        assert_eq!(peers.need_reserves(lacks_room), needs_reserves, "{peers:?}");
    }
}

#[test]
fn a_member_whose_snapshot_does_not_fit_is_full() {
    let mut member = Member::new(1_000 * MB);
    let peers = Peers {
        all_report: true,
        snapshot_refused_ms: Some(0),
        ..Peers::default()
    };
    for (now_ms, is_paused) in [(0, true), (31_000, true), (60_000, false)] {
        member.measure(now_ms, peers);
        assert_eq!(
            member.is(|it| it.lacks_room && it.pauses_appends),
            is_paused
        );
    }
}
