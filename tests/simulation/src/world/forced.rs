//! `--force-new-cluster`: all members are killed, one is forced, and the others return in any order.

use super::World;
use crate::member::disks::Disks;
use crate::network::row;
use rusd_messages::{Index, Term};
use rusd_mvcc::offline;
use rusd_raft::log::force;
use rusd_storage::engine::Engine;

impl World {
    /// Forces a member of a cluster that is at rest. If a log is ahead of the model, the members only restart.
    pub(super) fn force_a_member(&mut self) {
        let unstarted = self
            .host
            .random
            .percent(20)
            .then(|| self.add_without_start());
        self.force_any();
        if let Some(member) = unstarted.flatten() {
            self.start_late(member);
        }
    }

    fn force_any(&mut self) {
        let Some(kept) = self.turn_to_any(|process| process.serves) else {
            return;
        };
        (0..self.members.len()).for_each(|member| self.crash(member));
        let checks = &self.host.checks;
        let mut members = self.members.iter().map(|member| &member.disks);
        let is_ahead = |disks: &Disks| {
            checks.roster().has(disks.id) && disks.log.durable_last() > checks.last()
        };
        if members.any(is_ahead) || self.members[kept].disks.log.durable_last() < checks.last() {
            return;
        }
        // An old member waits only two seconds for the forced member's answer. No hop between threads may take as long.
        self.host.settings.hop_us = self.host.settings.hop_us.min(10_000);
        self.host.member = kept;
        self.host.mark("members forced");
        let disks = &mut self.members[kept].disks;
        let mut machine = disks.open(&mut self.host);
        let log = &mut disks.log;
        log.write(force::begin(log.durable_last(), log.durable_vote()));
        log.sync();
        let entries = log.durable_entries().cloned().map(force::committed);
        offline::replay(&mut machine, entries).unwrap();
        offline::keep_only(&mut machine, disks.id, row(kept).peer_ur_ls).unwrap();
        disks.engine.persist().unwrap();
        let (last, vote) = (log.durable_last(), log.durable_vote());
        log.write(force::finish(last, vote, disks.id));
        log.sync();
        disks.checkpoint = None;
        self.host
            .checks
            .forced(disks.id, Index(last), Term(vote.term));
        self.start(kept);
    }
}
