//! `--force-new-cluster`: all members are killed, one is forced, and the others return in any order.

use super::World;
use crate::member::disks::Disks;
use crate::network::row;
use raft::eraftpb::Entry;
use rusd_messages::{Index, Term};
use rusd_raft::conf_change::is_conf_change;
use rusd_raft::log::{Append, Conf, Truncated};
use rusd_state::{EntryKind, StateMachine};
use rusd_storage::engine::Engine;

impl World {
    /// Forces a member of a cluster that is at rest. If a log is ahead of the model, the members only restart.
    pub(super) fn force_a_member(&mut self) {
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
        self.host.member = kept;
        self.host.mark("members forced");
        let disks = &mut self.members[kept].disks;
        let mut machine = disks.open(&mut self.host);
        let (index, term) = force(disks, &mut machine, kept);
        self.host.checks.forced(disks.id, Index(index), Term(term));
        self.start(kept);
    }
}

/// The steps of `src/disk/force.rs` on the simulated disks. Returns the entry that the new cluster begins after.
fn force(disks: &mut Disks, machine: &mut StateMachine, kept: usize) -> (u64, u64) {
    let vote = disks.log.durable_vote();
    let (index, term) = (disks.log.durable_last() + 1, vote.term);
    let last = Entry {
        index,
        term,
        ..Entry::default()
    };
    for entry in disks.log.durable_entries().chain([&last]) {
        let entry = rusd_state::Entry {
            index: Index(entry.index),
            term: Term(entry.term),
            kind: match is_conf_change(entry) {
                true => EntryKind::ConfChange,
                false => EntryKind::Request,
            },
            data: entry.data.clone(),
            wanted: false,
        };
        machine.apply(entry).unwrap();
    }
    machine.force_sole_member(row(kept));
    machine.seal();
    let sealed = machine.take_sealed().unwrap();
    disks.engine.write(&sealed.batch).unwrap();
    disks.engine.persist().unwrap();
    let mut conf = Conf::default();
    conf.state.voters = vec![disks.id.0];
    let reset = Append::reset(Truncated { index, term }, vote, conf);
    disks.log.write(reset);
    disks.log.sync();
    disks.checkpoint = None;
    (index, term)
}
