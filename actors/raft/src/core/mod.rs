//! The pure core: the duties of raft-rs's host. raft-rs itself is behind the gate (`gate`).
//!
//! Inputs are method calls; time is the number in the last tick. After any number of inputs the shell calls
//! [`Core::drive`] and performs the [`Effect`]s in their order. The core answers reply ports itself; everything
//! that touches a disk, a thread or another actor is an effect.
//!
//! # The host's duties
//!
//! For each ready of raft-rs, in this order (`drive.rs`):
//!
//! 1. *Persist*: entries and vote enter the append batch that is collecting; the gate has shown them to raft-rs
//!    already. One batch is in flight at a time; the next one leaves when it is answered. A ready that only moves the
//!    commit index is not written: the index is in the next batch, and is a hint anyway. A term's leader is written at
//!    its first commit (`peers.rs`). A removal is an exception to this and to the next two duties: see below.
//! 2. *Send*: a leader's messages at once, and all that promise nothing; others only when everything before them is
//!    persisted.
//! 3. *Apply*: committed entries queue for the state machine, which gets them in batches as its credits allow.
//!    `slow_disk.rs` adds those that are not persisted yet.
//!
//! raft-rs is told when the batch is answered (or at once if there was nothing to write), and when the state machine
//! has answered.
//!
//! # A membership change
//!
//! ends an Apply batch and holds back everything behind it until the state machine has said whether it stands. Only
//! then does raft-rs take it. At a restart the members table says who votes, as of the last entry that was applied, and
//! later changes are met again. The new configuration is also written to the log, with the index it belongs to: for a
//! member that has lost its engine, and applies changes again that are part of it. Raft passes over those.
//!
//! A commit index that covers a removal is written at once. Messages and committed entries wait for that write.
//!
//! # One voter
//!
//! It campaigns as soon as no committed membership change waits to be applied, rather than after an election timeout.
//! Proposals are held while a write is in flight, so that each batch is one message to raft-rs: nobody but the disk
//! would gain from seeing them earlier.

mod applying;
mod backlog;
mod carry_over;
mod check;
mod config;
mod counts;
mod drive;
mod forwarded;
mod handover;
mod kept_log;
mod log_lines;
mod log_sizes;
mod lost;
mod participation;
mod peers;
mod proposals;
mod read_lease;
mod read_pace;
mod reads;
mod returning;
mod slow_disk;
mod snapshot;
mod timing;
mod waiting;
mod write_mode;

use crate::gate::{Gate, Refusal, Standing};
use crate::limits;
use crate::log::{Append, LogTail, ReadyNumber, Truncated, Vote};
use crate::vetting::Vetting;
use applying::Applying;
use forwarded::Forwarded;
use kept_log::KeptLog;
use proposals::Proposals;
use raft::Storage;
use raft::eraftpb::{Message, MessageType};
use read_lease::ReadLease;
use reads::Reads;
use rusd_messages::lineage::Lineage;
use rusd_messages::mvcc::Apply;
use rusd_messages::raft::{
    EnginePersisted, IsInSync, PeerEvent, Propose, ProposeChange, ReadIndex, TransferLeader,
    UrgentReadIndex,
};
use rusd_messages::{
    Index, MemberId, MemberStatus, Overload, RaftStatus, Reply, RoleChanged, Term, Writer,
};
use rusd_proto::{EtcdError, RequestKind};
use snapshot::Install;
use std::collections::BTreeMap;

pub use config::{CoreConfig, StartError};
pub use counts::Counts;
pub use lost::LostData;
pub(crate) use write_mode::WriteMode;

/// What the shell is to do.
#[derive(Debug)]
pub enum Effect {
    /// Write this, then call [`Core::persisted`]. No other batch comes before that.
    Append(Append),
    /// Send these to the members they name.
    Send(Vec<Message>),
    /// Hand this to the state machine.
    Apply(Apply),
    /// Tell those who care.
    RoleChanged(RoleChanged),
    /// Reply to a transfer of leadership. It follows the announcement of the successor, which the caller may rely on.
    Transferred(Reply<Result<(), EtcdError>>),
    /// End the process: this member may take no part any more, and has noted that.
    LostData(LostData),
    /// Everything is written: close the log, then answer.
    Stopped(Reply<()>),
}

struct Transfer {
    target: MemberId,
    since_ms: u64,
    reply: Reply<Result<(), EtcdError>>,
}

/// See the module.
pub struct Core {
    config: CoreConfig,
    gate: Gate,
    pub(crate) status: Writer<RaftStatus>,
    /// What the other parts of this member publish.
    pub(crate) cells: MemberStatus,
    now_ms: u64,
    next_tick_ms: u64,
    proposals: Proposals,
    carry_over: carry_over::CarryOver,
    disk: slow_disk::SlowDisk,
    /// Whether appends were paused for a full disk at the last heartbeat.
    was_paused: bool,
    forwarded: Forwarded,
    handover: handover::Handover,
    reads: Reads,
    lease: ReadLease,
    applying: Applying,
    /// The ready that the write in flight answers.
    in_flight: Option<ReadyNumber>,
    collecting: Append,
    newest_ready: ReadyNumber,
    /// Everything through this ready is persisted.
    persisted_through: ReadyNumber,
    /// Messages that wait until everything through their ready is persisted.
    after_persist: Vec<(ReadyNumber, Vec<Message>)>,
    vote: Vote,
    /// The vote that the last append batch carried.
    vote_given: Vote,
    /// The newest ready that has committed the removal of a member.
    removal_ready: ReadyNumber,
    truncate: Option<Truncated>,
    kept_log: KeptLog,
    returning: BTreeMap<MemberId, returning::Return>,
    truncate_since_ms: u64,
    applied: Index,
    /// Where the log ended at start: entries up to here were acknowledged by an earlier process.
    replay_through: Index,
    /// The newest index that the state machine says it has applied; ahead of `applied` only at a barrier.
    acknowledged: Index,
    /// Where this member stood when that was looked at last.
    standing: Standing,
    leader_changes: u64,
    late_heartbeats: u64,
    warnings: log_lines::Warnings,
    /// The term in which this member has applied an entry of its own as leader.
    led_term: Option<Term>,
    announced: Option<RoleChanged>,
    transfer: Option<Transfer>,
    /// The term and the time at which this member last told a successor to campaign.
    called: Option<(Term, u64)>,
    /// The term in which the leadership actor has told this leader to step down.
    resigns_in: Option<Term>,
    install: Option<Install>,
    stopping: bool,
    stopped: Option<Reply<()>>,
    was_removed: bool,
    awaits_admission: bool,
    lost: Option<LostData>,
    vetting: Vetting,
    unstored_leader: peers::UnstoredLeader,
}

impl std::fmt::Debug for Core {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Core")
            .field("member", &self.config.member)
            .field("standing", &self.standing)
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

impl Core {
    /// A member that continues from its stored log, which it checks against what the engine has applied.
    ///
    /// It ignores its peers and starts no election until [`Core::ruled`] admits it. The caller must store no
    /// applied state beyond [`RaftStatus::synced`].
    pub fn new(
        config: CoreConfig,
        (tail, lineage): (LogTail, Lineage),
        cells: MemberStatus,
        now_ms: u64,
    ) -> Result<Self, StartError> {
        check_start(config.applied, &tail)?;
        let (applied, last) = (config.applied, tail.last());
        let gate = Gate::new(&config, tail)?;
        let (vote, standing) = (gate.log().vote(), gate.standing());
        let mut core = Self {
            vetting: Vetting::new(
                config.member,
                config.election_ms,
                config.vetting,
                lineage,
                now_ms,
            ),
            reads: Reads::new(config.member, config.vetting.incarnation.mark),
            lease: ReadLease::new(config.read_lease),
            applying: Applying::new(applied, config.budget),
            proposals: Proposals::default(),
            carry_over: Default::default(),
            disk: Default::default(),
            was_paused: false,
            forwarded: Forwarded::default(),
            handover: handover::Handover::default(),
            kept_log: KeptLog::new(config.budget),
            returning: BTreeMap::new(),
            config,
            gate,
            status: Writer::of(&cells.raft),
            cells,
            now_ms: 0,
            next_tick_ms: 0,
            in_flight: None,
            collecting: Append::default(),
            newest_ready: ReadyNumber::default(),
            persisted_through: ReadyNumber::default(),
            after_persist: Vec::new(),
            vote,
            vote_given: vote,
            removal_ready: ReadyNumber::default(),
            truncate: None,
            truncate_since_ms: 0,
            applied,
            replay_through: Index(last),
            acknowledged: applied,
            standing,
            leader_changes: 0,
            late_heartbeats: 0,
            warnings: Default::default(),
            led_term: None,
            announced: None,
            transfer: None,
            called: None,
            resigns_in: None,
            install: None,
            stopping: false,
            stopped: None,
            was_removed: false,
            awaits_admission: true,
            lost: None,
            unstored_leader: Default::default(),
        };
        core.begin(now_ms);
        Ok(core)
    }

    /// Publishes the stored state. A promise of the previous process is kept from `now_ms` on.
    fn begin(&mut self, now_ms: u64) {
        self.status.set_committed(Index(self.vote.commit));
        self.status.set_applied(self.applied);
        self.status.set_leadership(Term(self.vote.term), None);
        self.report_synced();
        self.reconcile_lineage();
        if self.config.has_promised {
            self.gate.promise.extend(now_ms, limits::PROMISE_MS_MAX);
        }
    }

    /// Takes a proposal of this member, or answers why not. One whose caller has gone meanwhile is not made any more.
    pub fn propose(&mut self, proposal: Propose) {
        if proposal.reply.is_abandoned() {
            return;
        }
        if let Some(error) = self.refusal(&proposal) {
            proposal.reply.send(Err(error));
            return;
        }
        self.proposals.add(proposal, self.now_ms);
    }

    /// Takes a change of the membership, or answers why not. It waits its turn.
    pub fn propose_change(&mut self, proposal: ProposeChange) {
        if self.is_leaving() {
            proposal.reply.send(Err(EtcdError::Stopped));
        } else if self.proposals.waiting() >= limits::WAITING_MAX {
            proposal.reply.send(Err(Overload::Proposals.refuse()));
        } else {
            self.proposals.add_change(proposal, self.now_ms);
        }
    }

    /// Says whether a learner has nearly all of this leader's log.
    pub fn is_in_sync(&self, question: IsInSync) {
        let matched = self.gate.matched(question.member);
        question.reply.send(match matched {
            _ if !self.gate.leads() => Err(EtcdError::NotLeader),
            None => Ok(false),
            Some(matched) => {
                Ok(matched.0.saturating_mul(10) >= self.gate.last().0.saturating_mul(9))
            }
        });
    }

    /// Whether nothing more comes of what is asked of this member: it stops, or was removed.
    fn is_leaving(&self) -> bool {
        self.stopping || self.was_removed
    }

    /// Whether raft-rs gets neither ticks nor messages.
    fn is_passive(&self) -> bool {
        self.stopping || self.awaits_admission || self.install.is_some()
    }

    fn refusal(&self, proposal: &Propose) -> Option<EtcdError> {
        if self.is_leaving() {
            return Some(EtcdError::Stopped);
        }
        let gap = self.gate.committed().0.saturating_sub(self.applied.0);
        if gap > limits::APPLY_GAP_MAX && !self.has_priority(proposal, gap) {
            return Some(Overload::ApplyBacklog.refuse());
        }
        let too_many = self.proposals.waiting() >= limits::WAITING_MAX
            || self.proposals.held_bytes() >= self.config.budget.held;
        too_many.then(|| Overload::Proposals.refuse())
    }

    fn has_priority(&self, proposal: &Propose, gap: u64) -> bool {
        self.config.priority_requests
            && gap <= limits::APPLY_GAP_PRIORITY_MAX
            && RequestKind::of(&proposal.data) == RequestKind::LeaseRevoke
    }

    /// Confirms leadership for a read: at once if nobody else can have it, else with the next round.
    pub fn read_index(&mut self, read: ReadIndex) {
        if self.is_leaving() {
            read.reply.send(Err(EtcdError::Stopped));
        } else if self.status.reads_are_local() {
            read.reply.send(Ok(self.gate.committed()));
        } else {
            self.reads.add(read.reply, self.now_ms);
        }
    }

    /// The same, but a leader waits for no earlier round. It needs none if it and the asker are a quorum.
    pub fn urgent_read_index(&mut self, UrgentReadIndex { read, asker }: UrgentReadIndex) {
        if asker.is_some_and(|it| self.is_confirmed_by(it)) {
            return read.reply.send(Ok(self.gate.committed()));
        }
        self.read_index(read);
        self.reads.hurry();
    }

    /// Call it before [`Core::drive`]. It spaces the rounds of reads, and reads the clock only while one waits.
    pub fn time_reads(&mut self, now_us: impl FnOnce() -> u64) {
        self.reads.time(now_us);
    }

    /// Gives raft-rs a message whose sender is verified, unless it must wait or be dropped.
    fn step_raft(&mut self, mut message: Message) {
        if self.is_passive() || self.lost.is_some() {
            return;
        }
        let term = self.gate.standing().term;
        let is_bound = carry_over::is_bound(&message);
        if is_bound && (!self.gate.leads() || message.term != term.0) {
            return self.refuse(Refusal::Stale);
        }
        let is_early = self.gate.leads() && !self.gate.takes_change();
        if is_early && Forwarded::is_change(&message) && self.gate.hears(&message) {
            return self.forwarded.hold(message, self.now_ms);
        }
        if self.has_no_room_for(&message) {
            return self.refuse(Refusal::Busy);
        }
        if self.awaits_handover(&message) {
            match self.hold_for_handover(message) {
                Some(unheld) => message = unheld,
                None => return,
            }
        }
        if is_bound {
            message.term = 0;
        }
        let committed = Index(message.commit);
        let (from, kind) = (MemberId(message.from), message.get_msg_type());
        match self.gate.step(message) {
            Ok(()) => {
                self.disk.hear_commit(committed);
                if kind == MessageType::MsgAppendResponse {
                    self.weigh_snapshot(from);
                }
            }
            // A process that has joined has all that its member acknowledged. The leader has then counted a copy.
            Err(Refusal::Commit) if self.cells.joined.get().is_none() => {
                let last = self.gate.last();
                self.lost_data(LostData::Entries { committed, last });
            }
            Err(_) => {}
        }
        if self.gate.standing().term != term {
            self.status.set_reads_are_local(false);
        }
    }

    /// A message of another member was refused before it could be read.
    pub fn refuse(&mut self, refusal: Refusal) {
        self.gate.refuse(refusal);
    }

    /// Takes what has happened to the connections with a member, or to the snapshot for it.
    pub(crate) fn peer_event(&mut self, member: MemberId, event: PeerEvent) {
        match event {
            PeerEvent::Connected { is_rusd } => {
                self.connection(member, true);
                self.peer_announced(member, is_rusd);
                self.peer_supports_read_lease(member, is_rusd);
            }
            PeerEvent::Disconnected => self.connection(member, false),
            PeerEvent::Unreachable => self.unreachable(member),
            PeerEvent::Refused => self.connection_refused(member),
            PeerEvent::SnapshotSent { arrived } => self.snapshot_sent(member, arrived),
        }
    }

    /// A connection with a member of this cluster stands, or has ended. Only members that are connected, or that the
    /// configuration has, are listened to.
    pub fn connection(&mut self, member: MemberId, stands: bool) {
        self.gate.connection(member, stands);
        self.kept_log.connection(member, stands);
        if stands {
            self.note_return(member);
        } else {
            self.peer_supports_read_lease(member, false);
            // The next request to that member must state the newest committed entry.
            self.publish_vetting();
        }
    }

    /// A message did not reach a member: its log is probed again.
    pub fn unreachable(&mut self, member: MemberId) {
        self.gate.unreachable(member);
    }

    /// A member's connections have closed, and a new one was refused. If it led, an election begins at once.
    pub fn connection_refused(&mut self, member: MemberId) {
        self.gate.unreachable(member);
        if !self.is_passive() {
            self.gate.connection_refused(member);
        }
    }

    /// A member has got the snapshot that it was sent, or has not.
    pub fn snapshot_sent(&mut self, member: MemberId, arrived: bool) {
        self.gate.snapshot_sent(member, arrived);
        self.kept_log.snapshot_sent(member, arrived);
    }

    /// The write of this ready is durable.
    pub fn persisted(&mut self, ready: ReadyNumber) {
        if self
            .in_flight
            .take_if(|in_flight| *in_flight == ready)
            .is_none()
        {
            return;
        }
        self.status.set_writing(None);
        self.disk.write_ends(self.now_ms);
        if self.unstored_leader.in_flight.take().is_some() {
            self.report_synced();
        }
        // Readies behind it with nothing to write count as persisted too.
        let through = if self.collecting.is_empty() {
            self.newest_ready
        } else {
            ready
        };
        self.persist_through(through);
    }

    fn persist_through(&mut self, ready: ReadyNumber) {
        self.persisted_through = ready;
        self.gate.persisted(ready);
    }

    /// The state machine has applied everything through `through`.
    pub fn applied(&mut self, through: Index) {
        let through = through.min(self.applying.handed_through());
        self.applying.applied(through);
        self.acknowledged = self.acknowledged.max(through);
        self.advance_applied();
    }

    fn advance_applied(&mut self) {
        let through = match self.applying.barrier() {
            Some(barrier) => self.acknowledged.min(Index(barrier.0 - 1)),
            None => self.acknowledged,
        };
        if through > self.applied {
            let reported = self.applied.0 / limits::REPLAY_REPORT_ENTRIES;
            if self.applied < self.replay_through
                && through.0 / limits::REPLAY_REPORT_ENTRIES > reported
            {
                tracing::info!(
                    applied = through.0,
                    through = self.replay_through.0,
                    "replaying the log"
                );
            }
            self.applied = through;
            self.gate
                .applied(through.min(self.applying.synced_through()));
        }
    }

    /// The state machine has settled the membership change at `index`.
    pub fn conf_applied(&mut self, index: Index, rejected: bool) {
        let Some(barrier) = self.applying.lift_barrier(index) else {
            return;
        };
        if index.0 <= self.gate.membership().conf().index {
            // Applied once more after a restart, by an engine that was behind: the configuration has it already.
            self.advance_applied();
            return;
        }
        let was_member = self.gate.membership().has_me();
        let successors = self.status.successors.get();
        self.gate
            .settle(index, barrier.change.filter(|_| !rejected), &successors);
        if was_member && !self.gate.membership().has_me() {
            // It goes on for the others. Its own callers had better ask them.
            self.was_removed = true;
            self.proposals.refuse_held();
            self.proposals.fail_all(&EtcdError::Stopped);
            self.reads.fail_all(&EtcdError::Stopped);
        }
        self.collecting.conf = Some(Box::new(self.gate.membership().conf().clone()));
        self.collecting.must_sync = true;
        self.collecting.ready = self.newest_ready;
        self.publish_vetting();
        self.advance_applied();
    }

    /// The engine has made something durable: the log is truncated through what is not needed any more. It is needed
    /// from the checkpoint on, to rebuild a damaged engine, and for a while by members that are a little behind.
    pub fn engine_persisted(&mut self, persisted: EnginePersisted) {
        self.kept_log.sizes.persisted(persisted.applied);
        let applied = persisted.applied.0.min(self.applied.0);
        let needed = persisted
            .checkpoint
            .map_or(applied, |checkpoint| applied.min(checkpoint.0));
        let mut index = needed;
        if self.gate.has_others() {
            let least = Index(applied.saturating_sub(self.config.catch_up_entries));
            let slowest = self.gate.slowest().unwrap_or(least);
            let matched = |member| self.gate.matched(member);
            let last = self.gate.last();
            index = self
                .kept_log
                .cut(last, Index(index), slowest, matched)
                .min(least)
                .0;
        }
        if let Some(hold) = self.cells.log_hold.get() {
            index = index.min(self.kept_log.held(self.gate.last(), hold));
        }
        if let Some(bytes) = self.cells.disk.plan().retained_bytes_max {
            index = index.max(self.kept_log.within(self.gate.last(), bytes).min(needed));
        }
        // While files are missing, the engine can be ahead of the log.
        let is_synced = self.status.synced.covers(Index(index));
        if index <= self.gate.log().truncated().index || self.install.is_some() || !is_synced {
            return;
        }
        match self.gate.log().term(index) {
            Ok(term) => {
                let truncated = Truncated { index, term };
                self.gate.mut_log().truncate(truncated);
                self.kept_log.sizes.truncated(Index(index));
                self.truncate_since_ms = self.now_ms;
                self.truncate = Some(truncated);
            }
            Err(error) => tracing::warn!(%error, index, "failed to truncate the Raft log"),
        }
    }

    /// Hands leadership to another member.
    pub fn transfer_leader(&mut self, transfer: TransferLeader) {
        let TransferLeader { target, reply } = transfer;
        if self.stopping {
            reply.send(Err(EtcdError::Stopped));
        } else if !self.gate.leads() {
            reply.send(Err(EtcdError::NotLeader));
        } else if !self.gate.membership().is_voter(target) {
            reply.send(Err(EtcdError::BadLeaderTransferee));
        } else if target == self.config.member {
            reply.send(Ok(()));
        } else {
            self.gate.transfer_leader(target);
            let transfer = Transfer {
                target,
                since_ms: self.now_ms,
                reply,
            };
            if let Some(earlier) = self.transfer.replace(transfer) {
                earlier.reply.send(Err(EtcdError::Timeout));
            }
        }
    }

    /// Takes nothing more, fails what waits, and tells when everything is written and any promise not to vote has
    /// expired.
    pub fn stop(&mut self, reply: Reply<()>) {
        self.stopped = Some(reply);
        self.halt();
    }

    fn halt(&mut self) {
        self.stopping = true;
        if self.standing.leader.is_none() {
            self.proposals.refuse_held();
        }
        self.proposals.fail_all(&EtcdError::Stopped);
        self.reads.fail_all(&EtcdError::Stopped);
        if let Some(transfer) = self.transfer.take() {
            transfer.reply.send(Err(EtcdError::Stopped));
        }
        self.status.set_reads_are_local(false);
    }

    /// Whether this member alone decides, so that nobody waits for a sign of life from it.
    pub fn is_sole_voter(&self) -> bool {
        self.gate.membership().is_sole_voter()
    }

    /// Entries of the log that are in memory, for tests.
    pub fn in_memory(&self) -> usize {
        self.gate.log().in_memory()
    }
}

/// Whether the engine, which has applied the log through `applied`, and the log fit together.
fn check_start(applied: Index, tail: &LogTail) -> Result<(), StartError> {
    let (applied, last, truncated) = (applied.0, tail.last(), tail.truncated().index);
    if applied > last {
        return Err(StartError::LostEntries { applied, last });
    }
    if applied < truncated {
        return Err(StartError::StoreTooOld { applied, truncated });
    }
    Ok(())
}
