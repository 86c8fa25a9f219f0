//! A majority of the initial members lose their disks. `docs/concepts/durability.md` has the outcomes.

use super::{CONVERGENCE_MS, World};
use crate::checks::Checks;
use crate::clients::Clients;
use crate::disk::LogDisk;
use crate::member::Member;
use crate::member::disks::Disks;
use crate::network::{MemberNumber, id};
use std::ops::Range;

/// Long enough for several elections, and for the messages of ended processes to arrive.
const OBSERVED_MS: u64 = 10_000;

impl World {
    /// Ends a seed in which the initial members are still the cluster, and at rest.
    pub(super) fn wipe_a_majority(&mut self) {
        let (founders, voters) = (
            self.host.settings.founders,
            self.host.checks.roster().voters(),
        );
        if founders == 1 || !voters.into_iter().eq((0..founders).map(|it| id(it).0)) {
            return;
        }
        let majority = 0..founders / 2 + 1;
        match self.host.random.within(0..3) {
            0 => self.return_beside_a_survivor(majority),
            1 => self.return_as_existing(majority),
            _ => self.return_alone(majority),
        }
    }

    /// A member that has its data rejects each of them.
    fn return_beside_a_survivor(&mut self, majority: Range<MemberNumber>) {
        self.stop_for_good(majority.clone());
        let before = self.progress_of_cluster();
        self.start_wiped(majority.clone(), LogDisk::founded, true);
        self.run_for(OBSERVED_MS);
        for member in majority {
            let runs = self.process(member).is_some();
            assert!(!runs, "{} has lost its data, and runs", id(member));
        }
        assert_eq!(self.progress_of_cluster(), before);
        self.host.mark("wiped majorities rejected");
    }

    /// With `--initial-cluster-state existing` they wait, although they reach only each other.
    fn return_as_existing(&mut self, majority: Range<MemberNumber>) {
        self.stop_for_good(0..self.members.len());
        let before = self.progress_of_cluster();
        self.start_wiped(majority.clone(), |_| LogDisk::empty(), true);
        self.run_for(OBSERVED_MS);
        for member in majority {
            let serves = self.process(member).is_some_and(|it| it.serves);
            assert!(!serves, "{} has lost its data, and serves", id(member));
        }
        assert_eq!(self.progress_of_cluster(), before);
        self.host.mark("wiped majorities that wait");
    }

    /// With `--initial-cluster-state new` and no other member in reach, they bootstrap an empty cluster.
    fn return_alone(&mut self, majority: Range<MemberNumber>) {
        self.stop_for_good(0..self.members.len());
        // The new cluster must keep every promise, but none that the old one made.
        self.host.checks = Checks::new(self.host.settings.founders);
        self.clients = Clients::default();
        self.start_wiped(majority, LogDisk::founded, false);
        self.run_while(CONVERGENCE_MS, Self::member_that_does_not_serve);
        assert_eq!(self.host.checks.model().revision, 1);
        for member in &self.members {
            member.check(&mut self.host.checks);
        }
        self.host.mark("wiped majorities that bootstrap");
    }

    fn member_that_does_not_serve(&self) -> Option<String> {
        let serves = |member: &Member| member.process.as_ref().is_some_and(|it| it.serves);
        let mut members = self.members.iter();
        let found = members.find(|member| !member.is_retired && !serves(member))?;
        Some(format!("{} does not serve", found.disks.id))
    }

    /// The elections and the applied entries so far.
    fn progress_of_cluster(&self) -> (u64, u64) {
        let checks = &self.host.checks;
        (checks.consensus.elections(), checks.last())
    }

    fn stop_for_good(&mut self, members: Range<MemberNumber>) {
        for member in members {
            self.members[member].is_retired = true;
            self.crash(member);
        }
        self.run_for(OBSERVED_MS);
    }

    /// Starts members on empty disks. `may_exit` lets them end with an error about their lost data.
    fn start_wiped(
        &mut self,
        members: Range<MemberNumber>,
        log: fn(usize) -> LogDisk,
        may_exit: bool,
    ) {
        for member in members {
            let mut disks = Disks::new(id(member), log(self.host.settings.founders));
            disks.is_wiped = may_exit;
            self.members[member] = Member::new(disks);
            self.start(member);
        }
    }
}
