//! Golden scripts on the core: each command is an input, the output is every effect and every answer.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::common::{PEER_PROCESS, admitted_core, core_config};
use crate::disk;
use crate::show::{ranges, show_append, show_apply, show_message};

use bytes::Bytes;
use disk::SharedDisk;
use goldenscript::{Argument, Command, Context, Runner};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use rusd_messages::leadership::LeaderCommand;
use rusd_messages::mvcc::{Apply, EntryKind};
use rusd_messages::raft::{
    Asker, EnginePersisted, Propose, ReadIndex, TransferLeader, UrgentReadIndex,
};
use rusd_messages::{Index, MemberId, MemberStatus, Pending, Reply, RequestId, Term, Writer};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::{InternalRaftRequest, LeaseRevokeRequest, Member, PutRequest};
use rusd_proto::{ApplyResult, EtcdError, request};
use rusd_raft::core::Effect;
use rusd_raft::log::Append;
use rusd_raft::{Core, CoreConfig, Refusal, Refusals};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;

#[derive(Default)]
struct World {
    core: Option<Core>,
    disk: SharedDisk,
    status: MemberStatus,
    /// What the members table says at the next start.
    members: Vec<Member>,
    incarnation: u64,
    votes_at_once: bool,
    has_promised: bool,
    read_lease: bool,
    /// How far the clock is ahead of the last tick.
    paused_ms: u64,
    refusals: Refusals,
    now_ms: u64,
    /// The clock of read rounds.
    reads_us: u64,
    in_flight: Option<Append>,
    unapplied: Vec<Apply>,
    proposals: BTreeMap<u64, Pending<ApplyResult>>,
    reads: BTreeMap<String, Pending<Result<Index, EtcdError>>>,
    transfers: Vec<Pending<Result<(), EtcdError>>>,
}

const ME: u64 = 0xa1;

fn member(name: &str) -> u64 {
    u64::from_str_radix(name, 16).unwrap()
}

fn voter(name: &str) -> Member {
    Member {
        id: member(name),
        ..Member::default()
    }
}

/// `1 2..4` as numbers.
fn numbers(args: &[Argument]) -> Vec<u64> {
    args.iter()
        .filter_map(|arg| match arg {
            Argument::Positional(text) => Some(text),
            _ => None,
        })
        .flat_map(|text| match text.split_once("..") {
            Some((from, to)) => (from.parse().unwrap()..=to.parse().unwrap()).collect::<Vec<u64>>(),
            None => vec![text.parse().unwrap()],
        })
        .collect()
}

impl World {
    fn core(&mut self) -> &mut Core {
        self.core.as_mut().expect("started")
    }

    fn bootstrap(&mut self, voters: &str, learners: &str) {
        self.disk = SharedDisk::founded(voters.split(',').map(member).collect());
        if !learners.is_empty() {
            self.disk.lock().conf.state.learners = learners.split(',').map(member).collect();
        }
    }

    fn start(&mut self, applied: u64, priority: bool) -> Result<(), Box<dyn Error>> {
        self.incarnation += 1;
        self.in_flight = None;
        self.unapplied.clear();
        self.status = MemberStatus::default();
        self.refusals = Refusals::default();
        let config = CoreConfig {
            pre_vote: !self.votes_at_once,
            members: self.members.clone(),
            priority_requests: priority,
            read_lease: self.read_lease,
            has_promised: self.has_promised,
            ..core_config(applied, self.incarnation)
        };
        let (log, status) = (self.disk.open(), self.status.clone());
        self.core = Some(admitted_core(config, log, status, self.now_ms)?);
        Ok(())
    }

    fn propose(&mut self, id: u64, bytes: usize, revoke: bool, only_in_term: Option<Term>) {
        let revocation = InternalRaftRequest {
            lease_revoke: Some(LeaseRevokeRequest { id: 1 }),
            ..InternalRaftRequest::default()
        };
        let data = if revoke {
            request::encode(RequestId(id), revocation)
        } else {
            put(id, bytes)
        };
        let (reply, pending) = Reply::channel();
        self.proposals.insert(id, pending);
        self.core().propose(Propose {
            id: RequestId(id),
            data,
            only_in_term,
            reply,
        });
    }

    /// The write in flight is done.
    fn persist(&mut self) -> bool {
        let Some(append) = self.in_flight.take() else {
            return false;
        };
        self.disk.lock().write(&append);
        self.core().persisted(append.ready);
        true
    }

    /// The state machine does what it was given; conf changes stand.
    fn apply(&mut self) -> bool {
        let applied: Vec<Apply> = std::mem::take(&mut self.unapplied);
        for apply in &applied {
            let last = apply.entries.last().unwrap();
            if last.kind == EntryKind::ConfChange {
                self.core().conf_applied(last.index, false);
            }
            let through = last.index;
            self.core().applied(through);
        }
        for entry in applied.into_iter().flat_map(|apply| apply.entries) {
            if let Some(reply) = entry.reply {
                reply.send(Ok(rusd_proto::ApplyReply::Done));
            }
        }
        true
    }

    /// Drives the core and tells what came of it.
    fn drive(&mut self, out: &mut String) {
        let mut effects = Vec::new();
        let now_us = self.reads_us;
        self.core().time_reads(|| now_us);
        self.core().drive(&mut effects);
        self.core().check();
        for effect in effects {
            match effect {
                Effect::Append(append) => {
                    writeln!(out, "append {}", show_append(&append)).unwrap();
                    assert!(
                        self.in_flight.replace(append).is_none(),
                        "two writes in flight"
                    );
                }
                Effect::Apply(apply) => {
                    writeln!(out, "apply {}", show_apply(&apply)).unwrap();
                    self.unapplied.push(apply);
                }
                Effect::Send(messages) => {
                    for message in messages {
                        writeln!(out, "send {}", show_message(&message)).unwrap();
                    }
                }
                Effect::RoleChanged(changed) => {
                    let leader = changed
                        .leader
                        .map_or("none".to_owned(), |leader| leader.to_string());
                    writeln!(
                        out,
                        "role {:?} in term {}, leader {leader}",
                        changed.role, changed.term
                    )
                    .unwrap();
                }
                Effect::Transferred(reply) => reply.send(Ok(())),
                Effect::Stopped(reply) => {
                    reply.send(());
                    writeln!(out, "stopped").unwrap();
                }
                Effect::LostData(lost) => writeln!(out, "ends for good: {lost}").unwrap(),
            }
        }
        let refusals = self.core().counts().refusals;
        for refusal in Refusal::ALL {
            for _ in self.refusals.of(*refusal)..refusals.of(*refusal) {
                writeln!(out, "refused: {}", refusal.name()).unwrap();
            }
        }
        self.refusals = refusals;
        self.answers(out);
    }

    fn answers(&mut self, out: &mut String) {
        let mut answered: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        self.proposals.retain(|id, pending| {
            let Some(answer) = pending.now() else {
                return true;
            };
            let text = match answer {
                Ok(Ok(_)) => "applied".to_owned(),
                Ok(Err(error)) => error.to_string(),
                Err(dropped) => dropped.to_string(),
            };
            answered.entry(text).or_default().push(*id);
            false
        });
        for (text, ids) in answered {
            writeln!(out, "proposals {}: {text}", ranges(&ids)).unwrap();
        }
        self.reads.retain(|name, pending| {
            let Some(answer) = pending.now() else {
                return true;
            };
            match answer {
                Ok(Ok(index)) => writeln!(out, "read {name}: index {index}").unwrap(),
                Ok(Err(error)) => writeln!(out, "read {name}: {error}").unwrap(),
                Err(dropped) => writeln!(out, "read {name}: {dropped}").unwrap(),
            }
            false
        });
        self.transfers.retain_mut(|pending| {
            let Some(answer) = pending.now() else {
                return true;
            };
            match answer.unwrap() {
                Ok(()) => writeln!(out, "transfer: done").unwrap(),
                Err(error) => writeln!(out, "transfer: {error}").unwrap(),
            }
            false
        });
    }

    fn step(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        let kind = args.next_pos().unwrap_or_default();
        let mut message = Message::default();
        message.set_msg_type(read_message_type(kind)?);
        message.to = ME;
        let mut entries = Vec::new();
        while let Some((key, value)) = args.next_key() {
            match key {
                "from" => message.from = member(value),
                "term" => message.term = value.parse()?,
                "index" => message.index = value.parse()?,
                "prev-term" => message.log_term = value.parse()?,
                "commit" => message.commit = value.parse()?,
                "commit-term" => message.commit_term = value.parse()?,
                "to" => message.to = member(value),
                "because" => message.context = value.to_owned().into(),
                "reject-hint" => {
                    message.reject = true;
                    message.reject_hint = value.parse()?;
                }
                "promise" => message.reject_hint = value.parse()?,
                "context" => {
                    let context: Vec<u8> = value
                        .split('/')
                        .flat_map(|part| member(part).to_be_bytes())
                        .collect();
                    if kind.starts_with("read-index") {
                        entries.push(Entry {
                            data: context.into(),
                            ..Entry::default()
                        });
                    } else {
                        message.context = context.into();
                    }
                }
                "entries" => {
                    for text in value.split(',') {
                        entries.push(read_entry(text)?);
                    }
                }
                "bytes" => entries.last_mut().ok_or("no entry")?.data = put(1, value.parse()?),
                "empty-entries" => {
                    for n in 1..=value.parse::<u64>()? {
                        entries.push(read_entry(&format!(
                            "{}@{}",
                            message.index + n,
                            message.term
                        ))?);
                    }
                }
                _ => return Err(format!("unknown {key}").into()),
            }
        }
        message.set_entries(entries.into());
        let now_ms = self.now_ms + self.paused_ms;
        let sender = (MemberId(message.from), PEER_PROCESS);
        self.core().step(message, sender, Some(now_ms));
        Ok(())
    }
}

fn read_message_type(kind: &str) -> Result<MessageType, Box<dyn Error>> {
    Ok(match kind {
        "append" => MessageType::MsgAppend,
        "append-response" => MessageType::MsgAppendResponse,
        "heartbeat" => MessageType::MsgHeartbeat,
        "heartbeat-response" => MessageType::MsgHeartbeatResponse,
        "pre-vote-response" => MessageType::MsgRequestPreVoteResponse,
        "vote-response" => MessageType::MsgRequestVoteResponse,
        "read-index-response" => MessageType::MsgReadIndexResp,
        "snapshot" => MessageType::MsgSnapshot,
        "propose" => MessageType::MsgPropose,
        "pre-vote" => MessageType::MsgRequestPreVote,
        "vote" => MessageType::MsgRequestVote,
        "read-index" => MessageType::MsgReadIndex,
        "timeout-now" => MessageType::MsgTimeoutNow,
        "transfer" => MessageType::MsgTransferLeader,
        "hup" => MessageType::MsgHup,
        _ => return Err(format!("what is {kind}?").into()),
    })
}

/// `index@term`, with `+member` for a change that adds one, `~member` for a learner, `*member` for other peer URLs,
/// `-member` for one that leaves, `=id` for a put under an id, `?` for data that nobody can read.
fn read_entry(text: &str) -> Result<Entry, Box<dyn Error>> {
    let (position, what) = match text.find(['+', '~', '*', '-', '=', '?']) {
        Some(at) => text.split_at(at),
        None => (text, ""),
    };
    let (index, term) = position.split_once('@').ok_or("index@term")?;
    let mut entry = Entry {
        index: index.parse()?,
        term: term.parse()?,
        ..Entry::default()
    };
    let Some(kind) = what.chars().next() else {
        return Ok(entry);
    };
    let name = &what[1..];
    if kind == '=' {
        entry.data = put(name.parse()?, 0);
        return Ok(entry);
    }
    entry.set_entry_type(EntryType::EntryConfChange);
    if kind == '?' {
        entry.data = Bytes::from_static(b"\xff");
        return Ok(entry);
    }
    let id = member(name);
    let about = Member {
        id,
        is_learner: kind == '~',
        ..Member::default()
    };
    let change = match kind {
        '*' => Change::Update(about),
        '-' => Change::Remove,
        _ => Change::add(about),
    };
    let change = ConfChange {
        id: MemberId(id),
        change,
    };
    entry.data = change.encode(RequestId(id));
    Ok(entry)
}

/// An encoded put of so many bytes.
fn put(id: u64, bytes: usize) -> Bytes {
    let put = PutRequest {
        value: Bytes::from(vec![0; bytes]),
        ..PutRequest::default()
    };
    let request = InternalRaftRequest {
        put: Some(put),
        ..InternalRaftRequest::default()
    };
    request::encode(RequestId(id), request)
}

impl World {
    fn begin(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        let members = args.take_key("members").map(|names| names.split(','));
        self.members = members.into_iter().flatten().map(voter).collect();
        self.read_lease = args.take_key("lease").is_some();
        self.has_promised = args.take_key("promised").is_some();
        // A new cluster, with this member a1.
        if command.name == "start" {
            let voters = args.take_key("voters").unwrap_or("a1");
            let learners = args.take_key("learners").unwrap_or("");
            let priority = args.take_key("priority").is_some();
            self.votes_at_once = args.take_key("pre-vote") == Some("false");
            self.bootstrap(voters, learners);
            return self.start(0, priority);
        }
        // The process comes back to what its disk held; what was in flight is lost.
        let applied = args.take_key("applied").unwrap_or("0").parse()?;
        if let Some(commit) = args.take_key("commit") {
            self.disk.lock().vote.commit = commit.parse()?;
        }
        self.start(applied, false)
    }

    /// An input of the core.
    fn input(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        match command.name.as_str() {
            "start" | "restart" => self.begin(command)?,
            "propose" => {
                let bytes = args.take_key("bytes").map_or(Ok(0), str::parse)?;
                let revoke = args.take_key("revoke").is_some();
                let term = args.take_key("term").map(str::parse).transpose()?;
                for id in numbers(&command.args) {
                    self.propose(id, bytes, revoke, term.map(Term));
                }
            }
            "read" | "urgent-read" => self.read(command)?,
            "persisted" => {
                assert!(self.persist(), "nothing in flight");
            }
            "applied" => {
                let through = Index(args.next_pos().unwrap().parse()?);
                self.unapplied
                    .retain(|apply| apply.entries.last().unwrap().index > through);
                self.core().applied(through);
            }
            "conf-applied" => {
                let index = Index(args.next_pos().unwrap().parse()?);
                let rejected = args.next_pos() == Some("rejected");
                self.core().conf_applied(index, rejected);
            }
            "engine-persisted" => {
                let applied = Index(args.next_pos().unwrap().parse()?);
                let checkpoint = args.take_key("checkpoint").map(str::parse).transpose()?;
                self.core().engine_persisted(EnginePersisted {
                    applied,
                    checkpoint: checkpoint.map(Index),
                });
            }
            "transfer" => {
                let target = MemberId(member(args.next_pos().unwrap()));
                let (reply, pending) = Reply::channel();
                self.transfers.push(pending);
                self.core()
                    .transfer_leader(TransferLeader { target, reply });
            }
            "step" => self.step(command)?,
            "connection" => {
                let peer = MemberId(member(args.next_pos().unwrap()));
                let stands = args.next_pos() != Some("ended");
                self.core().connection(peer, stands);
            }
            "stop" => self.core().stop(Reply::ignored()),
            _ => self.extension_input(command)?,
        }
        Ok(())
    }

    fn read(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        let term = Term(args.take_key("term").map_or(Ok(0), str::parse)?);
        let asker = args.take_key("for").map(|name| Asker {
            member: MemberId(member(name)),
            process: PEER_PROCESS,
            term,
        });
        for name in std::iter::from_fn(|| args.next_pos()) {
            let (reply, pending) = Reply::channel();
            self.reads.insert(name.to_owned(), pending);
            let read = ReadIndex { reply };
            match command.name.as_str() {
                "read" => self.core().read_index(read),
                _ => self
                    .core()
                    .urgent_read_index(UrgentReadIndex { read, asker }),
            }
        }
        Ok(())
    }

    fn extension_input(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        match command.name.as_str() {
            "wait-us" => self.reads_us += args.next_pos().unwrap().parse::<u64>()?,
            "refused" => self
                .core()
                .connection_refused(MemberId(member(args.next_pos().unwrap()))),
            kind @ ("capable" | "incapable") => {
                let announced = kind == "capable";
                for name in std::iter::from_fn(|| args.next_pos()) {
                    self.core()
                        .peer_announced(MemberId(member(name)), announced);
                }
            }
            "resign" => {
                let term = self.status.raft.term();
                self.core().command(LeaderCommand::Resign(term));
            }
            "successors" => {
                let ranked = std::iter::from_fn(|| args.next_pos()).map(|it| MemberId(member(it)));
                self.core()
                    .command(LeaderCommand::Successors(ranked.collect()));
            }
            kind @ ("pause-log" | "resume-log") => {
                Writer::of(&self.status.disk)
                    .amend(|plan| plan.appends_paused = kind == "pause-log");
            }
            "announces" => {
                for name in std::iter::from_fn(|| args.next_pos()) {
                    self.core()
                        .peer_supports_read_lease(MemberId(member(name)), true);
                }
            }
            // The clock goes on, and the next ticks still carry the times of before.
            "pause" => self.paused_ms += args.next_pos().unwrap().parse::<u64>()?,
            _ => self.snapshot_input(command)?,
        }
        Ok(())
    }

    fn snapshot_input(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        match command.name.as_str() {
            "data" => {
                let megabytes: u64 = args.next_pos().unwrap().parse()?;
                Writer::of(&self.status.disk).amend(|plan| plan.data_bytes = Some(megabytes << 20));
            }
            // The peers with a current report, and their room for a snapshot in MiB.
            "reports" => {
                let room = std::iter::from_fn(|| args.next_key());
                let room = room
                    .map(|(name, it)| (MemberId(member(name)), it.parse::<u64>().unwrap() << 20));
                let (room, peers) = (BTreeMap::from_iter(room), Writer::of(&self.status.peers));
                peers.set_short(room.iter().map(|(id, it)| (*id, *it == 0)).collect());
                peers.set_room(room);
            }
            kind @ ("snapshot-arrived" | "snapshot-failed") => {
                let peer = MemberId(member(args.next_pos().unwrap()));
                self.core().snapshot_sent(peer, kind == "snapshot-arrived");
            }
            name => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }

    fn show_lease(&self) -> String {
        let now_ms = self.now_ms + self.paused_ms;
        match (
            self.status.raft.lease_expiry.get(),
            self.status.raft.lease_index(|| now_ms),
        ) {
            (None, _) => format!("at {now_ms}: no lease\n"),
            (Some(ms), None) => format!("at {now_ms}: the lease expired at {ms}\n"),
            (Some(ms), Some(index)) => {
                format!("at {now_ms}: lease until {ms}, read index {index}\n")
            }
        }
    }

    fn show_status(&mut self) -> String {
        let reads = if self.status.raft.reads_are_local() {
            "local"
        } else {
            "not local"
        };
        let leader = self.status.raft.leader();
        format!(
            "term {}, leader {}, committed {}, applied {}, reads are {reads}, {} entries in memory\n",
            self.status.raft.term(),
            leader.map_or("none".to_owned(), |leader| leader.to_string()),
            self.status.raft.committed(),
            self.status.raft.applied(),
            self.core().in_memory()
        )
    }
}

impl Runner for World {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut out = String::new();
        match command.name.as_str() {
            // Ticks of 100 ms, for so many milliseconds.
            "elapse" => {
                let ms: u64 = command.consume_args().next_pos().unwrap().parse()?;
                for _ in 0..ms / 100 {
                    self.now_ms += 100;
                    self.paused_ms = self.paused_ms.saturating_sub(100);
                    let now_ms = self.now_ms;
                    self.core().tick(now_ms);
                    self.drive(&mut out);
                }
            }
            // The disk and the state machine do all they are given, until nothing is left to do.
            "settle" => {
                self.drive(&mut out);
                while self.in_flight.is_some() || !self.unapplied.is_empty() {
                    self.persist();
                    self.apply();
                    self.drive(&mut out);
                }
            }
            "status" => out = self.show_status(),
            "storable" => {
                let covered = (0..).take_while(|it| self.status.raft.synced.covers(Index(*it)));
                writeln!(out, "through {}", covered.last().unwrap())?;
            }
            "overrun" => writeln!(out, "{}", self.status.raft.overrun.get())?,
            "succession" => {
                let it = &self.status.raft;
                writeln!(
                    out,
                    "outpaced {}, left term 2 at {:?}",
                    it.outpaced.get(),
                    it.handed_over(Term(2))
                )?;
            }
            "lease" => out = self.show_lease(),
            _ => {
                self.input(command)?;
                self.drive(&mut out);
            }
        }
        Ok(out)
    }
}

rusd_kit::run_dir!("tests/scripts", World::default(), [
    a_commit_is_not_acknowledged
    bootstrap
    proposals_share_a_write
    persistence_is_asynchronous
    pre_vote
    a_conf_change_pauses_applying
    a_leader_is_removed
    a_leader_of_another_fork
    a_member_that_has_lost_entries
    a_leader_whose_disk_hangs
    a_leaders_own_proposals
    a_removal_is_learned_from_a_vote
    a_removal_waits_for_its_commit_index
    a_removed_leader_calls_its_successor
    a_restart_goes_by_the_members_table
    a_returning_member_gets_a_snapshot
    a_returning_member_gets_the_log
    a_backlogged_follower
    a_slow_follower
    a_slow_leader
    a_slow_vote
    a_terms_leader_is_stored_first
    a_paused_leader
    failover
    proposals_are_carried_over
    apply_is_withheld_without_credit
    g_11_v_09_too_many_requests
    g_13_timeouts
    initial_election_tick_advance
    kv_r14_read_index
    membership_changes
    peers_are_not_believed
    read_lease_needs_a_quorum
    read_lease_promises
    read_lease_transfer_and_membership
    restart
    stop
    three_members
    truncation
    uncommitted_log_and_transfer
    urgent_reads
    overlapping_reads
    forwarded_renewals
    forwarded_renewals_of_five
]);
