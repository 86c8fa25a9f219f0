//! Driving: what the inputs have made possible is done here, as the numbered duties of the host.

use super::{Core, Effect};
use crate::gate::{Ready, Standing};
use crate::limits;
use crate::log::Append;
use crate::log::tail::size_of;
use raft::eraftpb::{Entry, Message, MessageType};
use rusd_messages::{Index, MemberId, Role, RoleChanged, Term};
use rusd_proto::Incarnation;

/// Joins adjacent sends, so that each connection is written once for them.
fn push_send(effects: &mut Vec<Effect>, mut messages: Vec<Message>) {
    match effects.last_mut() {
        Some(Effect::Send(earlier)) => earlier.append(&mut messages),
        _ => effects.push(Effect::Send(messages)),
    }
}

impl Core {
    /// Does everything that the inputs since the last call have made possible.
    pub fn drive(&mut self, effects: &mut Vec<Effect>) {
        if let Some(lost) = self.lost {
            return self.end_for_good(lost, effects);
        }
        if self.drive_install(effects) {
            return;
        }
        self.advance(effects);
        // Each further round needs a committed entry of a later term.
        while self.repeat_lost_proposals() {
            self.advance(effects);
        }
        self.publish(effects);
        self.decide_on_snapshot();
        self.finish_stopping(effects);
        if cfg!(debug_assertions) {
            self.check_order();
        }
    }

    fn advance(&mut self, effects: &mut Vec<Effect>) {
        if !self.is_passive() {
            self.gate.campaign_in_turn();
        }
        loop {
            if !self.stopping {
                self.gate.campaign_alone();
            }
            self.release_handover();
            self.submit_proposals();
            self.submit_changes();
            self.submit_read_round();
            if !self.wants_ready() {
                break;
            }
            self.handle_ready(effects);
        }
        self.follow_commit();
        self.clear_copy_once_joined();
        self.send_what_is_persisted(effects);
        self.release_memory();
        let append = self.take_append();
        if !self.stopping && !self.is_storing_removal() {
            self.apply_early();
            while let Some(apply) = self.applying.next_batch(&mut self.proposals, self.now_ms) {
                effects.push(Effect::Apply(apply));
                self.applying.refill(self.gate.log());
            }
        }
        // The write may block the Raft thread, so the state machine gets its entries first.
        effects.extend(append.map(Effect::Append));
    }

    /// Whether a write is in flight or about to be.
    pub(super) fn is_writing(&self) -> bool {
        self.in_flight.is_some() || !self.collecting.is_empty()
    }

    /// Whether a removal is committed, and the commit index on disk does not show that yet. Until it does, nothing is
    /// applied and messages are held. Otherwise the removed member could exit, and this one could restart with the old
    /// voters. Of two voters, it would then wait for ever for the other's vote.
    fn is_storing_removal(&self) -> bool {
        self.persisted_through < self.removal_ready
    }

    fn submit_proposals(&mut self) {
        while self.proposals.any_held() && self.can_submit() {
            let (entries, bytes) = self.next_write();
            if entries >= limits::WRITE_BATCH_ENTRIES_MAX || bytes >= self.config.budget.write_batch
            {
                break;
            }
            let Standing { term, .. } = self.gate.standing();
            // A sole voter loses no election, so it need not keep its proposals.
            let is_bound = !self.gate.membership().stays_sole_voter() && self.binds_proposals();
            let entries = self.proposals.take(
                limits::WRITE_BATCH_ENTRIES_MAX - entries,
                self.config.budget.write_batch - bytes,
                self.gate.leads().then_some(term),
                (is_bound || !self.is_sole_voter()).then_some((term, is_bound)),
            );
            self.gate.propose(entries, is_bound);
        }
    }

    /// The entries and bytes that new proposals would share a write with. Those that a follower forwards do not wait
    /// for its slow disk.
    fn next_write(&self) -> (usize, usize) {
        if !self.gate.leads() && self.is_disk_slow() {
            return (0, 0);
        }
        let (entries, bytes) = self.gate.taken();
        (
            entries + self.collecting.entries.len(),
            bytes + self.collecting.entry_bytes,
        )
    }

    /// Changes of the membership go one at a time, and each waits until the one before is settled.
    fn submit_changes(&mut self) {
        if !self.gate.leads() {
            self.forwarded.clear();
        }
        while self.proposals.any_change() && self.gate.takes_change() {
            let change = self.proposals.take_change(self.gate.standing().term);
            self.gate.propose(change.into_iter().collect(), false);
        }
        while self.forwarded.any() && self.gate.takes_change() {
            if let Some(message) = self.forwarded.take() {
                // It is counted if it is refused.
                let _refused = self.gate.step(message);
            }
        }
    }

    /// A sole voter proposes nothing while a write is in flight: what comes meanwhile shares the next one.
    fn can_submit(&self) -> bool {
        self.gate.takes_proposals()
            && self.gate.uncommitted_bytes() < self.config.budget.uncommitted
            && !(self.is_sole_voter() && self.in_flight.is_some())
    }

    fn submit_read_round(&mut self) {
        if !self.reads.any() {
            return;
        }
        let Some(leader) = self.gate.standing().leader else {
            return self.reads.forget_leader();
        };
        self.reads.follow(leader);
        if self.gate.leads() && !self.gate.confirms_reads() {
            return;
        }
        if let Some(name) = self.reads.due(leader, self.now_ms) {
            self.gate.read_index(name);
        }
    }

    fn wants_ready(&mut self) -> bool {
        // The engine waits until raft-rs has handed out the entries that were applied early.
        if self.applying.is_full() && !self.applying.is_ahead() {
            self.gate.has_ready(0) || self.gate.standing() != self.standing
        } else {
            self.gate.has_ready(self.config.budget.apply_batch as u64)
        }
    }

    /// The host's duties around one ready.
    fn handle_ready(&mut self, effects: &mut Vec<Effect>) {
        self.address_messages();
        self.gate.withhold_raises(
            self.snapshot_index(),
            |peer| (self.vetting.addressee(peer)).is_some_and(Incarnation::knows_raises),
            |peer| self.vetting.addressee(peer).is_some(),
        );
        let mut ready = self.gate.ready();
        self.newest_ready = ready.number;
        self.note_leadership();
        for read in &ready.reads {
            self.reads.confirmed(&read.request_ctx, Index(read.index));
            self.disk.hear_commit(Index(read.index));
        }

        // 1. Persist.
        if let Some(index) = ready.conf_change {
            self.vote.last_conf_change = index.0;
            self.publish_vetting();
        }
        if let Some(hard_state) = &ready.hard_state {
            self.vote.term = hard_state.term;
            self.vote.vote = hard_state.vote;
            self.vote.commit = hard_state.commit;
        }
        let (given, committed) = (Index(self.vote_given.commit), Index(self.vote.commit));
        let commits_removal = self.gate.membership().has_removal_in(given, committed);
        if commits_removal {
            self.removal_ready = ready.number;
        }
        if ready.must_write || commits_removal {
            self.vote_given = self.vote;
            self.status.set_log_end(Some(self.gate.log_end()));
            let entry_bytes = self.count_appended(&ready.entries);
            self.collecting.merge(Append {
                ready: ready.number,
                entry_bytes,
                entries: std::mem::take(&mut ready.entries),
                vote: Some(self.vote),
                must_sync: true,
                ..Append::default()
            });
        }

        // 2. Send.
        self.send(&mut ready, effects);

        // 3. Apply.
        if !ready.committed.is_empty() {
            self.applying.push(ready.committed);
            self.follow_commit();
            self.report_synced();
        }
        if !self.is_writing() {
            self.persist_through(ready.number);
        }
    }

    fn send(&mut self, ready: &mut Ready, effects: &mut Vec<Effect>) {
        self.lease.sends(&mut ready.messages, self.now_ms);
        for message in &ready.messages {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                let truncated = Index(message.get_snapshot().get_metadata().index);
                self.kept_log
                    .sends_snapshot(MemberId(message.to), truncated);
            } else if message.get_msg_type() == MessageType::MsgTimeoutNow {
                self.called = Some((Term(message.term), self.now_ms));
            }
        }
        if !ready.promises.is_empty() && self.is_disk_slow() {
            self.merge_acks(&mut ready.promises);
            if !self.is_storing_removal() {
                self.answer_early(&mut ready.promises, &mut ready.messages);
            }
        }
        if self.is_storing_removal() {
            // Held messages can be dropped, and raft-rs does not repeat a snapshot. It has only applied entries.
            let is_held = |it: &mut Message| it.get_msg_type() != MessageType::MsgSnapshot;
            let held = ready.messages.extract_if(.., is_held);
            ready.promises.extend(held);
        }
        if !ready.messages.is_empty() {
            push_send(effects, std::mem::take(&mut ready.messages));
        }
        if !ready.promises.is_empty() {
            self.after_persist
                .push((ready.number, std::mem::take(&mut ready.promises)));
            if self.after_persist.len() > limits::AFTER_PERSIST_MAX {
                // The disk has stalled. Raft tolerates loss, and the newest messages say most.
                self.after_persist.remove(0);
            }
        }
    }

    /// Adds entries to the size of the log, and returns their bytes.
    fn count_appended(&mut self, entries: &[Entry]) -> usize {
        let bytes = entries.iter().map(size_of).sum();
        if let Some((first, last)) = entries.first().zip(entries.last()) {
            (self.kept_log.sizes).appended(Index(first.index), Index(last.index), bytes);
        }
        bytes
    }

    /// Lets go of entries that are on disk: some are kept for followers, and more for the state machine.
    fn release_memory(&mut self) {
        let persisted = self.gate.persisted_through();
        let handed = self.applying.handed_through().min(persisted);
        let log = self.gate.mut_log();
        log.release(handed, self.config.budget.tail_keep);
        log.release(persisted, self.config.budget.tail_unapplied);
    }

    fn send_what_is_persisted(&mut self, effects: &mut Vec<Effect>) {
        let through = self.persisted_through;
        for (_, messages) in self
            .after_persist
            .extract_if(.., |(ready, _)| *ready <= through)
        {
            push_send(effects, messages);
        }
    }

    pub(super) fn release_append(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.take_append().map(Effect::Append));
    }

    /// The next write, if one is due. It is in flight from now on.
    fn take_append(&mut self) -> Option<Append> {
        if self.in_flight.is_some() || self.collecting.is_empty() && !self.truncation_is_overdue() {
            return None;
        }
        let mut append = std::mem::take(&mut self.collecting);
        append.ready = self.newest_ready;
        if let Some(truncated) = self.truncate.take() {
            append.truncate = Some(truncated);
            append.must_sync = true;
        }
        append.lineage = self.vetting.take_unstored().map(Box::new);
        if append.lineage.is_some() {
            self.unstored_leader.in_flight = self.unstored_leader.collecting.take();
            self.publish_vetting();
        }
        self.in_flight = Some(append.ready);
        self.status.set_writing(Some(self.now_ms));
        self.disk.write_begins(self.now_ms);
        Some(append)
    }

    /// Whether a truncation has waited long enough for entries to be written with. It does not wait if the log is about
    /// to be closed, or if the disk is short of space.
    fn truncation_is_overdue(&self) -> bool {
        self.truncate.is_some()
            && (self.stopping
                || self.cells.disk.plan().is_short()
                || self.now_ms >= self.truncate_since_ms + limits::TRUNCATION_DELAY_MS_MAX)
    }

    /// Notices a change of leader.
    fn note_leadership(&mut self) {
        let now = self.gate.standing();
        if now == self.standing {
            return;
        }
        if now.leader.is_some() && now.leader != self.standing.leader {
            self.leader_changes += 1;
            self.status.set_elected(Some(self.now_ms));
        }
        if now.leader.is_none() && self.standing.leader.is_some() {
            self.status.set_leader_lost(Some(self.now_ms));
        }
        if now.role != self.standing.role || now.leader != self.standing.leader {
            let leader = now.leader.unwrap_or_default();
            tracing::info!(term = now.term.0, role = ?now.role, %leader, "Raft state changed");
        }
        for line in super::log_lines::election(self.config.member, self.standing, now) {
            tracing::info!("{line}");
        }
        self.standing = now;
    }

    /// Publishes where this member stands. Runs before the effects are performed: the shortcuts for reads are
    /// withdrawn, and the commit index is published, before any entry or message leaves this function.
    pub(super) fn publish(&mut self, effects: &mut Vec<Effect>) {
        self.note_leadership();
        let Standing { term, leader, .. } = self.standing;
        self.status.set_committed(self.gate.committed());
        self.status.set_applied(self.applied);
        self.status.set_applying(self.applying.since_ms());
        self.status
            .set_unpersisted_bytes(self.kept_log.sizes.unpersisted());

        let (is_leader, membership) = (self.gate.leads(), self.gate.membership());
        if is_leader && self.led_term != Some(term) && self.gate.has_applied_in_term() {
            self.led_term = Some(term);
        }
        let leads = is_leader && self.led_term == Some(term);
        let role = match (leads, membership.is_learner()) {
            (true, _) => Role::Leader,
            (false, true) => Role::Learner,
            (false, false) => Role::Follower,
        };
        let local = leads && membership.stays_sole_voter() && !self.stopping;
        if !local {
            self.status.set_reads_are_local(false);
        }
        self.publish_read_lease(leads);
        let changed = RoleChanged { role, term, leader };
        if self.announced != Some(changed) {
            self.announced = Some(changed);
            self.publish_handover();
            self.status.set_leadership(term, leader);
            self.status.set_is_learner(role == Role::Learner);
            effects.push(Effect::RoleChanged(changed));
            // The caller's next Status must name the new leader.
            if let Some(transfer) = self.transfer.take_if(|it| Some(it.target) == leader) {
                effects.push(Effect::Transferred(transfer.reply));
            }
        }
        if local {
            self.status.set_reads_are_local(true);
        }
    }

    pub(super) fn finish_stopping(&mut self, effects: &mut Vec<Effect>) {
        // The next program on this data directory may not know of promises.
        if self.stopped.is_none() || self.is_writing() || self.gate.promise.holds() {
            return;
        }
        if self.vote != self.vote_given {
            // The commit index, so that the next start need not wait for an election to know it.
            self.vote_given = self.vote;
            self.collecting.vote = Some(self.vote);
            self.collecting.must_sync = true;
            self.release_append(effects);
            return;
        }
        if let Some(reply) = self.stopped.take() {
            effects.push(Effect::Stopped(reply));
        }
    }
}
