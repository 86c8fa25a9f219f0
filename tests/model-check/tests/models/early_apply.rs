//! A node applies committed entries before its own sync (`actors/raft/src/core/slow_disk.rs`).

use crate::check::{Protocol, State, Steps, violation};
use crate::log::Log;
use crate::raft::{Raft, Violation};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Guard {
    ReceiptsCommitNothing,
    LeaderCountsItselfAfterSync,
    AppliesOnlyCommitted,
    StoresOnlySynced,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Own {
    /// What a crash leaves of each log. It is empty until the first sync.
    synced: [Log; 3],
}

impl Own {
    /// The first entry is on every disk from the beginning.
    fn disk(&self, raft: &Raft, node: usize) -> Log {
        match self.synced[node].len() {
            0 => raft.history.through(1),
            _ => self.synced[node],
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct EarlyApply {
    terms: u8,
    without: Option<Guard>,
}

impl EarlyApply {
    fn has(&self, guard: Guard) -> bool {
        self.without != Some(guard)
    }

    fn disk_steps(&self, id: usize, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        let (node, disk) = (raft.nodes[id], own.disk(raft, id));
        if node.log != disk {
            next.add("sync", &[id], |raft, own| {
                own.synced[id] = node.log;
                raft.acknowledge(id);
            });
        }
        let guard = if node.leads {
            Guard::LeaderCountsItselfAfterSync
        } else {
            Guard::ReceiptsCommitNothing
        };
        if !self.has(guard) {
            next.add("acknowledge early", &[id], |raft, _| raft.acknowledge(id));
        }
        next.add("crash", &[id], |raft, _| {
            raft.nodes[id].follow(node.term);
            (raft.nodes[id].log, raft.nodes[id].commit) = (disk, 1);
        });
        if !self.has(Guard::AppliesOnlyCommitted) {
            next.add("apply the whole log", &[id], |raft, _| raft.apply(node.log));
        }
        let storable = match self.has(Guard::StoresOnlySynced) {
            true => node.commit.min(node.log.shared(disk)),
            false => node.commit,
        };
        next.add("write the engine", &[id], |raft, _| {
            raft.require(
                disk.starts_with(node.log.through(storable)),
                Violation::StoredAheadOfLog,
            );
        });
    }
}

impl Protocol for EarlyApply {
    type Own = Own;

    fn initial(&self) -> Vec<Raft> {
        let mut all = vec![Raft::led_by(0, 3), Raft::led_by(1, 3)];
        all.iter_mut().for_each(|it| it.defers_acks = true);
        all
    }

    fn steps(&self, next: &mut Steps<'_, Own>) {
        let State { raft, own } = next.from;
        // A vote is synced, and the entries before it are synced with it.
        let is_synced = |id: usize| raft.nodes[id].log == own.disk(raft, id);
        for (candidate, voter, term) in raft.elections(self.terms) {
            if is_synced(candidate) && is_synced(voter) {
                next.add("elect", &[candidate, voter], |raft, _| {
                    raft.elect(candidate, &[voter], term)
                });
            }
        }
        next.write();
        next.replicate(2, |_, _| true);
        next.learn_commit(0);
        (0..3).for_each(|id| self.disk_steps(id, next));
    }

    fn is_exercised(&self, State { raft, own }: &State<Own>) -> bool {
        raft.nodes[0].commit.min(raft.history.len()) > own.disk(raft, 0).len()
    }
}

#[test]
fn is_safe() {
    let (terms, without) = (rusd_kit::test_size(2, 3), None);
    assert_eq!(violation(EarlyApply { terms, without }), None);
}

#[test]
fn needs_each_guard() {
    for (guard, expected) in [
        (Guard::ReceiptsCommitNothing, Violation::LostWrite),
        (Guard::LeaderCountsItselfAfterSync, Violation::LostWrite),
        (Guard::AppliesOnlyCommitted, Violation::LostWrite),
        (Guard::StoresOnlySynced, Violation::StoredAheadOfLog),
    ] {
        let without = Some(guard);
        assert_eq!(violation(EarlyApply { terms: 3, without }), Some(expected));
    }
}
