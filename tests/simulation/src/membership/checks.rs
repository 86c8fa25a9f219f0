//! The rules. They are checked against what is true, not against what a core believes.

use super::replica::Command;
use super::{Bug, ELECTION_MS, TWIN, World};
use rusd_autopilot::{Member, Task, View};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Ledger {
    /// The cluster that has had a leader.
    cluster: Option<u64>,
    /// Tickets, each with a history whose proposal it has recorded.
    recorded: BTreeSet<(u64, u64)>,
    /// The member lists of the proposals that any member has decided on.
    decided: Vec<Vec<Member>>,
    /// The IDs under which Raft has run.
    used: BTreeSet<u64>,
    /// Each write that any member has applied.
    writes: BTreeSet<usize>,
    /// By host and member: the start and the end of their last connection.
    links: BTreeMap<(usize, u64), (u64, u64)>,
}

impl World {
    pub(super) fn note_links(&mut self, at: usize) {
        let members = self.replica(at).into_iter().flat_map(|it| &it.view.members);
        let connected: Vec<u64> = members
            .filter(|it| self.is_connected(at, it))
            .map(|it| it.id)
            .collect();
        for id in connected {
            let link = self.ledger.links.entry((at, id)).or_default();
            *link = (
                if link.1 + super::STEP_MS < self.now_ms {
                    self.now_ms
                } else {
                    link.0
                },
                self.now_ms,
            );
        }
    }

    pub(super) fn check_task(&self, at: usize, task: &Task) {
        let link = |id: u64| {
            self.ledger
                .links
                .get(&(at, id))
                .copied()
                .unwrap_or_default()
        };
        match (task, self.replica(at).map(|it| &it.view)) {
            // That bug is to show as a second cluster.
            (Task::Bootstrap(owner, proposal), _)
                if self.bug != Some(Bug::TimeoutCountsAsEmpty) =>
            {
                let has_recorded =
                    |it: &Member| self.ledger.recorded.contains(&(it.id, owner.history));
                assert!(
                    proposal.members.iter().all(has_recorded),
                    "a bootstrap that not all members have recorded"
                );
            }
            (Task::SetAside(_), _) => {
                let owner = self.hosts[at].disk.data.as_ref().unwrap().owner;
                let is_removed = owner.cluster == self.newest.cluster
                    && self.newest.removed.contains(&owner.member);
                assert!(is_removed, "data is set aside before its member's removal");
            }
            (Task::Remove(id) | Task::Promote(id), Some(view)) => {
                let votes = |it: &&Member| {
                    if it.id == *id {
                        matches!(task, Task::Promote(_))
                    } else {
                        !it.is_learner
                    }
                };
                let is_up = |it: &&Member| {
                    it.id == view.member || link(it.id).1 + ELECTION_MS >= self.now_ms
                };
                let (up, down): (Vec<_>, Vec<_>) =
                    view.members.iter().filter(votes).partition(is_up);
                assert!(up.len() > down.len(), "a change leaves no healthy quorum");
                // The core takes a view every third step.
                let is_known_paused = |it: &&&Member| {
                    self.find(at, it.id).is_some_and(|host| {
                        self.is_paused(host)
                            && self.hosts[host].paused_ms.start + 3 * super::STEP_MS < self.now_ms
                    })
                };
                let paused = up.iter().filter(is_known_paused).count();
                assert!(
                    up.len() - paused > down.len() + paused,
                    "a change leaves a quorum that needs a paused member"
                );
            }
            (
                Task::Intend(next),
                Some(View {
                    intent: Some(last), ..
                }),
            ) if next.version == last.version + 1 => {
                for (since_ms, until_ms) in next
                    .leaving
                    .iter()
                    .filter(|it| !last.leaving.contains(it))
                    .map(|it| link(*it))
                {
                    assert!(
                        until_ms < self.now_ms || since_ms + ELECTION_MS > until_ms,
                        "a live member is evicted"
                    );
                }
            }
            _ => {}
        }
    }

    pub(super) fn check_performed(&mut self, task: &Task) {
        match task {
            Task::Record(notes) => {
                let proposal = notes.proposal.iter();
                self.ledger.recorded.extend(
                    proposal
                        .clone()
                        .map(|it| (notes.ticket, it.owner(0).history)),
                );
                self.ledger.decided.extend(
                    proposal
                        .filter(|_| notes.is_decided)
                        .map(|it| it.members.clone()),
                );
            }
            Task::Bootstrap(owner, _) | Task::Join(owner, _) => {
                assert!(
                    !self.ledger.used.contains(&owner.member),
                    "a member without data takes a used ID"
                );
            }
            _ => {}
        }
    }

    pub(super) fn check_stop(&self, at: usize, error: &str) {
        let cluster = self.hosts[at].disk.data.as_ref().map(|it| it.owner.cluster);
        assert_ne!(
            cluster, self.ledger.cluster,
            "a member of the cluster stops: {error}"
        );
    }

    pub(super) fn check_applied(&mut self, at: usize, applied: &[usize]) {
        let view = &self.hosts[at]
            .process
            .as_ref()
            .unwrap()
            .replica
            .as_ref()
            .unwrap()
            .view;
        self.ledger.used.insert(view.member);
        self.ledger.writes.extend(
            applied
                .iter()
                .filter(|it| matches!(self.commands[**it], Command::Write)),
        );
        if view.leader != 0 {
            assert_eq!(
                *self.ledger.cluster.get_or_insert(view.cluster),
                view.cluster,
                "there are two clusters"
            );
        }
        if self.ledger.cluster == Some(view.cluster) && view.applied > self.newest.applied {
            self.newest = view.clone();
        }
    }

    /// Whether a host has the data of a member, or may still create it.
    pub(super) fn holds(&self, at: usize, id: u64) -> bool {
        let disk = &self.hosts[at].disk;
        disk.data.as_ref().map_or(disk.notes.ticket == id, |it| {
            it.owner.member == id && !it.is_damaged && !it.is_removed
        })
    }

    pub(super) fn has_quorum<'a>(
        &self,
        members: impl Iterator<Item = &'a Member>,
        without: Option<usize>,
    ) -> bool {
        let is_intact =
            |it: &&Member| (0..=TWIN).any(|at| Some(at) != without && self.holds(at, it.id));
        let (intact, lost): (Vec<_>, Vec<_>) =
            members.filter(|it| !it.is_learner).partition(is_intact);
        intact.len() > lost.len()
    }

    /// The voters are the intended members, run at their recorded URLs, and have applied everything.
    pub(super) fn has_converged(&self) -> bool {
        let (newest, intended) = (&self.newest, self.newest.intended());
        let serves = |member: &Member| {
            let view = (0..=TWIN)
                .filter(|at| self.hosts[*at].url == member.urls[0])
                .filter_map(|at| self.replica(at));
            let is_current = view
                .map(|it| &it.view)
                .any(|it| it.member == member.id && it.leader != 0 && it.applied == newest.applied);
            is_current && !member.is_learner && intended.contains(&member.name)
        };
        !intended.is_empty()
            && intended.len() == newest.members.len()
            && newest.members.iter().all(serves)
    }

    pub(super) fn check_outcome(&mut self) {
        for at in 0..=TWIN {
            self.trace(
                at,
                self.hosts[at].process.as_ref().map(|it| it.core.report()),
            );
        }
        let replicas = (0..=TWIN).filter_map(|at| self.replica(at));
        let furthest = replicas
            .filter(|it| it.view.cluster == self.newest.cluster)
            .max_by_key(|it| it.view.applied);
        if self.has_converged() {
            assert!(
                furthest.unwrap().writes == self.ledger.writes,
                "an acknowledged write is lost"
            );
            self.seen.insert("converged".to_owned());
            return;
        }
        // A member knows only the configuration that it has applied.
        let lists: Vec<&Vec<Member>> = match self.ledger.cluster {
            Some(_) => furthest
                .map(|it| &it.view.members)
                .into_iter()
                .chain([&self.newest.members])
                .collect(),
            None => self.ledger.decided.iter().collect(),
        };
        assert!(
            lists.iter().any(|it| !self.has_quorum(it.iter(), None)),
            "a quorum has its data, but does not converge"
        );
        self.seen.insert("waits".to_owned());
    }
}
