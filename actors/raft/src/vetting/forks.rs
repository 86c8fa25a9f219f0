//! Whether a process has committed other entries than this member, and whether this member must stop for that.
//!
//! A forked process is refused until another process of its member appears. This member stops only if it is a sole
//! voter that its cluster has left behind, or if a quorum is on the other fork.

use super::{Action, Facts, Vetting, id};
use rusd_messages::MemberId;
use rusd_messages::vetting::{Contact, Judgement, Process, Sighting};
use rusd_proto::Incarnation;

/// How long an outvoted member refuses its peers before it stops, so that each of them learns of the fork.
const OUTVOTED_MS: u64 = 1_000;

/// Each start commits its incarnation. A state that has applied the same log through that entry must know it.
fn lacks_start(seen: &Sighting) -> bool {
    let (state, member, process) = (&seen.state, seen.member, id(&seen.process));
    // A snapshot from etcd has no incarnations, so its receiver may keep outdated ones.
    let Some(joined) = seen.process.joined.filter(|_| !state.has_etcd()) else {
        return false;
    };
    match state.incarnations.get(&member) {
        Some(known) => process.has_lost(*known) || seen.applied >= joined && process != *known,
        // A listed member has no incarnation in a state that was adopted from etcd.
        None => {
            seen.applied >= joined
                && state.members.iter().all(|it| it.id != member.0)
                && !state.removed.contains(&member)
        }
    }
}

impl Vetting {
    /// Whether the process and this member were restored from different data.
    pub(super) fn has_other_restore(&self, process: &Process) -> bool {
        let theirs = process.claims.map_or(0, |it| it.fingerprint);
        let own = self.lineage.fingerprint();
        own.min(theirs) != 0 && own != theirs
    }

    pub(super) fn shows_fork(&self, seen: &Sighting, facts: &Facts) -> bool {
        let process = &seen.process;
        seen.contact == Contact::Answered(Some(Judgement::Forked))
            || self.has_other_restore(process)
            || process
                .claims
                .and_then(|it| it.tip)
                .is_some_and(|it| self.lineage.contradicts(&it))
            || facts.leads_alone && process.applied.is_some_and(|it| it > facts.committed)
            || lacks_start(seen) && self.has_comparable_starts(seen, facts)
    }

    /// Takes a process that acts as the leader of a term. False if another one has committed entries in that term.
    pub(crate) fn hears_leader(&mut self, term: u64, process: Incarnation) -> bool {
        let known = self.lineage.spans.last().filter(|it| it.term == term);
        if known.is_some_and(|it| it.leader.min(process.mark) != 0 && it.leader != process.mark) {
            return false;
        }
        if term >= self.leader.0 {
            self.leader = (term, process.mark);
        }
        true
    }

    pub(super) fn is_forked(&self, member: MemberId, process: Incarnation) -> bool {
        self.peers
            .get(&member)
            .and_then(|it| it.forked)
            .is_some_and(|it| it.0 == process)
    }

    pub(crate) fn note_fork(&mut self, member: MemberId, process: Incarnation, now_ms: u64) {
        if !self.is_forked(member, process)
            && let Some(peer) = self.peers.get_mut(&member)
        {
            peer.forked = Some((process, now_ms));
            tracing::error!(
                "remote-peer-id" = %member,
                "the history has forked: the two members have committed different entries. See \"Copies and stale \
                 volumes\" in docs/guides/cluster.md"
            );
        }
    }

    pub(super) fn stop_if_left_behind(&self, seen: &Sighting, facts: &Facts) -> Option<Action> {
        let (peer, committed) = (seen.member, facts.committed);
        if facts.leads_alone
            && matches!(
                seen.contact,
                Contact::Called {
                    at_own_url: true,
                    ..
                }
            )
        {
            let may_have_run_before =
                seen.process.knows.is_none() || seen.process.knows != self.config.previous;
            let may_have_own_writes =
                may_have_run_before || seen.serves && facts.joined != Some(committed);
            return Some(Action::Stop(may_have_own_writes.then(|| {
                format!(
                    "this member has run alone on an older copy of its data, through entry {committed}, while its \
                     cluster continued with member {peer}"
                )
            })));
        }
        let is_forked = |member: MemberId| {
            let forked = self.peers.get(&member).and_then(|it| it.forked);
            forked.is_some_and(|it| it.1 + OUTVOTED_MS <= facts.now_ms)
        };
        let voters = seen.state.members.iter().filter(|it| !it.is_learner);
        let forked = voters.clone().filter(|it| is_forked(MemberId(it.id)));
        (forked.count() > voters.count() / 2 && facts.leader.is_none_or(is_forked)).then(|| {
            Action::Stop(Some(match self.has_other_restore(&seen.process) {
                true => format!("this member was restored from other data than member {peer}"),
                false => format!(
                    "this member has committed entries through {committed}, but a quorum of the others has committed \
                     different ones, as after a restore of older volumes"
                ),
            }))
        })
    }
}
