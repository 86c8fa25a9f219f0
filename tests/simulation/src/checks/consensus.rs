//! What Raft promises of leaders, logs and messages.

use super::roster::Roster;
use crate::disk::LogDisk;
use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use rusd_messages::mvcc::CommittedEntry;
use rusd_messages::vetting::Judgement;
use rusd_messages::{MemberId, RequestId, Term};
use rusd_proto::request::request_id;
use rusd_raft::limits;
use std::collections::BTreeMap;

/// An entry that some log has had.
struct Written {
    data: Bytes,
    by: Vec<u64>,
}

/// See the module.
#[derive(Default)]
pub struct Consensus {
    leaders: BTreeMap<Term, MemberId>,
    /// By index and term.
    entries: BTreeMap<(u64, u64), Written>,
    /// Requests that only the leader of a term may put into the log.
    only_in_term: BTreeMap<RequestId, Term>,
}

impl Consensus {
    /// Somebody takes a member for the leader of a term.
    pub fn leads(&mut self, term: Term, member: MemberId) {
        let leader = *self.leaders.entry(term).or_insert(member);
        assert_eq!(leader, member, "two members lead in term {term}");
    }

    /// Who was elected last.
    pub fn newest_leader(&self) -> Option<MemberId> {
        self.leaders.values().next_back().copied()
    }

    /// The last term that has had a leader.
    pub(crate) fn newest_term(&self) -> Term {
        self.leaders.keys().next_back().copied().unwrap_or_default()
    }

    /// Whether a member was elected in this term, or a later one.
    pub fn has_led_since(&self, term: Term, member: MemberId) -> bool {
        self.leaders
            .range(term..)
            .any(|(_, leader)| *leader == member)
    }

    /// How many were elected.
    pub fn elections(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Entries are on the disk of a member.
    pub fn written(&mut self, member: MemberId, entries: &[Entry]) {
        for Entry {
            index, term, data, ..
        } in entries
        {
            let first = || Written {
                data: data.clone(),
                by: Vec::new(),
            };
            let known = self.entries.entry((*index, *term)).or_insert_with(first);
            assert_eq!(
                known.data, data,
                "there are two entries {index} of term {term}"
            );
            known.by.push(member.0);
        }
    }

    /// A member proposes what only the leader of this term may.
    pub fn proposed_as_leader(&mut self, id: RequestId, term: Term) {
        self.only_in_term.insert(id, term);
    }

    /// An entry is applied for the first time. Its leader may not have applied the last change of the roster yet.
    pub fn committed(&self, entry: &CommittedEntry, roster: &Roster) {
        let written = self.entries.get(&(entry.index.0, entry.term.0));
        let by = written.map_or(&[][..], |written| &written.by);
        let is_quorum_of =
            |voters: &[u64]| voters.iter().filter(|id| by.contains(id)).count() > voters.len() / 2;
        assert!(
            is_quorum_of(&roster.voters()) || is_quorum_of(&roster.former_voters),
            "entry {} is applied, and no quorum has it: only {by:x?}",
            entry.index
        );
        if let Some(id) = request_id(&entry.data)
            && let Some(led_in) = self.only_in_term.get(&id)
        {
            assert_eq!(
                *led_in, entry.term,
                "the leader's own request {id} outlived its term"
            );
        }
    }
}

/// There is only one history, so no process is on another fork.
pub fn judged(member: MemberId, judgement: Judgement) {
    assert!(
        judgement != Judgement::Forked,
        "a false fork: {member} is refused"
    );
}

/// A message comes to a member that has kept its log. Raft itself ignores a wrong commit index once it has joined.
pub fn received(message: &Message, log: &LogDisk) {
    let (commit, last) = (message.commit, log.durable_last());
    assert!(
        message.get_msg_type() != MessageType::MsgHeartbeat || commit <= last,
        "{:x} has acknowledged the committed entry {commit}, and its log ends at {last}",
        message.to
    );
}

/// A message leaves a member: it is within its bound, and no crash takes back what it promises.
pub fn sent(message: &Message, log: &LogDisk) {
    let vote = log.durable_vote();
    let is_void = message.reject || vote.term > message.term;
    match message.get_msg_type() {
        MessageType::MsgRequestVoteResponse if !is_void => {
            assert_eq!(
                (vote.term, vote.vote),
                (message.term, message.to),
                "a vote is given before it is durable"
            );
        }
        MessageType::MsgAppendResponse if !is_void => {
            assert!(
                message.index <= log.durable_last(),
                "entry {} is acknowledged before it is durable",
                message.index
            );
        }
        MessageType::MsgAppend if message.entries.len() > 1 => {
            let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
            assert!(
                bytes as u64 <= limits::MESSAGE_BYTES_MAX,
                "a message of {bytes} bytes"
            );
        }
        _ => {}
    }
}
