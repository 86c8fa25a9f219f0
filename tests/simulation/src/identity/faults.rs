//! Random faults, and the scenarios of copies and stale volumes.

use super::{Cluster, Fault, HEALING_MS, SLOTS, STEP_MS, Scenario};
use crate::network::id;
use rusd_messages::Reply;
use rusd_messages::raft::TransferLeader;
use std::ops::Range;

impl Cluster {
    /// A copy of a member's volume runs while its original is in trouble.
    pub(super) fn run_copy_of(&mut self, member: usize) {
        let has_none = self.volumes[SLOTS + member].is_none();
        if self.world.epoch().admitted[member] == member
            && (has_none || self.world.random.percent(70))
        {
            self.replace_volume(SLOTS + member, self.volumes[member].clone());
        }
        let lasts_ms = self.world.random.within(2_000..7_000);
        self.disturb_for(0..1_000);
        if self.world.random.percent(30) {
            self.inject_all(|it| Fault::SlowSender(it, member), lasts_ms - 1_000);
        }
        match self.world.random.within(0..3) {
            0 => self.inject(Fault::Down(member), lasts_ms),
            1 => self.inject_all(|it| Fault::Partition(it, member), lasts_ms),
            _ => {
                self.inject_all(|it| Fault::SlowReceiver(member, it), lasts_ms);
                self.inject_all(|it| Fault::CannotDial(it, member), lasts_ms + 2_000);
                // The original's last acknowledgements arrive while its copy still lags.
                self.inject_all(|it| Fault::SlowReceiver(it, SLOTS + member), lasts_ms + 500);
            }
        }
        self.disturb_for(3_000..5_000);
        if self.world.random.percent(50) {
            self.move_leader(member);
        }
        self.disturb_for(3_000..7_000);
    }

    pub(super) fn run_copies(&mut self) {
        let size = self.world.size;
        for _ in 0..5 {
            let member = self.world.random.size(0..size / 2);
            self.run_copy_of(member);
        }
        self.world.faults.clear();
        self.world.trace(format_args!("the faults end"));
        if self.world.random.percent(50) {
            (SLOTS..SLOTS + size).for_each(|it| self.inject(Fault::Down(it), 2 * HEALING_MS));
        }
        self.serve(0..size);
        // A snapshot needs a link that both sides can dial.
        if !self.world.truncates {
            (SLOTS..SLOTS + size).for_each(|it| self.inject(Fault::Down(it), HEALING_MS));
            let member = self.world.random.size(0..size);
            self.inject_all(|it| Fault::CannotDial(it, member), HEALING_MS);
            self.kill(member);
            self.serve(0..size);
            self.world.tally.count("restarts behind a firewall");
        }
    }

    pub(super) fn run_stale_quorum(&mut self) {
        let (size, quorum) = (self.world.size, self.world.size / 2 + 1);
        self.disturb_for(0..3_000);
        let stale = self.volumes[..quorum].to_vec();
        // After an election here, both forks use the next term.
        if self.world.random.percent(60) {
            let target = self.world.random.size(0..size);
            self.move_leader(target);
        }
        self.disturb_for(500..3_000);
        self.world.faults.clear();
        self.serve(0..size);
        self.world.has_forked = true;
        for (host, volume) in stale.into_iter().enumerate() {
            self.replace_volume(host, volume);
            (quorum..size).for_each(|it| self.inject(Fault::Partition(host, it), HEALING_MS));
        }
        self.disturb_for(8_000..16_000);
        self.world.faults.clear();
        self.world.trace(format_args!("the forks meet"));
        for host in 0..size {
            if self.world.random.percent(50) {
                self.kill(host);
            }
        }
        self.disturb_for(6_000..8_000);
    }

    pub(super) fn replace_volume(&mut self, host: usize, volume: Option<super::Volume>) {
        self.world.trace(format_args!("{host} gets another volume"));
        self.kill(host);
        self.volumes[host] = volume;
    }

    pub(super) fn disturb_for(&mut self, span_ms: Range<u64>) {
        for _ in 0..self.world.random.within(span_ms) / STEP_MS {
            if self.world.random.percent(3) {
                self.disturb();
            }
            self.step();
        }
    }

    pub(super) fn disturb(&mut self) {
        let (hosts, members) = (self.hosts(), self.world.members());
        let (is_joint, random) = (
            self.world.scenario == Scenario::Joint,
            &mut self.world.random,
        );
        let (host, member) = (random.pick(&hosts), random.pick(&members));
        let lasts_ms = random.within(100..5_000);
        match random.within(0..10) {
            0 => self.kill(host),
            1 => self.inject(Fault::Down(host), lasts_ms / 2),
            2 => self.inject(Fault::Partition(host, member), lasts_ms),
            3 => self.inject_all(|it| Fault::Partition(host, it), lasts_ms / 2),
            4 => self.inject(Fault::CannotDial(host, member), 3 * lasts_ms),
            5 => {
                self.inject_all(|it| Fault::CannotDial(it, member), lasts_ms);
                self.kill(member);
            }
            6 => self.inject_all(|it| Fault::SlowSender(it, member), lasts_ms),
            7 => self.inject(Fault::SlowReceiver(host, member), lasts_ms),
            8 if is_joint => self.inject(Fault::Lossy(host), lasts_ms),
            _ => self.move_leader(member),
        }
    }

    fn move_leader(&mut self, member: usize) {
        let target = id(member);
        for process in self.processes.iter_mut().flatten() {
            let reply = Reply::ignored();
            process
                .raft
                .transfer_leader(TransferLeader { target, reply });
        }
    }

    pub(super) fn inject_all(&mut self, fault: impl Fn(usize) -> Fault, lasts_ms: u64) {
        for host in self.hosts() {
            self.inject(fault(host), lasts_ms);
        }
    }

    /// The hosts on which a process can run.
    pub(super) fn hosts(&self) -> Vec<usize> {
        let can_run = |it: &usize| self.volumes[*it].as_ref().is_some_and(|it| !it.is_refused);
        (0..2 * SLOTS).filter(can_run).collect()
    }

    pub(super) fn inject(&mut self, fault: Fault, lasts_ms: u64) {
        self.world
            .trace(format_args!("{fault:?} for {lasts_ms} ms"));
        let until_ms = self.world.faults.entry(fault).or_default();
        *until_ms = (self.world.now_ms + lasts_ms).max(*until_ms);
    }
}
