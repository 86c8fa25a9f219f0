//! Which process is accepted for a member, and when the leader admits one.

use super::{Action, Facts, Ruled, Vetting, counts, id};
use rusd_messages::lineage::Admission;
use rusd_messages::vetting::{Contact, Found, Judgement, Process, Sighting};
use rusd_messages::{MemberId, Published};

fn held(process: &Process) -> Option<Admission> {
    process.claims?.held
}

fn held_index(process: &Process) -> u64 {
    held(process).map_or(0, |it| it.index)
}

/// Whether a process has committed nothing since the bootstrap or the restore, whose entries have term 1.
fn is_blank(process: &Process) -> bool {
    let tip = process.claims.map(|it| it.tip);
    process.joined.is_none() && tip.is_some_and(|it| it.is_none_or(|it| it.term <= 1))
}

/// Whether the last start of a member was one of etcd or of an earlier release.
fn has_older_program(state: &Published) -> bool {
    state.has_etcd() || state.incarnations.values().any(|it| !it.knows_admission())
}

impl Vetting {
    pub(crate) fn judge(&mut self, seen: &Sighting, facts: &Facts) -> Ruled {
        let (state, process) = (&seen.state, &seen.process);
        let is_off = has_older_program(state);
        self.retain(|it| {
            it.index > seen.applied.0 || !is_off && !state.removed.contains(&MemberId(it.member))
        });
        self.peers.retain(|it, _| !state.removed.contains(it));
        if seen.contact == Contact::Answered(Some(Judgement::Copy)) {
            self.disputed_until_ms = facts.now_ms + 2 * self.election_ms;
        }
        let peer = self.peers.entry(seen.member).or_default();
        let found = match seen.contact {
            Contact::Called { found, .. } => found,
            Contact::Answered(_) => Some(Found::Caller),
            _ => None,
        };
        if found == Some(Found::Caller) {
            peer.at_url = Some(id(process));
        }
        match found {
            Some(Found::Caller) => self.judge_confirmed(seen, facts),
            _ if self.is_confirmed(seen, facts) => self.judge_confirmed(seen, facts),
            // etcd cannot be called back. It is believed once it has answered a dial.
            None if process.incarnation.is_none() => (Judgement::Unconfirmed, None),
            None => (Judgement::CallBack, None),
            // A copy is not told of lost data, because it would record the loss.
            Some(Found::Twin) => (Judgement::Copy, None),
            Some(found) => self.judge_unconfirmed(seen, found, facts),
        }
    }

    /// Whether a process needs no call back.
    fn is_confirmed(&self, seen: &Sighting, facts: &Facts) -> bool {
        let (member, process, caller) = (seen.member, &seen.process, id(&seen.process));
        let accepted = self.accepted(member);
        if process.applied.is_none() && accepted.is_none_or(|it| it.applied.is_none()) {
            return true;
        }
        if self.is_superseded(member, process, facts) {
            // Its stream from the URL may have stayed open, so no new dial would find it there.
            return seen.contact == Contact::Probed
                && self
                    .peers
                    .get(&member)
                    .is_some_and(|it| it.at_url == Some(caller));
        }
        // A request can outlast its process. A later start proves a fork only if the caller still runs.
        if matches!(seen.contact, Contact::Called { .. })
            && process.joined.is_some()
            && self.has_lost_data(seen, facts)
        {
            return false;
        }
        let newest = self
            .lineage
            .admissions_of(member)
            .find(|it| it.index <= facts.committed.0);
        // No copy can have the incarnation of a committed start.
        let is_committed = newest.is_some_and(|it| it.process == caller)
            || seen.state.incarnations.get(&member) == Some(&caller);
        let is_vouched = process.claims.is_some_and(|it| it.has_no_copy) && !facts.is_connected;
        accepted.is_some_and(|it| id(it) == caller)
            || (is_committed || is_vouched) && self.is_newest(seen, facts)
    }

    /// Whether the process came after the accepted one.
    fn is_newest(&self, seen: &Sighting, facts: &Facts) -> bool {
        let rank = |it: &Process| (held_index(it), id(it).number);
        let accepted = self.accepted(seen.member);
        accepted.is_none_or(|it| {
            rank(it) < rank(&seen.process) || self.is_superseded(seen.member, it, facts)
        })
    }

    /// Whether a committed admission excludes the process. The accepted one may hold one that this log lacks.
    pub(super) fn is_superseded(&self, member: MemberId, process: &Process, facts: &Facts) -> bool {
        let claimed = self
            .accepted(member)
            .and_then(held)
            .filter(|it| it.index > facts.committed.0);
        let logged = self
            .lineage
            .admissions_of(member)
            .find(|it| it.index <= facts.committed.0);
        let newest = claimed.as_ref().or(logged);
        process
            .claims
            .is_some_and(|it| !counts(newest, facts.committed, id(process), &it))
    }

    /// Whether the starts in the applied state are those of this process's data. An admission can break their order.
    pub(super) fn has_comparable_starts(&self, seen: &Sighting, facts: &Facts) -> bool {
        let logged = self
            .lineage
            .admissions_of(seen.member)
            .next()
            .map_or(0, |it| it.index);
        logged.max(held_index(&seen.process)) <= seen.applied.0
            && !self.is_superseded(seen.member, &seen.process, facts)
    }

    /// An admission protects the data of the processes that it excludes. A blank one has none.
    fn has_lost_data(&self, seen: &Sighting, facts: &Facts) -> bool {
        let starts = seen
            .process
            .incarnation
            .zip(seen.state.incarnations.get(&seen.member));
        starts.is_some_and(|(now, known)| now.has_lost(*known))
            && (is_blank(&seen.process) || self.has_comparable_starts(seen, facts))
    }

    fn judge_confirmed(&mut self, seen: &Sighting, facts: &Facts) -> Ruled {
        let (member, caller) = (seen.member, id(&seen.process));
        let is_superseded = self.is_superseded(member, &seen.process, facts);
        let shows_fork = self.shows_fork(seen, facts);
        if is_superseded && shows_fork && self.hears_another(seen, facts) {
            // The member itself is on this fork, in another process.
            return (Judgement::Forked, None);
        }
        let peer = self.peers.entry(member).or_default();
        peer.forked.take_if(|it| it.0 != caller);
        if !is_superseded {
            (peer.accepted, peer.addressee) = (Some(seen.process), caller);
        }
        if shows_fork {
            self.note_fork(member, caller, facts.now_ms);
        }
        if self.is_forked(member, caller) {
            (Judgement::Forked, self.stop_if_left_behind(seen, facts))
        } else if self.has_lost_data(seen, facts) {
            (Judgement::LostData, None)
        } else if is_superseded {
            if facts.leader == Some(member) {
                self.disputed_leader = Some((member, facts.now_ms + 2 * self.election_ms));
            }
            (Judgement::Superseded, self.admit(seen, facts))
        } else {
            let is_disputed = seen
                .process
                .claims
                .is_some_and(|it| it.disputed_leader == Some(self.member.0));
            let yields =
                is_disputed && self.has_listened(facts) && self.can_admit(self.member, seen, facts);
            (Judgement::Accepted, yields.then_some(Action::StepDown))
        }
    }

    fn judge_unconfirmed(&mut self, seen: &Sighting, found: Found, facts: &Facts) -> Ruled {
        let claims = seen.process.claims.unwrap_or_default();
        let judgement = match found {
            _ if self.has_lost_data(seen, facts) => Judgement::LostData,
            _ if claims.has_no_copy => return self.judge_confirmed(seen, facts),
            Found::Stranger => Judgement::Misplaced,
            _ if seen.process.has_other_token => Judgement::OtherToken,
            _ if self.shows_fork(seen, facts) => Judgement::Forked,
            _ if self.may_lead_unnoticed(seen, facts) => return self.judge_confirmed(seen, facts),
            _ => Judgement::Unconfirmed,
        };
        let is_due = judgement == Judgement::Unconfirmed
            && claims.is_undisputed
            && self.has_listened(facts)
            && !self.hears_another(seen, facts);
        (judgement, is_due.then(|| self.admit(seen, facts)).flatten())
    }

    /// Whether the process reports a committed start that this member can learn from no leader.
    fn may_lead_unnoticed(&self, seen: &Sighting, facts: &Facts) -> bool {
        let process = &seen.process;
        let is_ahead = process.joined.is_some_and(|it| it > seen.applied)
            || held(process)
                .is_some_and(|it| it.process == id(process) && it.index > facts.committed.0);
        is_ahead
            && process.claims.is_some()
            && facts.leader.is_none()
            && self.is_newest(seen, facts)
            && !self.is_superseded(seen.member, process, facts)
    }

    /// Whether another process of the member has sent a message within two election timeouts.
    fn hears_another(&self, seen: &Sighting, facts: &Facts) -> bool {
        let heard = self.peers.get(&seen.member).and_then(|it| it.heard);
        heard.is_some_and(|(it, at_ms)| {
            it != id(&seen.process) && facts.now_ms < at_ms + 2 * self.election_ms
        })
    }

    /// Only a leader hears all members, so a silence counts from its election.
    fn has_listened(&self, facts: &Facts) -> bool {
        facts
            .admits_since_ms
            .is_some_and(|it| it + 2 * self.election_ms <= facts.now_ms)
    }

    /// An uncommitted admission excludes the member's other processes. So it must be likely to commit.
    fn can_admit(&self, member: MemberId, seen: &Sighting, facts: &Facts) -> bool {
        let is_live = |member: MemberId| {
            let heard = self.peers.get(&member).and_then(|it| it.heard);
            heard.is_some_and(|it| facts.now_ms < it.1 + self.election_ms / 2)
                && self.counts(member, facts.committed)
        };
        let voters = seen
            .state
            .members
            .iter()
            .filter(|it| !it.is_learner)
            .map(|it| MemberId(it.id));
        let others = voters
            .clone()
            .filter(|it| *it != member && (*it == self.member || is_live(*it)));
        facts.admits_since_ms.is_some()
            && others.count() > voters.count() / 2
            && !has_older_program(&seen.state)
            && self
                .peers
                .values()
                .filter_map(|it| it.accepted)
                .all(|it| it.claims.is_some())
            && self
                .lineage
                .admissions
                .iter()
                .all(|it| it.index <= seen.applied.0)
    }

    fn admit(&mut self, seen: &Sighting, facts: &Facts) -> Option<Action> {
        let is_possible = self.can_admit(seen.member, seen, facts);
        let peer = self
            .peers
            .get_mut(&seen.member)
            .filter(|it| is_possible && it.next_admission_ms <= facts.now_ms)?;
        // A full or stalled disk still answers heartbeats. A slow one reaches only a recent commit index.
        peer.awaited.take_if(|it| it.1 <= facts.now_ms);
        let awaited = peer
            .awaited
            .get_or_insert((facts.committed, facts.now_ms + 5 * self.election_ms));
        if facts.acknowledged_by_others < awaited.0 {
            return None;
        }
        peer.next_admission_ms = facts.now_ms + 2 * self.election_ms;
        Some(Action::Admit)
    }
}
