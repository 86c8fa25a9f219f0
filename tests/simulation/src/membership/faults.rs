//! What happens to the hosts, and what the operator does.

use super::replica::Command;
use super::{Disk, FAULTS_MS, TWIN, World};
use rusd_autopilot::{Member, Task};

impl World {
    fn kill(&mut self, at: usize, down_ms_max: u64) {
        if self.hosts[at].process.take().is_some() {
            self.trace(at, "is killed");
            self.hosts[at].starts_ms = self.now_ms + self.random.within(0..down_ms_max);
        }
    }

    /// Before and after each task.
    pub(super) fn maybe_kill(&mut self, at: usize) {
        if self.has_faults() && self.random.percent(4) {
            self.kill(at, 2_000);
        }
    }

    pub(super) fn disturb(&mut self) {
        let (at, until_ms) = (
            self.random.size(0..TWIN + 1),
            self.now_ms + self.random.within(500..9_000),
        );
        match self.random.within(0..1_000) {
            0..5 => self.kill(at, 12_000),
            5..8 => {
                self.trace(at, "is cut off");
                self.hosts[at].cut_until_ms = until_ms;
                self.hosts[self.random.size(0..TWIN + 1)].cut_until_ms = until_ms;
            }
            8..10 => self.hosts[at].resolves_ms = until_ms,
            10..25 if self.hosts[TWIN].process.is_some() => self.prefers_twin ^= true,
            25..35
                if self.can_spare(at)
                    || self.random.percent(3) && self.newest.members.len() > 2 =>
            {
                self.spoil_disk(at)
            }
            35..38 => {
                self.hosts[at].listed = 5;
                self.kill(at, 500);
            }
            38..39 if self.newest.intent.is_some() => {
                self.hosts[at].url = format!("u{at}-{}", self.now_ms);
                self.kill(at, 500);
            }
            39..49 => self.operate(at).unwrap_or_default(),
            49..64 if self.has_pauses => self.pause(at, until_ms),
            _ => {}
        }
    }

    /// A leader would hand over first, which the simulation of leadership covers.
    fn pause(&mut self, at: usize, until_ms: u64) {
        let follows = (self.replica(at)).is_some_and(|it| it.view.leader != it.view.member);
        if follows && !self.is_paused(at) {
            self.trace(at, "pauses its log");
            self.hosts[at].paused_ms = self.now_ms..until_ms.min(FAULTS_MS);
        }
    }

    /// Whether a quorum keeps its data without this host, also after the removals that are due.
    fn can_spare(&self, at: usize) -> bool {
        let stays = |it: &&Member| {
            self.newest
                .intent
                .as_ref()
                .is_none_or(|intent| !intent.leaving.contains(&it.id))
        };
        let all = self.newest.members.iter();
        all.len() == 0
            || self.has_quorum(all.clone(), Some(at))
                && self.has_quorum(all.filter(stays), Some(at))
    }

    fn spoil_disk(&mut self, at: usize) {
        // The loss of every listed disk is a new bootstrap by design.
        let is_last = (0..3).all(|it| it == at || self.hosts[it].disk.data.is_none());
        if is_last && !self.newest.members.is_empty() {
            return;
        }
        self.kill(at, 3_000);
        let (host, how) = (
            &mut self.hosts[at],
            self.random
                .pick(&["wiped", "emptied", "damaged", "swapped", "swapped"]),
        );
        match how {
            "wiped" => host.disk = Disk::default(),
            "emptied" => host.disk.data = None,
            "damaged" => host
                .disk
                .data
                .iter_mut()
                .for_each(|it| it.is_damaged = true),
            _ => {
                host.spare = Some(std::mem::replace(
                    &mut host.disk,
                    host.spare.take().unwrap_or_default(),
                ))
            }
        }
        self.trace(at, how);
    }

    /// `rusdctl resize`, or `etcdctl member remove` of a follower in a healthy cluster.
    fn operate(&mut self, at: usize) -> Option<()> {
        let mut view = self
            .replica(at)
            .filter(|it| it.view.applied == self.newest.applied)?
            .view
            .clone();
        view.connected = view
            .members
            .iter()
            .filter(|it| self.is_connected(at, it))
            .map(|it| it.id)
            .collect();
        view.conditions = self.conditions(at, &view);
        // A cluster of two needs both members.
        let small = if self.has_pauses { 2 } else { 3 };
        let (size, names) = (
            self.random.pick(&[1, small, small, 3, 5, 5]),
            Vec::from_iter((0..TWIN).map(|it| format!("m{it}"))),
        );
        let is_settled = view.connected.len() == view.members.len()
            && view.intended().len() == view.members.len();
        let process = self.hosts[at].process.as_mut()?;
        let task = match is_settled && view.members.len() > 2 && self.random.percent(20) {
            true => Task::Remove(view.members.iter().find(|it| it.id != view.leader)?.id),
            false => Task::Intend(process.core.resize(&view, size, &names).ok()?.1?),
        };
        process
            .replica
            .as_mut()?
            .propose(&mut self.commands, Command::Task(task.clone()));
        self.trace(at, ("operator", task));
        Some(())
    }

    /// Finishes the rollout of the list, and points a shared URL at the host whose member the cluster has.
    pub(super) fn heal(&mut self) {
        for at in 0..=TWIN {
            let list = self.hosts[at]
                .process
                .as_ref()
                .filter(|_| self.now_ms.is_multiple_of(10_000));
            let list = list.map(|it| it.core.report().list);
            let is_old = |it: usize, list: &[_]| {
                self.hosts[it].name != self.hosts[at].name && list[it] != self.listed(it)
            };
            if list.is_some_and(|list| list.len() < TWIN || (0..TWIN).any(|it| is_old(it, &list))) {
                self.kill(at, 500);
            }
            self.hosts[at].listed = TWIN;
        }
        self.prefers_twin = self.newest.members.iter().any(|it| self.holds(TWIN, it.id));
    }
}
