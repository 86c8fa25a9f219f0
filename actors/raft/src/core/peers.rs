//! Connects [`vetting`](crate::vetting) to Raft: gives it Raft's state, and carries out its decisions.

use super::snapshot::Install;
use super::{Core, LostData};
use crate::gate::{Refusal, is_misaddressed};
use crate::vetting::{Action, Facts};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use rusd_messages::lineage::{Admission, CopyId, Lineage};
use rusd_messages::raft::{Asker, OfferSnapshot};
use rusd_messages::vetting::{Judgement, Sighting};
use rusd_messages::{Index, MemberId};
use rusd_proto::{Incarnation, admission};

fn admission_in(entry: &Entry) -> Option<Admission> {
    let is_request = entry.get_entry_type() == EntryType::EntryNormal;
    let (MemberId(member), process) = admission::decode(&entry.data).filter(|_| is_request)?;
    Some(Admission::new(entry.term, entry.index, member, process))
}

/// Whether the sender must count. A leader and a candidate check that themselves, and a leader must be able to replace
/// an uncommitted admission of its own member.
fn needs_to_count(kind: MessageType) -> bool {
    use MessageType::*;
    !matches!(
        kind,
        MsgAppend
            | MsgHeartbeat
            | MsgTimeoutNow
            | MsgReadIndexResp
            | MsgRequestVote
            | MsgRequestPreVote
    )
}

/// The writes that store the leader of a term, each with the last entry that was committed before.
///
/// Two forks can use the same term, and only its leaders then tell them apart. So no later applied state may be stored
/// before such a write is durable. Otherwise, after a crash, another fork's snapshot could replace it unnoticed.
#[derive(Default)]
pub(super) struct UnstoredLeader {
    pub(super) in_flight: Option<Index>,
    pub(super) collecting: Option<Index>,
}

impl Core {
    /// Drops the stored admissions whose entries the log has lost, and records what is committed.
    pub(super) fn reconcile_lineage(&mut self) {
        let committed = self.vetting.lineage().committed();
        let truncated = self.gate.log().truncated().index;
        self.vetting.retain(|it| {
            it.index <= committed.0.max(truncated) || self.gate.term_at(it.index) == Some(it.term)
        });
        self.gate.set_copy(self.vetting.lineage().copy.map(CopyId));
        self.status.set_log_end(Some(self.gate.log_end()));
        self.follow_commit();
        self.publish_vetting();
    }

    /// The lineage for a member that has fetched a snapshot.
    pub fn lineage(&self) -> Lineage {
        self.vetting.lineage().clone()
    }

    /// Decides whether a process speaks for its member.
    pub fn judge(&mut self, seen: &Sighting) -> Judgement {
        self.follow_commit();
        self.address_messages();
        let admits = self.gate.leads()
            && self.led_term == Some(self.gate.standing().term)
            && self.gate.takes_change()
            && !self.is_passive()
            && self.lost.is_none();
        let facts = Facts {
            now_ms: self.now_ms,
            committed: self.gate.committed(),
            leader: self.gate.standing().leader,
            admits_since_ms: self.status.elected.get().filter(|_| admits),
            leads_alone: self.status.reads_are_local(),
            joined: self.cells.joined.get(),
            is_connected: self.gate.is_connected(seen.member),
            acknowledged_by_others: self.acknowledged_without(seen.member),
        };
        self.vetting.keep_peers(|it| self.gate.knows(it));
        let (judgement, action) = self.vetting.judge(seen, &facts);
        if let (Judgement::Accepted, Some(end)) = (judgement, seen.process.log_end) {
            self.gate.reported(seen.member, end);
        }
        match action {
            Some(Action::Admit) => self.append_admission(seen),
            Some(Action::StepDown) => {
                tracing::warn!(
                    "giving up leadership: another process of this member answers at its peer URL"
                );
                self.gate.step_down(&self.status.successors.get());
            }
            Some(Action::Stop(evidence)) => self.stop_for(evidence),
            None => {}
        }
        self.publish_vetting();
        judgement
    }

    fn acknowledged_without(&self, member: MemberId) -> Index {
        let voters = &self.gate.membership().conf().state.voters;
        let others = voters.iter().filter(|it| **it != member.0);
        let mut matched: Vec<_> = others
            .filter_map(|it| self.gate.matched(MemberId(*it)))
            .collect();
        matched.sort_unstable();
        matched
            .into_iter()
            .nth_back(voters.len() / 2)
            .unwrap_or_default()
    }

    fn stop_for(&mut self, evidence: Option<String>) {
        if let Some(evidence) = evidence.filter(|_| self.lost.is_none()) {
            self.status.set_fork(evidence);
        }
        self.lost_data(LostData::Incarnation);
    }

    fn append_admission(&mut self, seen: &Sighting) {
        let member = seen.state.members.iter().find(|it| it.id == seen.member.0);
        let Some((member, process)) = member.zip(seen.process.incarnation) else {
            return;
        };
        let (term, index) = (self.gate.standing().term.0, self.gate.last().0 + 1);
        let entry = Entry {
            data: admission::encode(member, process),
            ..Entry::default()
        };
        self.gate.propose(vec![entry], false);
        if self.gate.last().0 == index {
            tracing::info!("remote-peer-id" = %seen.member, %process, index, "admitting a process of a member");
            self.vetting
                .appended(Admission::new(term, index, member.id, process));
            self.gate.forget_progress(seen.member);
            self.lease.forget_promise(seen.member);
        }
    }

    /// A message from a process of another member. Only read leases need `now_ms`, the time of its arrival.
    pub fn step(
        &mut self,
        mut message: Message,
        (member, sender): (MemberId, Incarnation),
        now_ms: Option<u64>,
    ) {
        let (kind, committed) = (message.get_msg_type(), self.gate.committed());
        if let Err(refusal) = self.check_process(&mut message, member, sender) {
            return self.refuse(refusal);
        }
        let is_append = kind == MessageType::MsgAppend && !self.is_passive();
        let entries = message
            .entries
            .iter()
            .filter(|it| is_append && it.index > committed.0);
        let admissions: Vec<_> = entries.filter_map(admission_in).collect();
        match now_ms {
            Some(now_ms) => self.step_at(message, now_ms),
            None => self.step_raft(message),
        }
        let vetting = &mut self.vetting;
        let is_pending = |it: &Admission| it.index > committed.0;
        if is_append
            && admissions
                .iter()
                .chain(vetting.lineage().admissions.last())
                .any(is_pending)
        {
            let is_logged = |it: &Admission| self.gate.term_at(it.index) == Some(it.term);
            vetting.retain(|it| !is_pending(it) || is_logged(it));
            admissions
                .into_iter()
                .filter(is_logged)
                .for_each(|it| vetting.appended(it));
            self.publish_vetting();
        } else if kind == MessageType::MsgRequestVote {
            self.address_messages();
        }
    }

    fn check_process(
        &mut self,
        message: &mut Message,
        member: MemberId,
        sender: Incarnation,
    ) -> Result<(), Refusal> {
        let vetting = &mut self.vetting;
        let (kind, from) = (message.get_msg_type(), MemberId(message.from));
        if !vetting.hears(member, sender, self.now_ms) {
            return Err(Refusal::Stale);
        }
        // A relayed proposal does not name its process. It may be the start of a copy that was superseded since.
        if kind == MessageType::MsgPropose && from != member && vetting.was_admitted(from) {
            return Err(Refusal::Stale);
        }
        if needs_to_count(kind) && !vetting.counts(from, self.gate.committed()) {
            if matches!(
                kind,
                MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse
            ) {
                vetting.ignored_vote(from, self.now_ms);
            }
            return Err(Refusal::Stale);
        }
        if is_misaddressed(message, vetting.incarnation()) {
            if kind != MessageType::MsgHeartbeat {
                return Err(Refusal::Stale);
            }
            message.commit = 0;
        }
        let leads =
            matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat) && from == member;
        if leads
            && (!vetting.hears_leader(message.term, sender)
                || self.gate.contradicts_commit(message))
        {
            vetting.note_fork(member, sender, self.now_ms);
            self.publish_vetting();
            return Err(Refusal::Index);
        }
        Ok(())
    }

    /// Whether a request for the read index from that process would be answered at once, and in the asker's term.
    pub(super) fn is_confirmed_by(&mut self, asker: Asker) -> bool {
        asker.term == self.gate.standing().term
            && !self.is_passive()
            && !self.is_leaving()
            && self.lost.is_none()
            && self.gate.is_confirmed_by(asker.member)
            && self.vetting.hears(asker.member, asker.process, self.now_ms)
            && self.vetting.counts(asker.member, self.gate.committed())
    }

    /// Says whether a staged snapshot is to be installed. If so, this member stalls until it is, and the new lineage is
    /// durable before the reply. `source` is the lineage of the sender. This member stops if the snapshot provably
    /// lacks an entry that it has committed.
    pub fn offer_snapshot(&mut self, offer: OfferSnapshot, source: &Lineage) {
        self.follow_commit();
        if self.install.is_some() || !self.needs(&offer) {
            return offer.reply.send(false);
        }
        let (index, committed) = (offer.index, self.gate.committed());
        if !self.vetting.adopt(source, index, offer.term) {
            offer.reply.send(false);
            return self.stop_for(Some(format!(
                "this member has committed entries through {committed}, but the leader's snapshot at entry \
                 {index} lacks some of them, as after a restore of older volumes"
            )));
        }
        self.store_lineage();
        self.install = Some(Install::Draining(offer));
    }

    /// Records what has been committed since the last call.
    pub(super) fn follow_commit(&mut self) {
        let (vetting, gate) = (&mut self.vetting, &self.gate);
        let (committed, recorded) = (gate.committed(), vetting.lineage().committed());
        if committed > recorded {
            let term = gate.standing().term;
            if gate.leads() {
                vetting.hears_leader(term.0, vetting.incarnation());
            }
            let entries = (gate.log().truncated().index, committed);
            if vetting.record_terms(entries, term, |it| gate.term_at(it)) {
                self.unstored_leader.collecting.get_or_insert(recorded);
                self.store_lineage();
            }
        }
        if !self.vetting.lineage().admissions.is_empty()
            && self.install.is_none()
            && self.vetting.take_admission(committed)
        {
            tracing::info!("the cluster has admitted this process");
            self.store_lineage();
        }
    }

    /// A copy whose start is committed has each entry that its original acknowledged. The write that clears the mark
    /// has those entries, or follows them.
    pub(super) fn clear_copy_once_joined(&mut self) {
        if self.vetting.lineage().copy.is_some() && self.cells.joined.get().is_some() {
            tracing::info!("this member has caught up after its start on a copy");
            self.vetting.clear_copy();
            self.gate.set_copy(None);
            self.store_lineage();
        }
    }

    /// Begins a write for the lineage alone.
    fn store_lineage(&mut self) {
        self.collecting.vote.get_or_insert(self.vote_given);
        self.collecting.must_sync = true;
        self.publish_vetting();
    }

    pub(super) fn address_messages(&mut self) {
        self.gate.address(|it| self.vetting.addressee(it));
    }

    pub(super) fn publish_vetting(&mut self) {
        let counts = self
            .vetting
            .counts(self.config.member, self.gate.committed());
        self.gate.set_excluded(!counts);
        let mut decisions = self.vetting.decisions(self.now_ms);
        decisions.has_own_removal = self.was_removed || self.gate.membership().has_my_removal();
        let own = self.status.log_end.get().unwrap_or_default();
        decisions.copy = self.gate.copy_wait(own);
        self.status.set_vetted(decisions);
    }
}
