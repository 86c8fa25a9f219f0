//! What the gate makes up for in raft-rs, where a script would not show it: names of read rounds, bytes of changes,
//! memory, windows, timeouts.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod flow;
mod older_copy;
mod processes;
mod raises;

use crate::common::{PEER_PROCESS, admitted_core, core_config};
use crate::disk;

use disk::SharedDisk;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use rusd_messages::mvcc::{Apply, EntryKind};
use rusd_messages::participation::Ruling;
use rusd_messages::raft::{EnginePersisted, Propose, ReadIndex};
use rusd_messages::{
    Index, MemberId, MemberStatus, MemoryBudget, MemoryLimit, Pending, Reply, RequestId, Writer,
};
use rusd_proto::conf_change::{Change, ConfChange};
use rusd_proto::etcdserverpb::{InternalRaftRequest, Member, PutRequest};
use rusd_proto::{EtcdError, request};
use rusd_raft::core::Effect;
use rusd_raft::log::Truncated;
use rusd_raft::{Core, CoreConfig, Refusal, limits};
use std::sync::Arc;

const ME: u64 = 0xa1;

/// A core, its disk and its state machine, in a cluster that is played by the test.
struct Node {
    core: Core,
    status: MemberStatus,
    disk: SharedDisk,
    applies: bool,
    now_ms: u64,
}

impl Node {
    fn new(voters: &[u64], incarnation: u64) -> Self {
        Self::on(SharedDisk::founded(voters.to_vec()), Index(0), incarnation)
    }

    fn on(disk: SharedDisk, applied: Index, incarnation: u64) -> Self {
        Self::start(disk, core_config(applied.0, incarnation))
    }

    /// One of three voters, in a process with a memory limit.
    fn within(bytes: u64) -> Self {
        let mut config = core_config(0, 1);
        config.budget = MemoryBudget::of(MemoryLimit::of_bytes(bytes)).raft;
        Self::start(SharedDisk::founded(vec![ME, 0xa2, 0xa3]), config)
    }

    fn start(disk: SharedDisk, config: CoreConfig) -> Self {
        let status = MemberStatus::default();
        let mut node = Self {
            core: admitted_core(config, disk.open(), status.clone(), 0).unwrap(),
            status,
            disk,
            applies: true,
            now_ms: 0,
        };
        node.settle();
        node
    }

    /// Writes and applies whatever there is. Returns what is sent meanwhile.
    fn settle(&mut self) -> Vec<Message> {
        let mut sent = Vec::new();
        loop {
            let mut effects = Vec::new();
            self.core.drive(&mut effects);
            if effects.is_empty() {
                return sent;
            }
            for effect in effects {
                match effect {
                    Effect::Append(append) => {
                        self.disk.lock().write(&append);
                        self.core.persisted(append.ready);
                    }
                    Effect::Apply(apply) if self.applies => self.apply(&apply),
                    Effect::Send(messages) => sent.extend(messages),
                    _ => {}
                }
            }
        }
    }

    fn apply(&mut self, apply: &Apply) {
        let last = apply.entries.last().unwrap();
        if last.kind == EntryKind::ConfChange {
            self.core.conf_applied(last.index, false);
        }
        self.core.applied(last.index);
    }

    /// Steps the core without driving it.
    fn receive(&mut self, message: Message) {
        let sender = (MemberId(message.from), PEER_PROCESS);
        self.core.step(message, sender, None);
    }

    fn step(&mut self, message: Message) -> Vec<Message> {
        self.receive(message);
        self.settle()
    }

    fn tick(&mut self) -> Vec<Message> {
        self.now_ms += 100;
        self.core.tick(self.now_ms);
        self.settle()
    }

    /// Ticks until it campaigns, and how many that took.
    fn ticks_to_campaign(&mut self) -> usize {
        let campaigns = |node: &mut Self| {
            let sent = node.tick();
            sent.iter()
                .any(|message| message.get_msg_type() == MessageType::MsgRequestPreVote)
        };
        (1..100).find(|_| campaigns(self)).expect("it campaigns")
    }

    /// Makes it the leader, of whom each of the others has all entries. Returns its term.
    fn lead(&mut self, others: &[u64]) -> u64 {
        self.ticks_to_campaign();
        for kind in [
            MessageType::MsgRequestPreVoteResponse,
            MessageType::MsgRequestVoteResponse,
        ] {
            for other in others {
                self.step(message(kind, *other, 2));
            }
        }
        let last = self.disk.lock().last();
        for other in others {
            self.step(acknowledgement(*other, 2, last));
        }
        assert!(self.core.counts().leads);
        2
    }

    fn propose(&mut self, id: u64, bytes: usize) -> Vec<Message> {
        self.core.propose(Propose {
            id: RequestId(id),
            data: put(id, bytes),
            only_in_term: None,
            reply: Reply::ignored(),
        });
        self.settle()
    }

    fn read(&mut self) -> Pending<Result<Index, EtcdError>> {
        let (reply, pending) = Reply::channel();
        self.core.read_index(ReadIndex { reply });
        pending
    }
}

fn message(kind: MessageType, from: u64, term: u64) -> Message {
    let mut message = Message::default();
    message.set_msg_type(kind);
    (message.from, message.to, message.term) = (from, ME, term);
    message
}

fn acknowledgement(from: u64, term: u64, index: u64) -> Message {
    let mut answer = message(MessageType::MsgAppendResponse, from, term);
    answer.index = index;
    answer
}

fn put(id: u64, bytes: usize) -> bytes::Bytes {
    let put = PutRequest {
        value: vec![7; bytes].into(),
        ..PutRequest::default()
    };
    let request = InternalRaftRequest {
        put: Some(put),
        ..InternalRaftRequest::default()
    };
    request::encode(RequestId(id), request)
}

/// Entries from `from` on, as a leader of term 2 sends them.
fn append(from: u64, count: u64, bytes: usize, commit: u64) -> Message {
    let mut message = message(MessageType::MsgAppend, 0xa2, 2);
    message.index = from - 1;
    message.log_term = if from == 4 { 1 } else { 2 };
    message.commit = commit;
    let entry = |index| Entry {
        index,
        term: 2,
        data: put(index, bytes),
        ..Entry::default()
    };
    message.set_entries((from..from + count).map(entry).collect::<Vec<_>>().into());
    message
}

fn of_type(messages: &[Message], kind: MessageType) -> Vec<&Message> {
    let messages = messages.iter();
    messages
        .filter(|message| message.get_msg_type() == kind)
        .collect()
}

/// What another member asks, under a name.
fn question(from: u64, name: &[u8]) -> Message {
    let mut question = message(MessageType::MsgReadIndex, from, 0);
    let entry = Entry {
        data: name.to_vec().into(),
        ..Entry::default()
    };
    question.set_entries(vec![entry].into());
    question
}

#[test]
fn a_leader_answers_a_read_at_once_only_if_it_is_a_quorum_with_the_sender() {
    let voters = [ME, 0xa2, 0xa3, 0xa4];
    for (count, from, at_once) in [(3, 0xa2, true), (4, 0xa2, false), (3, 0xb1, false)] {
        let mut leader = Node::new(&voters[..count], 1);
        let term = leader.lead(&[0xa2, 0xa3]);
        leader.core.connection(MemberId(from), true);
        let sent = leader.step(question(from, b"name"));
        let mut response = question(ME, b"name");
        response.set_msg_type(MessageType::MsgReadIndexResp);
        (response.to, response.term, response.index) = (from, term, 4);
        match at_once {
            true => assert_eq!(sent, [response]),
            false => assert_eq!(
                [sent.len(), of_type(&sent, MessageType::MsgHeartbeat).len()],
                [count - 1; 2]
            ),
        }
    }
}

#[test]
fn a_proposal_that_arrives_during_a_transfer_goes_to_the_new_leader_once() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    let term = leader.lead(&[0xa2, 0xa3]);
    let (target, (reply, _pending)) = (MemberId(0xa2), Reply::channel());
    leader
        .core
        .transfer_leader(rusd_messages::raft::TransferLeader { target, reply });
    leader.settle();
    let mut proposal = question(0xa2, b"request");
    proposal.set_msg_type(MessageType::MsgPropose);
    assert_eq!(leader.step(proposal.clone()), []);
    let heartbeat = message(MessageType::MsgHeartbeat, 0xa2, term + 1);
    let mut sent = [leader.step(heartbeat.clone()), leader.step(heartbeat)].concat();
    sent.retain(|it| it.get_msg_type() == MessageType::MsgPropose);
    (proposal.from, proposal.to) = (ME, 0xa2);
    assert_eq!(sent, [proposal]);
}

#[test]
fn a_new_leader_answers_a_read_once_it_has_committed_in_its_term() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    leader.ticks_to_campaign();
    leader.step(message(MessageType::MsgRequestPreVoteResponse, 0xa2, 2));
    leader.step(message(MessageType::MsgRequestVoteResponse, 0xa2, 2));
    assert_eq!(leader.step(question(0xa2, b"name")), []);
    let mut ack = message(MessageType::MsgAppendResponse, 0xa2, 2);
    ack.index = 4;
    assert_eq!(
        of_type(&leader.step(ack), MessageType::MsgReadIndexResp)[0].index,
        4
    );
}

/// A deposed leader answers at once too. Only the follower's term protects the read.
#[test]
fn a_follower_that_has_voted_in_a_later_term_ignores_the_old_leaders_read_index() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    follower.step(append(4, 1, 0, 4));
    let mut read = follower.read();
    let mut response = question(0xa2, &follower.settle()[0].entries[0].data);
    response.set_msg_type(MessageType::MsgReadIndexResp);
    (response.term, response.index) = (2, 4);
    let mut vote = message(MessageType::MsgRequestVote, 0xa3, 3);
    (vote.index, vote.log_term, vote.context) = (4, 2, raft::CAMPAIGN_TRANSFER.into());
    assert!(!follower.step(vote)[0].reject);
    follower.step(response);
    assert_eq!(read.now(), None);
}

/// A member repeats its question, as the answer was lost. What others said late to the first one does not answer the
/// second one: they may have another leader by now.
#[test]
fn late_answers_to_a_read_round_do_not_confirm_the_next_one() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3, 0xa4, 0xa5], 1);
    let term = leader.lead(&[0xa2, 0xa3]);
    let ask = |leader: &mut Node| {
        let sent = leader.step(question(0xa2, b"question"));
        of_type(&sent, MessageType::MsgHeartbeat)[0].context.clone()
    };
    let answer = |from, context: &bytes::Bytes| {
        let mut answer = message(MessageType::MsgHeartbeatResponse, from, term);
        answer.context = context.clone();
        answer
    };
    let first = ask(&mut leader);
    leader.step(answer(0xa2, &first));
    let sent = leader.step(answer(0xa3, &first));
    let [confirmed] = of_type(&sent, MessageType::MsgReadIndexResp)[..] else {
        panic!("{sent:?}");
    };
    assert_eq!(
        confirmed.entries[0].data,
        &b"question"[..],
        "the name that the reader knows"
    );

    let second = ask(&mut leader);
    for late in [0xa4, 0xa5] {
        let sent = leader.step(answer(late, &first));
        assert_eq!(of_type(&sent, MessageType::MsgReadIndexResp).len(), 0);
    }
    leader.step(answer(0xa4, &second));
    let sent = leader.step(answer(0xa5, &second));
    assert_eq!(of_type(&sent, MessageType::MsgReadIndexResp).len(), 1);
}

#[test]
fn each_attempt_of_a_read_round_has_a_name_of_its_own_and_each_may_be_answered() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    follower.step(append(4, 1, 0, 4));
    let mut read = follower.read();
    let mut sent = follower.settle();
    for _ in 0..12 {
        sent.extend(follower.tick());
        sent.extend(follower.step(message(MessageType::MsgHeartbeat, 0xa2, 2)));
    }
    let questions = of_type(&sent, MessageType::MsgReadIndex);
    let names: Vec<_> = questions
        .iter()
        .map(|question| question.entries[0].data.clone())
        .collect();
    assert!(names.len() >= 2, "{names:?}");
    assert!(names.is_sorted_by(|one, next| one < next), "{names:?}");
    let mut answer = question(0xa2, &names[0]);
    answer.set_msg_type(MessageType::MsgReadIndexResp);
    (answer.term, answer.index) = (2, 4);
    follower.step(answer);
    assert_eq!(read.now(), Some(Ok(Ok(Index(4)))));
}

/// PP-65: raft-rs has other numbers for the types of changes than etcd. What is proposed is what is written and sent.
#[test]
fn membership_changes_keep_their_bytes() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    leader.lead(&[0xa2, 0xa3]);
    let member = |is_learner| Member {
        id: 0xb1,
        is_learner,
        ..Member::default()
    };
    let changes = [
        Change::add(member(true)),
        Change::Update(member(true)),
        Change::Promote,
        Change::Remove,
    ];
    for (change, index) in changes.into_iter().zip(5..) {
        let change = ConfChange {
            id: MemberId(0xb1),
            change,
        };
        let data = change.encode(RequestId(9));
        let mut proposal = message(MessageType::MsgPropose, 0xa2, 0);
        let mut entry = Entry::default();
        entry.set_entry_type(EntryType::EntryConfChange);
        entry.data = data.clone();
        proposal.set_entries(vec![entry].into());
        let sent = leader.step(proposal);
        let sent = of_type(&sent, MessageType::MsgAppend);
        assert!(sent.len() >= 2 && sent.iter().all(|message| message.entries[0].data == data));
        assert_eq!(leader.disk.lock().entries[&index].data, data);
        for other in [0xa2, 0xa3] {
            leader.step(acknowledgement(other, 2, index));
        }
    }
    assert_eq!(leader.core.counts().refusals.of(Refusal::Busy), 0);
}

/// raft-rs does not reset its count of uncommitted bytes when a leader steps down.
#[test]
fn a_leader_that_is_deposed_with_a_full_uncommitted_log_forwards_proposals() {
    let mut node = Node::within(256 << 20);
    node.lead(&[0xa2]);
    for id in 1..=10 {
        node.propose(id, 1 << 20);
    }
    assert_eq!(node.disk.lock().last(), 4 + 8, "8 MiB may be uncommitted");
    node.step(message(MessageType::MsgHeartbeat, 0xa2, 3));
    let sent = node.propose(11, 1);
    assert_eq!(of_type(&sent, MessageType::MsgPropose).len(), 1);
}

/// The state machine of a follower does not get on, and its leader does.
#[test]
fn entries_on_disk_leave_memory_though_they_are_not_applied() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    follower.applies = false;
    let (batches, entries, bytes) = (120, 10, 100_000);
    for batch in 0..batches {
        let from = 4 + batch * entries;
        follower.step(append(from, entries, bytes, from + entries - 1));
    }
    assert_eq!(follower.disk.lock().last(), 3 + batches * entries);
    let kept = follower.core.in_memory() * bytes;
    assert!(
        kept <= limits::TAIL_UNAPPLIED_BYTES,
        "{kept} bytes in memory"
    );
}

/// raft-rs would read them all at once.
#[test]
fn a_member_with_much_to_apply_does_not_campaign_before_it_has() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    follower.applies = false;
    let last = 4 + limits::CAMPAIGN_GAP_MAX + 10;
    follower.step(append(4, last - 3, 0, last));
    for _ in 0..50 {
        assert_eq!(follower.tick().len(), 0);
    }
    assert!(
        !follower.core.counts().has_leader,
        "it has noticed that nobody leads"
    );
    let mut vote = message(MessageType::MsgRequestPreVote, 0xa3, 3);
    (vote.index, vote.log_term) = (last, 2);
    let sent = follower.step(vote);
    assert!(
        sent.iter().all(|answer| !answer.reject),
        "others may lead: {sent:?}"
    );
    follower.core.applied(Index(last));
    assert!(follower.ticks_to_campaign() <= 2);
}

/// A follower that comes back from far behind is not sent all it lacks at once, and one whose disk hangs, though it
/// answers heartbeats, is not sent more and more.
#[test]
fn what_is_on_its_way_to_a_follower_is_bounded() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    leader.lead(&[0xa2]);
    for id in 1..=150 {
        leader.propose(id, 500_000);
        let last = leader.disk.lock().last();
        leader.step(acknowledgement(0xa2, 2, last));
    }
    let to_follower = |sent: &[Message]| -> usize {
        let sent = sent.iter().filter(|message| message.to == 0xa3);
        sent.flat_map(|message| &message.entries)
            .map(|entry| entry.data.len())
            .sum()
    };
    let sent = leader.step(acknowledgement(0xa3, 2, 4));
    let most = limits::INFLIGHT_MESSAGES_MAX * limits::MESSAGE_BYTES_MAX as usize;
    assert!(
        (most / 2..=most).contains(&to_follower(&sent)),
        "{}",
        to_follower(&sent)
    );

    let mut more = 0;
    let mut newest = Index::default();
    for _ in 0..100 {
        let mut sent = leader.tick();
        sent.extend(leader.step(message(MessageType::MsgHeartbeatResponse, 0xa3, 2)));
        let entries = sent
            .iter()
            .filter(|message| message.to == 0xa3)
            .flat_map(|message| &message.entries);
        for entry in entries {
            if entry.index > newest.0 {
                (newest, more) = (Index(entry.index), more + entry.data.len());
            }
        }
        leader.step(message(MessageType::MsgHeartbeatResponse, 0xa2, 2));
    }
    assert_eq!(more, 0);
    let sent = leader.step(acknowledgement(0xa3, 2, 60));
    assert!(
        to_follower(&sent) > most / 2,
        "it goes on as soon as something is acknowledged"
    );
}

/// PP-75: a rejection that an acknowledgement has overtaken.
#[test]
fn a_follower_is_not_sent_what_it_has_acknowledged() {
    let mut leader = Node::new(&[ME, 0xa2, 0xa3], 1);
    leader.lead(&[0xa2]);
    let mut rejection = acknowledgement(0xa3, 2, 3);
    (rejection.reject, rejection.reject_hint, rejection.log_term) = (true, 1, 1);
    leader.step(rejection.clone());
    assert_eq!(
        leader.core.counts().refusals.of(Refusal::Stale),
        0,
        "it has acknowledged nothing"
    );
    leader.step(acknowledgement(0xa3, 2, 4));
    // Probing again, as after a message was lost.
    leader.propose(1, 0);
    let mut gap = acknowledgement(0xa3, 2, 5);
    (gap.reject, gap.reject_hint, gap.log_term) = (true, 4, 2);
    leader.step(gap);
    rejection.index = 4;
    let sent = leader.step(rejection);
    let below = sent
        .iter()
        .filter(|message| message.to == 0xa3 && message.index < 4);
    assert_eq!(below.count(), 0, "{sent:?}");
}

/// A proposal promises nothing about this member's disk.
#[test]
fn what_promises_nothing_does_not_wait_for_the_disk() {
    let mut follower = Node::new(&[ME, 0xa2, 0xa3], 1);
    follower.step(append(4, 1, 0, 4));
    follower.receive(append(5, 1, 0, 4));
    let mut effects = Vec::new();
    follower.core.drive(&mut effects);
    assert!(matches!(effects[..], [Effect::Append(_)]), "{effects:?}");
    follower.core.propose(Propose {
        id: RequestId(1),
        data: put(1, 0),
        only_in_term: None,
        reply: Reply::ignored(),
    });
    let _read = follower.read();
    follower.receive(message(MessageType::MsgHeartbeat, 0xa2, 2));
    effects.clear();
    follower.core.drive(&mut effects);
    let mut sent = Vec::new();
    for effect in effects {
        if let Effect::Send(messages) = effect {
            sent.extend(messages);
        }
    }
    let mut kinds: Vec<MessageType> = sent.iter().map(|message| message.get_msg_type()).collect();
    kinds.sort_by_key(|kind| *kind as i32);
    let at_once = [
        MessageType::MsgPropose,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgReadIndex,
    ];
    assert_eq!(kinds, at_once);
}

#[test]
fn election_timeouts_come_from_the_incarnation() {
    let ticks = |incarnation| Node::new(&[ME, 0xa2, 0xa3], incarnation).ticks_to_campaign();
    let drawn: Vec<usize> = (0..50).map(ticks).collect();
    assert_eq!(drawn, (0..50).map(ticks).collect::<Vec<_>>());
    for timeout in 10..20 {
        assert!(
            drawn.contains(&timeout),
            "{timeout} is never drawn: {drawn:?}"
        );
    }
    assert!(
        drawn.iter().all(|timeout| (10..20).contains(timeout)),
        "{drawn:?}"
    );
}

#[test]
fn an_unknown_sender_is_a_violation_only_once_the_member_has_joined() {
    let refused = |voters: &[u64]| {
        let mut node = Node::new(voters, 1);
        let sent = node.step(message(MessageType::MsgHeartbeat, 0xbb, 2));
        assert!(sent.is_empty(), "{sent:?}");
        let refusals = node.core.counts().refusals;
        (refusals.of(Refusal::Stranger), refusals.of(Refusal::Busy))
    };
    assert_eq!(refused(&[0xa2, 0xa3]), (0, 1));
    assert_eq!(refused(&[ME, 0xa2, 0xa3]), (1, 0));
}

#[test]
fn a_member_that_rusdutl_restored_follows_a_leader_that_etcdutl_restored() {
    // The leader's entry 4 has term 2. Only term 1 stands for any term, and only with a leader that has the same keys.
    for (term, same_keys, is_accepted) in [(1, 0xa2, true), (1, 0xa3, false), (2, 0xa2, false)] {
        let disk = SharedDisk::founded(vec![ME, 0xa2, 0xa3]);
        {
            let mut disk = disk.lock();
            disk.entries.clear();
            disk.truncated = Truncated { index: 4, term };
            (disk.vote.term, disk.vote.commit, disk.conf.index) = (term, 4, 4);
        }
        let mut node = Node::on(disk, Index(4), 1);
        node.core.ruled(Ruling::SameSnapshotAs(MemberId(same_keys)));
        let mut message = append(5, 1, 10, 4);
        (message.term, message.log_term) = (term + 1, term + 1);
        message.entries[0].term = term + 1;
        let answers = node.step(message);
        // Another term in the place of a committed term 2 is a fork, and gets no answer.
        assert_eq!(answers.len(), usize::from(term == 1));
        assert_eq!(answers.iter().any(|it| !it.reject), is_accepted);
        assert_eq!(node.disk.lock().last(), 4 + u64::from(is_accepted));
    }
}

fn small_node() -> Node {
    Node::within(128 << 20)
}

/// raft-rs hands out one committed entry with every ready, even if none is wanted.
#[test]
fn committed_entries_that_find_the_queue_full_are_applied_from_the_log() {
    let mut follower = small_node();
    follower.applies = false;
    for index in 4..=24 {
        follower.step(append(index, 1, 1 << 20, index));
    }
    // Two entries are with the state machine. A copy in memory would not show this change.
    follower
        .disk
        .lock()
        .entries
        .values_mut()
        .for_each(|it| it.data = "disk".into());
    let (mut through, mut from_memory) = (5, 0);
    for _ in 0..20 {
        follower.core.applied(Index(through));
        let mut effects = Vec::new();
        follower.core.drive(&mut effects);
        follower.core.check();
        for effect in effects {
            let Effect::Apply(apply) = effect else {
                continue;
            };
            for entry in apply.entries {
                through += 1;
                assert_eq!(entry.index, Index(through));
                from_memory += usize::from(entry.data != "disk");
            }
        }
    }
    assert_eq!((through, from_memory), (24, 2));
}

#[test]
fn a_follower_is_backlogged_until_its_disk_takes_the_entries() {
    let mut follower = small_node();
    follower.receive(append(4, 2, 1 << 20, 3));
    assert!(follower.core.is_backlogged());
    follower.settle();
    assert!(!follower.core.is_backlogged());
}
