//! The gate around raft-rs: all that goes into it and all that comes out passes here. Nothing else knows its node.
//!
//! raft-rs 0.7.0 is taken as published. It trusts whoever it hears from, and differs from etcd's raft here and there;
//! the gate makes up for both.
//!
//! * It panics on messages that no member sends, follows anybody, and a late rejection can send it back to entries that
//!   a follower has. `admission` checks each message first, and refuses it with a reason, which is counted.
//! * It has its own numbers for the types of membership changes, drops a change that it cannot read, and puts an
//!   empty entry in the place of one that comes while another is under way. Here it never sees their data
//!   ([`Gate::propose`]); what they mean comes from [`crate::conf_change`], and one that comes too early is refused.
//! * A leader that is removed goes on, and panics on what it had proposed behind its removal. Here nothing is, and it
//!   steps down ([`Gate::settle`]).
//! * It tells read rounds apart by what their readers call them. `reads` has names of its own for them.
//! * It sends heartbeats for every read of a follower. `follower_reads` answers without them where that is safe.
//! * Before it campaigns, it reads everything that waits to be applied; and it draws timeouts from the thread's
//!   generator. `elections` lets it campaign only while that is little, and draws them from the member's seed.
//! * It acknowledges appends that only announce a commit. `acks` leaves those responses out.
//! * It holds back all messages of a follower until its disk has caught up. `ready` does so with those that promise
//!   something.
//! * It sends entries for every heartbeat response, also beyond a full window. `flow` sends an empty append instead.
//! * It frees that window only for synced entries. `receipts` frees it for received ones.
//! * It replaces a dead leader after one to two election timeouts. `failover` is faster.
//! * It abandons an election before a slow disk has synced its vote. `candidacy` waits longer each time.
//! * It ignores a vote request of an earlier term. Without pre-vote, `elections` rejects it.
//! * Its own read lease has no clock, and ignores leadership transfers. It is not used; see `promise`.
//! * It assumes that its files have all that it has promised. `older_copy` makes up for files that are a copy.

mod acks;
mod admission;
mod candidacy;
mod elections;
mod failover;
mod flow;
mod follower_reads;
mod fork;
mod membership;
mod older_copy;
mod processes;
mod promise;
mod raises;
mod reads;
mod ready;
mod receipts;

pub use admission::{Refusal, Refusals};
pub(crate) use membership::Membership;
pub(crate) use processes::is_misaddressed;
pub(crate) use ready::Ready;
pub(crate) use receipts::receipt_for;

use crate::core::CoreConfig;
use crate::limits;
use crate::log::{Conf, LogTail, ReadyNumber, Truncated};
use acks::Acks;
use elections::Elections;
use flow::Flow;
use promise::Promise;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType, Message, MessageType, Snapshot};
use raft::{Config, INVALID_ID, Raft, RawNode, SnapshotStatus, StateRole};
use reads::RoundNames;
use rusd_messages::{Index, MemberId, Term};
use std::collections::BTreeSet;

/// Where this member stands in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) term: Term,
    pub(crate) vote: Option<MemberId>,
    pub(crate) role: StateRole,
    pub(crate) leader: Option<MemberId>,
}

/// See the module.
pub(crate) struct Gate {
    node: RawNode<LogTail>,
    membership: Membership,
    /// Members that a connection stands with, whether the configuration has them yet or not.
    connected: BTreeSet<MemberId>,
    acks: Acks,
    candidacy: candidacy::Candidacy,
    copy: Option<older_copy::OlderCopy>,
    is_paused: bool,
    elections: Elections,
    failover: failover::Failover,
    flow: Flow,
    inflight_messages: usize,
    rounds: RoundNames,
    pub(crate) promise: Promise,
    /// A call to lead that came before a committed membership change was applied.
    early_call: Option<Message>,
    /// The leader that was found to have the keys that this member was restored with.
    pub(crate) same_snapshot_as: Option<MemberId>,
    refusals: Refusals,
}

impl Gate {
    /// raft-rs on what `tail` holds, with the configuration that belongs to what has been applied.
    pub(crate) fn new(config: &CoreConfig, mut tail: LogTail) -> raft::Result<Self> {
        let conf = config.conf_at_start(tail.conf());
        // The commit index is written lazily; what has been applied, and what the configuration has, was committed.
        let known = config.applied.0.max(tail.conf().index);
        tail.start_from(conf.clone(), tail.vote().commit.max(known));
        let changes = membership::changes_beyond(&tail, conf.index.max(config.applied.0))?;
        let mut membership = Membership::new(config.member, conf);
        membership.note(&changes);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut node = RawNode::new(&settings(config), tail, &logger)?;
        node.mut_store().serve();
        Ok(Self {
            node,
            membership,
            connected: BTreeSet::new(),
            acks: Acks::default(),
            candidacy: Default::default(),
            copy: None,
            is_paused: false,
            elections: Elections::new(config),
            failover: failover::Failover::new(config),
            flow: Flow::default(),
            inflight_messages: config.budget.inflight_messages,
            rounds: RoundNames::default(),
            promise: Promise::default(),
            early_call: None,
            same_snapshot_as: None,
            refusals: Refusals::default(),
        })
    }

    fn raft(&self) -> &Raft<LogTail> {
        &self.node.raft
    }

    /// What a peer says. What is refused is counted.
    pub(crate) fn step(&mut self, mut message: Message) -> Result<(), Refusal> {
        let from = message.from;
        let admitted = (self.admit(&mut message)).and_then(|()| self.check_as_copy(&message));
        let taken = match admitted.map(|()| self.learn_commit(&mut message)) {
            Err(refusal) => Err(refusal),
            Ok(()) if self.is_early(&message) => {
                self.early_call = Some(message);
                Ok(())
            }
            Ok(()) if message.get_msg_type() == MessageType::MsgPropose => self.submit(message),
            Ok(()) if self.outranks(&message) => Ok(()),
            Ok(()) if self.is_from_lagging_candidate(&message) => {
                self.reject_vote(&message);
                Ok(())
            }
            Ok(()) if receipts::is_receipt(&message) => {
                self.take_receipt(&message);
                Ok(())
            }
            Ok(()) if self.is_confirmed_by_sender(&message) => {
                self.answer_read(message);
                Ok(())
            }
            Ok(()) => {
                self.before_step(&mut message);
                self.step_admitted(message)
            }
        };
        if let Err(refusal) = taken {
            tracing::debug!(
                from = format!("{from:x}"),
                reason = refusal.name(),
                "refused a peer's message"
            );
            self.refusals.count(refusal);
        }
        taken
    }

    fn step_admitted(&mut self, message: Message) -> Result<(), Refusal> {
        let is_empty =
            message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        let (committed, queued) = (self.committed(), self.raft().msgs.len());
        // What is left of its errors: answers that come after their member was removed.
        self.step_paced(message).map_err(|_| Refusal::Stale)?;
        let only_commits = is_empty && self.committed() > committed;
        self.withhold_support();
        let messages = &mut self.node.raft.msgs;
        if messages.len() > queued {
            messages.pop_if(|response| self.acks.is_redundant(response, only_commits));
        }
        Ok(())
    }

    /// Counts a message that did not come here.
    pub(crate) fn refuse(&mut self, refusal: Refusal) {
        self.refusals.count(refusal);
    }

    fn before_step(&mut self, message: &mut Message) {
        match message.get_msg_type() {
            MessageType::MsgReadIndex if self.leads() => self.rounds.wrap(message),
            // A log that rusdutl restored begins after one more entry of term 1 than a bootstrap writes. A leader that
            // etcdutl restored has its first entry there, with a later term. Both entries are empty, so they match.
            // A leader that was not restored at all has the same log, and only its keys tell it apart.
            MessageType::MsgAppend if self.same_snapshot_as == Some(MemberId(message.from)) => {
                let truncated = self.node.store().truncated();
                if (message.index, 1) == (truncated.index, truncated.term) {
                    message.log_term = 1;
                }
            }
            _ => {}
        }
    }

    /// Proposals of this member; a follower sends them to its leader. Bound ones can be appended only in this term.
    pub(crate) fn propose(&mut self, entries: Vec<Entry>, is_bound: bool) {
        if entries.is_empty() {
            return;
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.raft().id;
        message.set_entries(entries.into());
        // Every reason to drop them has been ruled out by `takes_proposals`; should one remain, the callers time out.
        if let Err(refusal) = self.submit(message) {
            tracing::warn!(reason = refusal.name(), "dropped Raft proposals");
            self.refusals.count(refusal);
        } else if is_bound && !self.leads() {
            // raft-rs panics if it forwards a proposal that has a term.
            let term = self.raft().term;
            if let Some(forwarded) = self.node.raft.msgs.last_mut() {
                (forwarded.term, forwarded.log_term) = (term, term);
            }
        }
    }

    /// Gives raft-rs proposals. It reads those that change the membership, by numbers of its own, only to see whether
    /// they begin or end a joint configuration, which etcd does not have. So it gets them without their data, which
    /// is put back before anybody sees them.
    fn submit(&mut self, mut message: Message) -> Result<(), Refusal> {
        let mut changes = Vec::new();
        if self.leads() {
            for (entry, at) in message.mut_entries().iter_mut().zip(self.last().0 + 1..) {
                if entry.get_entry_type() != EntryType::EntryNormal {
                    changes.push((at, std::mem::take(&mut entry.data)));
                }
            }
        }
        let raft = &mut self.node.raft;
        raft.step(message).map_err(|_| Refusal::Busy)?;
        for (index, data) in changes {
            let sent = raft
                .msgs
                .iter_mut()
                .flat_map(|message| message.mut_entries().iter_mut());
            let kept = raft.r.raft_log.unstable.entries.iter_mut();
            for entry in sent.chain(kept).filter(|entry| entry.index == index) {
                entry.data = data.clone();
            }
            // raft-rs takes off again what it finds in an entry that is replaced.
            raft.r.raft_log.unstable.entries_size += data.len();
        }
        Ok(())
    }

    /// Whether proposals would be taken now, by this member or its leader. raft-rs loses those that are not.
    pub(crate) fn takes_proposals(&self) -> bool {
        let raft = self.raft();
        raft.leader_id != INVALID_ID
            && raft.lead_transferee.is_none()
            && raft.prs().get(raft.id).is_some()
            && !(self.leads() && (self.membership.is_leaving() || self.is_paused))
            && self.uncommitted_bytes() < limits::UNCOMMITTED_BYTES_MAX
    }

    /// A leader whose log is paused for lack of space takes no proposals.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Bytes that this leader has appended and not committed. raft-rs keeps the last count after a leader steps down.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        match self.leads() {
            true => self.raft().uncommitted_size(),
            false => 0,
        }
    }

    /// Whether a change of the membership would be taken now: raft-rs puts nothing in the place of one that comes while
    /// another is under way. Other members sort that out as leaders.
    pub(crate) fn takes_change(&self) -> bool {
        self.takes_proposals() && !(self.leads() && self.raft().has_pending_conf())
    }

    /// Through where a member's log is known to match; None if this member does not lead, or does not know the other.
    pub(crate) fn matched(&self, member: MemberId) -> Option<Index> {
        let progress = self.raft().prs().get(member.0)?;
        self.leads().then_some(Index(progress.matched))
    }

    /// Entries, and their bytes, that raft-rs has taken and not handed out yet.
    pub(crate) fn taken(&self) -> (usize, usize) {
        let unstable = &self.raft().raft_log.unstable;
        (unstable.entries.len(), unstable.entries_size)
    }

    /// Asks whether this member, or its leader, still leads. Nobody has asked under this name before.
    pub(crate) fn read_index(&mut self, name: Vec<u8>) {
        // It has no errors for this: a question that it drops is repeated.
        let _dropped = self.node.raft.step(reads::question(name));
    }

    /// Whether a leader would answer read rounds: it drops them until it has committed something in its term.
    pub(crate) fn confirms_reads(&self) -> bool {
        self.raft().commit_to_current_term()
    }

    /// Everything through this ready is on disk.
    pub(crate) fn persisted(&mut self, ready: ReadyNumber) {
        self.node.on_persist_ready(ready.0);
    }

    /// The state machine has applied everything through `index`.
    pub(crate) fn applied(&mut self, index: Index) {
        if index.0 <= self.node.raft.r.raft_log.applied {
            return;
        }
        self.node.advance_apply_to(index.0);
        if let Some(call) = self.early_call.take() {
            // Another leader may have come meanwhile; then it is refused, and counted.
            let _refused = self.step(call);
        }
    }

    /// The membership change at `index` is settled. `change` is what it is to Raft: None if it was turned down, or is
    /// nothing to Raft.
    pub(crate) fn settle(
        &mut self,
        index: Index,
        change: Option<ConfChangeV2>,
        successors: &[MemberId],
    ) {
        let state = change.and_then(|change| match self.node.apply_conf_change(&change) {
            Ok(state) => Some(state),
            Err(error) => {
                tracing::error!(%error, index = index.0, "failed to apply a membership change to Raft");
                None
            }
        });
        self.membership.settle(index, state);
        // What it has to send is on its way. It goes on as a follower without a vote of its own: others may need its
        // vote until they know of the change.
        if self.raft().state != StateRole::Follower
            && !self.membership.is_voter(MemberId(self.raft().id))
        {
            self.resign(successors);
        }
    }

    /// Leads no more, nor tries to.
    pub(super) fn resign(&mut self, successors: &[MemberId]) {
        self.call_successor(successors);
        let raft = &mut self.node.raft;
        raft.become_follower(raft.term, INVALID_ID);
    }

    /// A leader that resigns tells the other voter that has most of its log to campaign at once, or the others would
    /// only notice after an election timeout. A voter with less could lose.
    /// Among equals, the last of `successors` wins.
    fn call_successor(&mut self, successors: &[MemberId]) {
        let raft = &mut self.node.raft;
        let voters = self.membership.conf().state.voters.iter();
        let voters = voters.filter(|id| **id != raft.id);
        let rank = |id: u64| successors.iter().position(|it| it.0 == id);
        let known = voters.filter_map(|id| Some((raft.prs().get(*id)?.matched, rank(*id), *id)));
        if let Some((matched, _, successor)) = known.max()
            && raft.state == StateRole::Leader
        {
            let mut call = Message::default();
            call.set_msg_type(MessageType::MsgTimeoutNow);
            (call.from, call.to, call.term) = (raft.id, successor, raft.term);
            // For `learn_commit`. etcd ignores it.
            call.commit = matched.min(raft.raft_log.committed);
            raft.msgs.push(call);
        }
    }

    /// A message did not reach a member.
    pub(crate) fn unreachable(&mut self, member: MemberId) {
        self.node.report_unreachable(member.0);
    }

    /// A member has got the snapshot that it was sent, or has not.
    pub(crate) fn snapshot_sent(&mut self, member: MemberId, arrived: bool) {
        let status = match arrived {
            true => SnapshotStatus::Finish,
            false => SnapshotStatus::Failure,
        };
        self.node.report_snapshot(member.0, status);
    }

    /// Whether the log neither has this entry nor ever had it.
    pub(crate) fn lacks(&self, index: Index, term: Term) -> bool {
        index > self.committed() && !self.raft().raft_log.match_term(index.0, term.0)
    }

    /// Goes on behind a snapshot whose last entry it [lacks](Self::lacks), and whose configuration has this member. It
    /// is applied, and the log on disk begins behind it: so the ready that this makes, and returns, is done already.
    pub(crate) fn restore(&mut self, after: Truncated, conf: Conf) -> ReadyNumber {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Follower || raft.term < after.term {
            raft.become_follower(raft.term.max(after.term), INVALID_ID);
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (after.index, after.term);
        metadata.set_conf_state(conf.state.clone());
        let restored = raft.restore(snapshot);
        assert!(restored, "raft-rs rejected a validated snapshot");
        self.membership = Membership::new(MemberId(raft.id), conf);
        self.early_call = None;
        self.node.mut_store().reset(after);
        let ready = self.ready().number;
        self.persisted(ready);
        self.applied(Index(after.index));
        ready
    }

    /// Whether a member is in the configuration, or connected.
    pub(crate) fn knows(&self, member: MemberId) -> bool {
        self.raft().prs().get(member.0).is_some() || self.connected.contains(&member)
    }

    /// Whether there are other members, with a vote or without.
    pub(crate) fn has_others(&self) -> bool {
        self.raft()
            .prs()
            .iter()
            .any(|(id, _)| *id != self.raft().id)
    }

    /// Through where the log of every member matches; None if this member does not lead.
    pub(crate) fn slowest(&self) -> Option<Index> {
        let matched = self
            .raft()
            .prs()
            .iter()
            .map(|(_, progress)| progress.matched);
        matched.min().filter(|_| self.leads()).map(Index)
    }

    /// Hands leadership to `target`.
    pub(crate) fn transfer_leader(&mut self, target: MemberId) {
        self.node.transfer_leader(target.0);
    }

    /// Who votes, and whether that is about to change.
    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The log.
    pub(crate) fn log(&self) -> &LogTail {
        self.node.store()
    }

    /// The log, to cut it.
    pub(crate) fn mut_log(&mut self) -> &mut LogTail {
        self.node.mut_store()
    }

    /// Term, vote, role and leader.
    pub(crate) fn standing(&self) -> Standing {
        let raft = self.raft();
        Standing {
            term: Term(raft.term),
            vote: member(raft.vote),
            role: raft.state,
            leader: member(raft.leader_id),
        }
    }

    /// Whether this member is in the leader state of Raft.
    pub(crate) fn leads(&self) -> bool {
        self.raft().state == StateRole::Leader
    }

    /// Whether the state machine has applied an entry of this term.
    pub(crate) fn has_applied_in_term(&self) -> bool {
        self.raft().apply_to_current_term()
    }

    /// The commit index.
    pub(crate) fn committed(&self) -> Index {
        Index(self.raft().raft_log.committed)
    }

    /// Through where the log is on disk, as far as raft-rs has been told.
    pub(crate) fn persisted_through(&self) -> Index {
        Index(self.raft().raft_log.persisted)
    }

    /// The last entry of the log, on disk or not.
    pub(crate) fn last(&self) -> Index {
        Index(self.raft().raft_log.last_index())
    }

    /// How many messages of peers were refused, by reason.
    pub(crate) fn refusals(&self) -> Refusals {
        self.refusals
    }
}

/// A member as raft-rs names it, which has a number for none.
fn member(id: u64) -> Option<MemberId> {
    (id != INVALID_ID).then_some(MemberId(id))
}

/// The settings as raft-rs takes them.
fn settings(config: &CoreConfig) -> Config {
    let heartbeat_ms = config.heartbeat_ms.max(1);
    let election_tick =
        usize::try_from(config.election_ms / heartbeat_ms).unwrap_or(usize::MAX / 4);
    Config {
        id: config.member.0,
        election_tick: election_tick.max(2),
        heartbeat_tick: 1,
        applied: config.applied.0,
        max_size_per_msg: limits::MESSAGE_BYTES_MAX,
        max_inflight_msgs: config.budget.inflight_messages,
        check_quorum: true,
        pre_vote: config.pre_vote,
        // Far above what the core lets in: without any limit raft-rs does not count.
        max_uncommitted_size: u64::MAX / 2,
        ..Config::default()
    }
}
