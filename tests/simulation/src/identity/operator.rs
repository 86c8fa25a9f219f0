//! The joint scenario: what an operator does to a cluster, beside random faults. After each action, all members serve.

use super::checks::{Epoch, voters};
use super::volume::{Volume, cluster_id};
use super::{Bug, Cluster, Fault, HEALING_MS, SLOTS};
use crate::network::{id, row};
use rusd_members::start_gate::{Candidate, Restored, StartGate};
use rusd_messages::raft::ProposeChange;
use rusd_messages::{Reply, RequestId};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::quorum::Condition;
use rusd_state::members::quorum::View;

const ACTIONS: usize = 7;
/// A start in a healthy cluster must not wait for the timeout of a proposal, which is 7 s.
const START_MS: u64 = 6_000;

impl Cluster {
    pub(super) fn run_joint(&mut self) {
        for _ in 0..ACTIONS {
            let members = self.world.members();
            let member = self.world.random.pick(&members);
            match self.world.random.within(0..10) {
                _ if members.len() < 3 && self.world.random.percent(70) => self.grow(),
                0 | 1 if members.len() == 4 => self.lose_leader_after_removal(),
                0 | 1 => self.grow(),
                2 if members.len() > 1 => self.shrink(member),
                3 if members.len() > 2 && self.etcd_members().is_empty() => {
                    self.retire_copies();
                    self.run_copy_of(member);
                }
                4 => self.change_program(member),
                5 if self.volume(member).key.is_some() => self.force(member),
                6 => self.restore(member),
                7 if members.len() > 2 => self.change_beside_full_disk(member),
                _ => self.restart_behind_firewall(member),
            }
            self.heal();
        }
        for member in self.etcd_members() {
            self.change_program(member);
            self.heal();
        }
        self.check_names_are_closed();
    }

    pub(super) fn heal(&mut self) {
        self.world.faults.clear();
        self.world.trace(format_args!("the faults end"));
        self.serve(self.world.members());
    }

    fn begin(&mut self, action: &'static str) {
        self.world.trace(format_args!("** {action}"));
        self.world.tally.count(action);
    }

    pub(super) fn run_for(&mut self, span_ms: u64) {
        let until_ms = self.world.now_ms + span_ms;
        while self.world.now_ms < until_ms {
            self.step();
        }
    }

    fn etcd_members(&self) -> Vec<usize> {
        let members = self.world.members().into_iter();
        members
            .filter(|it| self.volume(*it).key.is_none())
            .collect()
    }

    /// The host that leads the operator's cluster in the newest term.
    fn leader(&self) -> Option<usize> {
        let leads = |host: &usize| {
            self.processes[*host].as_ref().is_some_and(|it| {
                it.epoch + 1 == self.world.epochs.len()
                    && it.status.raft.leader() == Some(id(host % SLOTS))
            })
        };
        (0..2 * SLOTS)
            .filter(leads)
            .max_by_key(|it| self.running(*it).status.raft.term())
    }

    /// Stops all copies. Their originals are admitted again.
    fn retire_copies(&mut self) {
        if self.volumes[SLOTS..].iter().any(Option::is_some) {
            (SLOTS..2 * SLOTS).for_each(|it| self.kill(it));
            (SLOTS..2 * SLOTS).for_each(|it| self.inject(Fault::Down(it), HEALING_MS));
            self.serve(self.world.members());
            self.run_for(3_000);
            self.volumes[SLOTS..].fill(None);
            self.heal();
        }
    }

    fn propose_change(&mut self, host: usize, member: usize, change: Change) {
        let change = ConfChange {
            id: id(member),
            change,
        };
        let (id, reply) = (
            RequestId(self.world.random.within(2..u64::MAX)),
            Reply::ignored(),
        );
        (self.process(host).raft).propose_change(ProposeChange { id, change, reply });
    }

    /// Repeats a change until it is applied. New faults come for the first seconds.
    fn change(&mut self, member: usize, change: Change) {
        let rank = |it: &Self| {
            let members = &it.world.epoch().state.members;
            members
                .iter()
                .find(|it| it.id == id(member).0)
                .map(|it| it.is_learner)
        };
        let (before, began_ms) = (rank(self), self.world.now_ms);
        while rank(self) == before {
            let waited_ms = self.world.now_ms - began_ms;
            assert!(
                waited_ms < HEALING_MS,
                "a change does not commit: {change:?} of {member}"
            );
            if waited_ms < 3_000 && self.world.random.percent(3) {
                self.disturb();
            }
            if let Some(leader) = self.leader().filter(|_| self.world.random.percent(5)) {
                self.propose_change(leader, member, change.clone());
            }
            self.step();
        }
    }

    /// Adds a member on a host that was never used, and starts it.
    fn add(&mut self, is_learner: bool) -> Option<usize> {
        let member = self.unused_host()?;
        let mut added = row(member);
        added.is_learner = is_learner;
        self.change(member, Change::add(added));
        self.start_empty(member);
        Some(member)
    }

    fn unused_host(&self) -> Option<usize> {
        (0..SLOTS).find(|it| self.volumes[*it].is_none())
    }

    fn start_empty(&mut self, member: usize) {
        let (epoch, cluster) = (self.world.epochs.len() - 1, self.world.epoch().cluster);
        self.volumes[member] = Some(Volume::empty(epoch, cluster, &mut self.world.random));
    }

    pub(super) fn grow(&mut self) {
        self.begin("additions");
        // A new voter needs the others to catch up, and a superseded original needs the new voter.
        let has_copy = self.volumes[SLOTS..].iter().any(Option::is_some);
        let is_learner = has_copy || self.world.random.percent(60);
        let Some(member) = self.add(is_learner) else {
            return;
        };
        self.disturb_for(0..3_000);
        if is_learner {
            self.heal();
            self.change(member, Change::Promote);
        }
    }

    fn shrink(&mut self, member: usize) {
        self.begin("removals");
        // The original of one of two voters could not be admitted again.
        if self.world.members().len() < 4 {
            self.retire_copies();
        }
        self.change(member, Change::Remove);
        self.disturb_for(0..3_000);
    }

    /// One follower's disk is full. The operator removes a member or adds a voter, if the product's check allows it.
    fn change_beside_full_disk(&mut self, member: usize) {
        self.retire_copies();
        let (state, members) = (self.world.epoch().state.clone(), self.world.members());
        let full = self.world.random.pick(&members);
        let Some(leader) = self.leader().filter(|it| *it != full) else {
            return;
        };
        self.inject(Fault::FullDisk(full), 3 * HEALING_MS);
        let is_blind = self.world.has(Bug::ConditionsIgnored);
        let view = View {
            own: id(leader),
            members: &state.members,
            now_ms: HEALING_MS,
            connected_since_ms: &|_| Some(0),
            condition: &|it| match it == id(full) && !is_blind {
                true => Condition::FullDisk,
                false => Condition::Fit,
            },
        };
        let removes = self.world.random.percent(50);
        let (checked, added) = match removes {
            true => (view.check_remove(id(member)), None),
            false => (view.check_add(false), self.unused_host()),
        };
        if checked.is_err() {
            return self.begin("changes refused for a full disk");
        }
        self.begin("changes beside a full disk");
        match added {
            Some(added) => self.change(added, Change::add(row(added))),
            None if removes => self.change(member, Change::Remove),
            None => return,
        }
        // By then, no leader counts the earlier voters any more.
        self.run_for(20_000);
        let before = self.world.epoch().acknowledged();
        self.run_for(8_000);
        assert!(
            self.world.epoch().acknowledged() > before,
            "a change has stopped all writes, beside the full disk of {full}"
        );
        added.into_iter().for_each(|it| self.start_empty(it));
    }

    /// Of four voters, the leader and the removed one die. One survivor has the longer log, and only the other knows
    /// that the removal is committed. The first must learn that from a vote.
    fn lose_leader_after_removal(&mut self) {
        self.retire_copies();
        let Some(leader) = self.leader().filter(|_| self.etcd_members().is_empty()) else {
            return;
        };
        let others: Vec<_> = self
            .world
            .members()
            .into_iter()
            .filter(|it| *it != leader)
            .collect();
        let (longer, shorter, removed) = (others[0], others[1], others[2]);
        self.inject_all(|it| Fault::SlowReceiver(it, leader), 450);
        self.propose_change(leader, removed, Change::Remove);
        self.run_for(200);
        self.inject(Fault::LosesAppends(shorter), 900);
        self.processes[leader]
            .as_mut()
            .unwrap()
            .put(&mut self.world);
        self.run_for(200);
        self.inject(Fault::Partition(leader, longer), HEALING_MS);
        self.run_for(600);
        if self.published(shorter).removed.contains(&id(removed)) {
            self.begin("leaders lost after a removal");
            self.inject(Fault::Down(leader), 2 * HEALING_MS);
            self.inject(Fault::Down(removed), 2 * HEALING_MS);
            self.serve([longer, shorter]);
        } else if !self.world.epoch().state.removed.contains(&id(removed)) {
            self.world.faults.clear();
            self.change(removed, Change::Remove);
        }
    }

    fn change_program(&mut self, member: usize) {
        self.begin("changes between etcd and rusd");
        // etcd takes a copy for its original, and an old member for a current one.
        self.retire_copies();
        self.retire_old_members();
        self.kill(member);
        let volume = self.volumes[member].as_mut().unwrap();
        volume.change_program(&mut self.world.random);
        self.world.epochs[volume.epoch].has_had_etcd = true;
        self.serve([member]);
        self.disturb_for(0..5_000);
    }

    fn retire_old_members(&mut self) {
        let members = self.world.members();
        let others = self
            .volumes
            .iter_mut()
            .enumerate()
            .filter(|it| !members.contains(&it.0));
        others
            .flat_map(|it| it.1)
            .for_each(|it| it.is_refused = true);
    }

    /// The forced member may have missed writes and an addition. The old members return in any order.
    fn force(&mut self, member: usize) {
        self.begin("forces");
        let (old, size) = (
            self.world.epochs.len() - 1,
            voters(&self.world.epoch().state).len(),
        );
        let is_stale = size > 2 && self.world.random.percent(60);
        if is_stale {
            self.retire_copies();
            self.inject(Fault::Down(member), 3 * HEALING_MS);
            let added = self.add(true);
            self.serve(added);
        }
        let acknowledged = self.volume(member).stored().0 as usize;
        self.world.faults.clear();
        for host in self.hosts() {
            self.kill(host);
            let down_ms = self.world.random.within(0..4_000);
            self.inject(Fault::Down(host), down_ms);
        }
        let volume = self.volumes[member].as_mut().unwrap();
        volume.force(id(member), old + 1);
        let mut epoch = Epoch::new(volume);
        assert!(
            epoch.history[..acknowledged] == self.world.epochs[old].history[..acknowledged],
            "the force has lost an applied write"
        );
        epoch.forced_from = Some((old, member));
        self.world.epochs.push(epoch);
        self.disturb_for(4_000..8_000);
    }

    /// All members are restored. One of them still runs on its old data at first, and is restored last.
    fn restore(&mut self, last: usize) {
        self.begin("restores");
        self.retire_copies();
        let (members, random) = (self.world.members(), &mut self.world.random);
        let (cluster, fingerprint) = (
            cluster_id(members.clone(), random.within(0..4) / 3),
            random.within(1..1 << 60),
        );
        if cluster == self.world.epoch().cluster {
            self.retire_old_members();
        }
        let epoch = self.world.epochs.len();
        let restored = |it: &mut Self| {
            Volume::empty(epoch, cluster, &mut it.world.random).restored(&members, fingerprint)
        };
        let first = Epoch::new(&restored(self));
        self.world.epochs.push(first);
        let others = members.iter().copied().filter(|it| *it != last);
        others.clone().for_each(|it| self.kill(it));
        for (at, host) in others.chain([last]).enumerate() {
            if at + 1 == members.len() {
                // While the old member restarts, the others pass their gates. It then tells them of lost data.
                if !self.world.epochs[epoch - 1].has_had_etcd && self.world.random.percent(50) {
                    self.inject(Fault::Down(last), 200);
                }
                self.run_for(4_000);
            }
            let volume = restored(self);
            self.replace_volume(host, Some(volume));
            let listed = members.iter().filter(|it| **it != host);
            let candidate = Candidate {
                ids: Some((cluster, id(host))),
                restored: Some(Restored {
                    fingerprint,
                    foreign_members: None,
                }),
                is_sole: members.len() == 1,
                listed: listed.map(ToString::to_string).collect(),
                listen_ms: 0,
            };
            self.gates.insert(host, StartGate::new(candidate));
        }
    }

    /// A follower's first publication is dropped, because it can dial nobody at first.
    fn restart_behind_firewall(&mut self, member: usize) {
        self.retire_copies();
        if self.world.members().len() < 3 || self.leader().is_none_or(|it| it == member) {
            return;
        }
        self.begin("restarts");
        self.kill(member);
        self.inject_all(|it| Fault::CannotDial(member, it), 1_000);
        let began_ms = self.world.now_ms;
        while self.processes[member]
            .as_ref()
            .is_none_or(|it| !it.has_joined)
        {
            assert!(
                self.world.now_ms < began_ms + START_MS,
                "a start is late: host {member}"
            );
            self.step();
        }
    }

    /// Once the last etcd member has gone, no caller without a member's key is served.
    fn check_names_are_closed(&mut self) {
        self.run_for(10_000);
        let members = self.world.members();
        for (host, name) in members
            .iter()
            .flat_map(|a| members.iter().map(move |b| (*a, *b)))
        {
            assert!(
                !self.is_open(host, name),
                "{host} serves an intruder as {name}"
            );
        }
    }
}
