//! The faults of a run.

use crate::random::Random;

/// An injected bug. Each changes the inputs or the effects of a core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A leader hands over to a much faster disk, wherever that is.
    MovesToFastestDisk,
    /// Reports have no timestamps, so no round trip is known.
    BlindToRoundTrips,
    /// A leader whose write takes an election timeout steps down, whatever the others can do.
    StepsDownAlone,
    /// Raft knows of no connection, so a candidate's timeout never grows.
    FixedElectionTimeout,
    /// The times of leases do not reach the new leader.
    LeaseTimesDropped,
    /// They are as if taken before the last renewals.
    LeaseTimesTakenEarly,
}

/// Each list of numbers has one for each member.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub syncs_ms: Vec<u64>,
    /// Members lie on a line. The round trip between two is the difference of their places.
    pub places_ms: Vec<u64>,
    /// Whether the distances begin with the faults.
    pub is_distance_new: bool,
    pub priorities: Vec<u32>,
    /// The member whose links lose packets.
    pub lossy: Option<usize>,
    pub stopped: Vec<usize>,
    pub stops_cleanly: bool,
    /// How often an operator moves leadership.
    pub handovers: u64,
    pub lacks_pre_vote: bool,
    pub bug: Option<Bug>,
}

impl Plan {
    pub fn healthy(size: usize) -> Self {
        Self {
            syncs_ms: vec![0; size],
            places_ms: vec![0; size],
            priorities: vec![0; size],
            ..Self::default()
        }
    }

    /// Any combination that leaves a quorum running.
    pub fn draw(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let size = random.pick(&[3, 3, 5]);
        let mut plan = Self::healthy(size);
        for at in 0..size {
            plan.syncs_ms[at] = random.pick(&[0, 0, 0, 0, 25, 200, 600, 2_000]);
            plan.places_ms[at] = random.pick(&[0, 0, 0, 10, 100, 300]);
            plan.priorities[at] = random.pick(&[0, 0, 0, 1, 2]);
            if plan.stopped.len() < size / 2 && random.percent(15) {
                plan.stopped.push(at);
            }
        }
        plan.is_distance_new = random.percent(30);
        plan.stops_cleanly = random.percent(50);
        plan.handovers = random.pick(&[0, 0, 1]);
        plan.lacks_pre_vote = random.percent(15);
        plan
    }

    /// How long a quorum takes to sync one entry of `leader`, without queues, jitter and lost packets.
    pub(super) fn commit_ms(&self, leader: usize) -> u64 {
        let running = (0..self.size()).filter(|it| !self.stopped.contains(it));
        let ack_ms =
            |at: usize| self.places_ms[at].abs_diff(self.places_ms[leader]) + self.syncs_ms[at];
        let mut acks_ms: Vec<_> = running.map(ack_ms).collect();
        acks_ms.sort_unstable();
        acks_ms[self.size() / 2]
    }

    pub(super) fn size(&self) -> usize {
        self.syncs_ms.len()
    }
}
