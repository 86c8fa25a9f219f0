//! What a peer may say to raft-rs, which believes it all: it panics, follows or raises its term where the sender is
//! wrong. Here each message is checked against what any member could truthfully send.

use super::Gate;
use crate::limits;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{INVALID_ID, ProgressState, StateRole};
use rusd_messages::MemberId;
use rusd_proto::conf_change::ConfChange;
use rusd_proto::request;

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        /// Why a message of a peer was refused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Refusal {
            $($(#[$doc])* $name,)*
        }

        impl Refusal {
            /// All of them.
            pub const ALL: &[Refusal] = &[$(Refusal::$name,)*];

            /// Its name in metrics and logs.
            pub fn name(self) -> &'static str {
                match self {
                    $(Refusal::$name => $text,)*
                }
            }
        }
    };
}

refusals! {
    /// The sender is no member, nobody, or this member itself.
    Stranger = "stranger";
    /// It is for another member.
    Misdirected = "misdirected";
    /// Members do not send each other messages of this type.
    Type = "type";
    /// It has no term where it needs one, one where it may not, or one that no election leads to.
    Term = "term";
    /// It is of a later term, there is a leader, and its sender has no vote as far as this member knows.
    NoVote = "no_vote";
    /// It speaks for a leader, and another one leads in this term.
    NotLeader = "not_leader";
    /// It speaks of entries that cannot be, or that this member does not have.
    Index = "index";
    /// It commits what this member does not have. A leader commits to a follower only what that has acknowledged: this
    /// member's log has lost entries.
    Commit = "commit";
    /// Its entries are missing, or do not follow each other.
    Entries = "entries";
    /// A proposal that members could not carry out.
    Unreadable = "unreadable";
    /// It rejects what its sender has acknowledged since, or it is a response from a member that was just removed.
    Stale = "stale";
    /// Proposals or reads that the leader cannot take now, a message that reaches a joining member too early, or a vote
    /// request that this member may not grant yet.
    Busy = "busy";
}

impl Refusal {
    /// Whether it happens among members that are all well.
    pub(crate) fn is_ordinary(self) -> bool {
        matches!(self, Self::Stale | Self::Busy)
    }
}

/// How many messages were refused since the start, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refusals([u64; Refusal::ALL.len()]);

impl Refusals {
    /// How many for this reason.
    pub fn of(&self, refusal: Refusal) -> u64 {
        self.0[refusal as usize]
    }

    pub(super) fn count(&mut self, refusal: Refusal) {
        self.0[refusal as usize] += 1;
    }
}

/// Fails with a reason unless something holds.
fn check(holds: bool, otherwise: Refusal) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(otherwise) }
}

impl Gate {
    /// Whether raft-rs may see this message.
    pub(super) fn admit(&self, message: &mut Message) -> Result<(), Refusal> {
        use MessageType::*;
        let kind = message.get_msg_type();
        self.check_sender(message)?;
        check_numbers(message)?;
        self.check_term(message)?;
        match kind {
            MsgAppend => self
                .check_leader(message)
                .and_then(|()| check_entries(message)),
            MsgHeartbeat => {
                self.check_leader(message)?;
                let is_current = message.term >= self.raft().term;
                check(
                    !is_current || message.commit <= self.last().0,
                    Refusal::Commit,
                )
            }
            MsgTimeoutNow => {
                let is_leaders = message.from == self.raft().leader_id;
                check(
                    is_leaders && message.term == self.raft().term,
                    Refusal::NotLeader,
                )?;
                check(self.may_campaign(), Refusal::Busy)
            }
            MsgRequestVote
            | MsgRequestPreVote
            | MsgRequestVoteResponse
            | MsgRequestPreVoteResponse => {
                // A leader that hands over has its successor campaign in the next term. Only that comes before the end
                // of its own.
                if message.term != self.raft().term + 1 {
                    message.context.clear();
                }
                check(!self.breaks_promise(message), Refusal::Busy)
            }
            MsgAppendResponse => self.check_answer(message),
            MsgHeartbeatResponse => Ok(()),
            MsgPropose => self.check_proposals(message),
            MsgReadIndex => {
                check(has_a_name(message), Refusal::Entries)?;
                let rounds = self.raft().read_only.pending_read_count();
                check(rounds < limits::READ_ROUNDS_MAX, Refusal::Busy)
            }
            MsgReadIndexResp => {
                self.check_leader(message)?;
                check(has_a_name(message), Refusal::Entries)
            }
            _ => Err(Refusal::Type),
        }
    }

    /// Whether a message is of a member, and for this one.
    pub(crate) fn hears(&self, message: &Message) -> bool {
        self.check_sender(message).is_ok()
    }

    fn check_sender(&self, message: &Message) -> Result<(), Refusal> {
        let raft = self.raft();
        check(message.to == raft.id, Refusal::Misdirected)?;
        let is_peer = message.from != INVALID_ID && message.from != raft.id;
        // The leader may have been removed a moment ago.
        let is_known = raft.prs().get(message.from).is_some()
            || message.from == raft.leader_id
            || self.connected.contains(&MemberId(message.from));
        check(is_peer, Refusal::Stranger)?;
        // A joining member does not know the other members until it has applied its own addition. The leader's first
        // messages arrive by POST /raft, before a stream is connected.
        let is_joining = raft.prs().get(raft.id).is_none();
        check(is_known || !is_joining, Refusal::Busy)?;
        check(is_known, Refusal::Stranger)
    }

    /// A later term ends that of the leader, so only those begin one who may: members with a vote. One that has got its
    /// vote without this member knowing is heard when there is no leader any more, which is soon if it leads.
    fn check_term(&self, message: &Message) -> Result<(), Refusal> {
        let raft = self.raft();
        let is_led = raft.state == StateRole::Leader
            || raft.leader_id != INVALID_ID && raft.election_elapsed < raft.election_timeout();
        let may_end_it = self.membership.is_voter(MemberId(message.from));
        check(
            message.term <= raft.term || may_end_it || !is_led,
            Refusal::NoVote,
        )
    }

    /// There is one leader in a term.
    fn check_leader(&self, message: &Message) -> Result<(), Refusal> {
        let raft = self.raft();
        let is_other =
            message.term == raft.term && ![INVALID_ID, message.from].contains(&raft.leader_id);
        check(!is_other, Refusal::NotLeader)
    }

    /// A follower has no more than its leader sent it, and never gives back what it has acknowledged. A rejection that
    /// says so was overtaken by an acknowledgement.
    fn check_answer(&self, message: &Message) -> Result<(), Refusal> {
        let raft = self.raft();
        if raft.state != StateRole::Leader || message.term != raft.term {
            return Ok(());
        }
        // raft-rs can ask for a snapshot in this way, and etcd does not understand it.
        check(message.request_snapshot == 0, Refusal::Type)?;
        check(message.index <= self.last().0, Refusal::Index)?;
        let Some(progress) = raft.prs().get(message.from) else {
            return Err(Refusal::Stale);
        };
        if !message.reject || progress.state == ProgressState::Replicate {
            return Ok(());
        }
        let mut matches = message.reject_hint;
        if message.log_term > 0 {
            matches = raft
                .raft_log
                .find_conflict_by_term(matches, message.log_term)
                .0;
        }
        check(
            message.index.min(matches.saturating_add(1)) > progress.matched,
            Refusal::Stale,
        )
    }

    /// One entry that cannot be applied would end every member, at each start again.
    fn check_proposals(&self, message: &Message) -> Result<(), Refusal> {
        check(!message.entries.is_empty(), Refusal::Entries)?;
        check(self.takes_proposals(), Refusal::Busy)?;
        if self.raft().state != StateRole::Leader {
            return Ok(());
        }
        let mut changes = 0;
        for entry in &message.entries {
            let is_readable = match entry.get_entry_type() {
                EntryType::EntryNormal => request::is_applicable(&entry.data),
                EntryType::EntryConfChange => ConfChange::decode(&entry.data).is_ok(),
                // etcd ends on them.
                EntryType::EntryConfChangeV2 => false,
            };
            check(is_readable, Refusal::Unreadable)?;
            changes += usize::from(entry.get_entry_type() == EntryType::EntryConfChange);
        }
        // raft-rs would put an empty entry in the place of a change that comes too early.
        check(
            changes == 0 || changes == 1 && !self.raft().has_pending_conf(),
            Refusal::Busy,
        )
    }
}

/// Terms and indices as they can be. A term of 0 makes a message one of this member itself to raft-rs; proposals and
/// reads are.
fn check_numbers(message: &Message) -> Result<(), Refusal> {
    let is_forwarded = matches!(
        message.get_msg_type(),
        MessageType::MsgPropose | MessageType::MsgReadIndex
    );
    let has_term = message.term > 0;
    check(has_term != is_forwarded, Refusal::Term)?;
    check(message.term <= limits::TERM_MAX, Refusal::Term)?;
    check(
        is_forwarded || message.log_term <= message.term,
        Refusal::Term,
    )?;
    let indices = [message.index, message.commit, message.reject_hint];
    check(
        indices.iter().all(|index| *index <= limits::INDEX_MAX),
        Refusal::Index,
    )
}

/// Entries of a leader: from the one behind `index` on, without gaps, their terms never falling.
fn check_entries(message: &Message) -> Result<(), Refusal> {
    let mut before = (message.index, message.log_term);
    for Entry { index, term, .. } in &message.entries {
        let follows = *index == before.0 + 1 && *term >= before.1 && *term <= message.term;
        check(follows, Refusal::Entries)?;
        before = (*index, *term);
    }
    Ok(())
}

fn has_a_name(message: &Message) -> bool {
    let [entry] = &*message.entries else {
        return false;
    };
    (1..=limits::ROUND_NAME_BYTES_MAX).contains(&entry.data.len())
}
