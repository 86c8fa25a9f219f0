//! The scenarios in which a second cluster begins at the URL of a member.

use super::checks::Epoch;
use super::volume::{Volume, cluster_id};
use super::{Bug, Cluster, Fault, HEALING_MS};
use crate::network::{id, row};
use rusd_messages::judge::{Hello, Purpose};
use rusd_messages::participation::Verdict;
use rusd_messages::rival::{self, Relation, Rival};
use rusd_proto::Incarnation;

/// By then, each member has dialed each of its peers.
const NOTICED_MS: u64 = 6_000;

impl Cluster {
    pub(super) fn tell_of_rival(&mut self, host: usize, member: usize, relation: Relation) {
        let rival = Rival {
            relation,
            cluster: self.volume(host).cluster,
            urls: member.to_string(),
        };
        self.tell(host, member, Verdict::Rival(rival.into()));
    }

    /// Gives a host the volume of a new sole member, and waits until that serves. Returns the other old members.
    fn begin_rival(&mut self, host: usize, mut volume: Volume) -> Vec<usize> {
        let mut others = self.world.members();
        others.retain(|it| *it != host);
        volume.epoch = self.world.epochs.len();
        self.world.epochs.push(Epoch::new(&volume));
        self.replace_volume(host, Some(volume));
        self.serve([host]);
        others
    }

    /// The hosts lose power, and boot in any order.
    fn reboot(&mut self, hosts: &[usize]) {
        self.world.faults.clear();
        for host in hosts {
            self.kill(*host);
            let down_ms = self.world.random.within(0..3_000);
            self.inject(Fault::Down(*host), down_ms);
        }
        self.run_for(3_000 + NOTICED_MS);
    }

    pub(super) fn run_restored_alone(&mut self) {
        self.disturb_for(0..5_000);
        self.heal();
        self.run_for(2_000);
        let host = self.world.random.pick(&self.world.members());
        let empty = Volume::empty(0, cluster_id([host], 0), &mut self.world.random);
        let mut volume = empty.restored(&[host], 7);
        if !self.world.has(Bug::ReplacedNotStored) {
            volume.replaced = rival::replaced(&self.world.epoch().state.members, &row(host)).into();
        }
        let others = self.begin_rival(host, volume);
        self.run_for(NOTICED_MS);
        for other in &others {
            let has_stopped = self.volume(*other).is_refused;
            assert!(
                !has_stopped,
                "a restore stops a serving member: host {other}"
            );
        }
        self.serve(others.clone());
        self.reboot(&others);
        for other in others {
            assert!(
                self.volume(other).is_refused,
                "an old member goes on: host {other} has booted beside its restored successor"
            );
            self.world.tally.count("old members that yield");
        }
        self.serve([host]);
    }

    pub(super) fn run_empty_first_member(&mut self) {
        for _ in 0..2 {
            self.grow();
            self.heal();
        }
        self.run_for(2_000);
        (1..3).for_each(|it| self.inject(Fault::Down(it), 3 * HEALING_MS));
        let mut volume = Volume::founded(1, &mut self.world.random);
        // The flags of the first member may have named other members at first.
        volume.cluster = cluster_id([0], self.world.random.within(0..2));
        let others = self.begin_rival(0, volume);
        if self.world.random.percent(50) {
            self.kill(0);
            self.serve([0]);
        }
        self.claim_as_stranger();
        self.reboot(&others);
        assert!(
            self.volume(0).is_refused,
            "an empty first member goes on: its cluster {others:?} has called it"
        );
        self.world.tally.count("empty members that yield");
        self.serve(others);
    }

    /// A caller without a member's certificate says all that an old member would.
    fn claim_as_stranger(&mut self) {
        let mut stranger = Hello {
            cluster: Some(self.volume(0).cluster),
            member: Some(id(1)),
            addressee: Some(id(0)),
            ..Hello::default()
        };
        stranger.process.knows = Some(Incarnation::default());
        let response = self.serve_request(0, Purpose::Stream, &stranger, None);
        self.run_for(1_000);
        assert!(
            response.is_err() && !self.volume(0).is_refused,
            "a stranger stops a member, which responds with {response:?}"
        );
    }
}
