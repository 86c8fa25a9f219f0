//! Members are put back from copies, and their starts have marked them. No acknowledged write may be lost.

use super::{Bug, Cluster, Fault, HEALING_MS, STEP_MS};
use crate::network::id;
use rusd_raft::log::Append;

impl Cluster {
    pub(super) fn run_older_copies(&mut self) {
        let size = self.world.size;
        if self.world.random.percent(30) {
            let member = self.world.random.size(0..size);
            self.kill(member);
            let volume = self.volumes[member].as_mut().unwrap();
            volume.change_program(&mut self.world.random);
            self.world.epochs[0].has_had_etcd = true;
            self.world.tally.count("copies beside etcd");
        }
        for _ in 0..3 {
            self.world.faults.clear();
            self.serve(0..size);
            self.pass(2_000);
            match self.world.random.within(0..4) {
                0 => self.move_whole_cluster(),
                1 => self.move_beside_leader(),
                _ => self.put_back_while_leader_is_down(),
            }
        }
        self.world.faults.clear();
        self.serve(0..size);
    }

    fn pass(&mut self, span_ms: u64) {
        (0..span_ms / STEP_MS).for_each(|_| self.step());
    }

    /// Stops a host, and stores or removes the mark as its next start would. etcd has no mark.
    fn set_mark(&mut self, host: usize, copy: Option<u32>) {
        self.kill(host);
        let volume = self.volumes[host].as_mut().unwrap();
        let (_, mut lineage) = volume.log.open();
        lineage.copy = copy.filter(|_| volume.key.is_some());
        volume.write(Append {
            lineage: Some(lineage.into()),
            ..Append::default()
        });
    }

    /// The leader, a follower that runs rusd, and the other members.
    fn roles(&mut self) -> Option<(usize, usize, Vec<usize>)> {
        let size = self.world.size;
        let leads = |it: &usize| self.running(*it).status.raft.leader() == Some(id(*it));
        let leader = (0..size).find(leads)?;
        let mut others = Vec::from_iter((0..size).filter(|it| *it != leader));
        let turn = self.world.random.size(0..size - 1);
        others.rotate_left(turn);
        let at = (others.iter()).position(|it| self.volume(*it).key.is_some())?;
        Some((leader, others.remove(at), others))
    }

    fn move_whole_cluster(&mut self) {
        self.world.tally.count("clusters moved whole");
        for host in 0..self.world.size {
            self.set_mark(host, Some(1));
            let down_ms = self.world.random.within(0..4_000);
            self.inject(Fault::Down(host), down_ms);
        }
        self.disturb_for(0..4_000);
    }

    /// A leader with a quorum of the others commits the start of a copy that cannot hear every voter.
    fn move_beside_leader(&mut self) {
        let Some((_, moved, others)) = self.roles() else {
            return;
        };
        self.world.tally.count("moves beside a leader");
        self.inject(Fault::Partition(moved, others[0]), HEALING_MS);
        self.set_mark(moved, Some(1));
        self.serve([moved]);
    }

    /// A bare quorum acknowledges writes. Only the copy and the members without those writes return at first.
    fn put_back_while_leader_is_down(&mut self) {
        let Some((_, copied, others)) = self.roles() else {
            return;
        };
        self.world.tally.count("copies that lack writes");
        let (size, older) = (self.world.size, self.volumes[copied].clone());
        let behind = &others[..size / 2];
        (behind.iter()).for_each(|it| self.inject(Fault::Down(*it), HEALING_MS));
        self.pass(2_000);
        self.world.faults.clear();
        (0..size).for_each(|it| self.kill(it));
        self.replace_volume(copied, older);
        self.set_mark(copied, Some(1));
        let down_ms = self.world.random.within(6_000..12_000);
        for host in (0..size).filter(|it| *it != copied && !behind.contains(it)) {
            self.inject(Fault::Down(host), down_ms);
        }
        self.pass(1_000);
        self.kill(copied);
        if self.world.has(Bug::CopyMarkNotStored) {
            self.set_mark(copied, None);
        }
        self.pass(down_ms);
    }
}
