//! Messages as members send them, and as raft-rs has them.
//!
//! The bytes of entries are shared, not copied. The fields that raft-rs has in addition to etcd's raft are not sent: a
//! priority would break the stream to a member of etcd 3.6 (PP-67). But a voter learns of a removal from the term of a
//! vote's commit index. So that term travels in a field that the vote does not use, and that etcd ignores there.

use protobuf::ProtobufEnum;
use raft::eraftpb;
use rusd_proto::raftpb::{ConfState, Entry, Message, Snapshot, SnapshotMetadata};

/// Exchanges the `commit_term` of a vote with the field that carries it on the wire.
fn swap_commit_term(message: &mut eraftpb::Message) {
    use eraftpb::MessageType::*;
    let carrier = match message.msg_type {
        MsgRequestVote | MsgRequestPreVote => &mut message.reject_hint,
        MsgRequestVoteResponse | MsgRequestPreVoteResponse => &mut message.log_term,
        _ => return,
    };
    std::mem::swap(carrier, &mut message.commit_term);
}

/// A message of raft-rs for another member.
pub fn sent(mut message: eraftpb::Message) -> Message {
    swap_commit_term(&mut message);
    let snapshot = message.has_snapshot().then(|| message.take_snapshot());
    Message {
        r#type: message.get_msg_type().value(),
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.take_entries().into_iter().map(entry_sent).collect(),
        commit: message.commit,
        snapshot: snapshot.map(snapshot_sent),
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context,
    }
}

fn entry_sent(entry: eraftpb::Entry) -> Entry {
    Entry {
        r#type: entry.get_entry_type().value(),
        term: entry.term,
        index: entry.index,
        data: entry.data,
    }
}

fn snapshot_sent(mut snapshot: eraftpb::Snapshot) -> Snapshot {
    let mut metadata = snapshot.take_metadata();
    let conf = metadata.take_conf_state();
    Snapshot {
        data: snapshot.data,
        metadata: Some(SnapshotMetadata {
            conf_state: Some(ConfState {
                voters: conf.voters,
                learners: conf.learners,
                ..ConfState::default()
            }),
            index: metadata.index,
            term: metadata.term,
        }),
    }
}

/// A message of another member for raft-rs; None if it is of a kind, or has an entry of a kind, that raft-rs does not
/// know.
pub fn received(message: Message) -> Option<eraftpb::Message> {
    let mut out = eraftpb::Message::default();
    out.set_msg_type(eraftpb::MessageType::from_i32(message.r#type)?);
    out.to = message.to;
    out.from = message.from;
    out.term = message.term;
    out.log_term = message.log_term;
    out.index = message.index;
    let entries: Option<Vec<_>> = message.entries.into_iter().map(entry_received).collect();
    out.set_entries(entries?.into());
    out.commit = message.commit;
    if let Some(snapshot) = message.snapshot {
        out.set_snapshot(snapshot_received(snapshot));
    }
    out.reject = message.reject;
    out.reject_hint = message.reject_hint;
    out.context = message.context;
    swap_commit_term(&mut out);
    Some(out)
}

fn entry_received(entry: Entry) -> Option<eraftpb::Entry> {
    let mut out = eraftpb::Entry {
        term: entry.term,
        index: entry.index,
        data: entry.data,
        ..eraftpb::Entry::default()
    };
    out.set_entry_type(eraftpb::EntryType::from_i32(entry.r#type)?);
    Some(out)
}

fn snapshot_received(snapshot: Snapshot) -> eraftpb::Snapshot {
    let metadata = snapshot.metadata.unwrap_or_default();
    let conf = metadata.conf_state.unwrap_or_default();
    let mut out = eraftpb::Snapshot {
        data: snapshot.data,
        ..eraftpb::Snapshot::default()
    };
    let head = out.mut_metadata();
    head.index = metadata.index;
    head.term = metadata.term;
    head.mut_conf_state().voters = conf.voters;
    head.mut_conf_state().learners = conf.learners;
    out
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use rusd_proto::raftpb::{EntryType, MessageType};

    #[test]
    fn pp_68_a_message_comes_through_whole_and_an_unknown_one_not_at_all() {
        let message = Message {
            r#type: MessageType::MsgSnap as i32,
            to: 1,
            from: 2,
            term: 3,
            log_term: 4,
            index: 5,
            entries: vec![Entry {
                r#type: EntryType::EntryConfChange as i32,
                term: 6,
                index: 7,
                data: "data".into(),
            }],
            commit: 8,
            snapshot: Some(Snapshot {
                data: "2".into(),
                metadata: Some(SnapshotMetadata {
                    conf_state: Some(ConfState {
                        voters: vec![1, 2],
                        learners: vec![3],
                        ..ConfState::default()
                    }),
                    index: 9,
                    term: 10,
                }),
            }),
            reject: true,
            reject_hint: 11,
            context: "context".into(),
        };
        assert_eq!(sent(received(message.clone()).unwrap()), message);
        let unknown = Message {
            r#type: 22,
            ..message
        };
        assert_eq!(received(unknown), None);
    }

    #[test]
    fn a_vote_keeps_the_term_of_its_commit_index() {
        use eraftpb::MessageType::*;
        for (kind, log_term, reject_hint) in [
            (MsgRequestVote, 5, 0),
            (MsgRequestPreVote, 5, 0),
            (MsgRequestVoteResponse, 0, 77),
            (MsgRequestPreVoteResponse, 0, 0),
        ] {
            let vote = eraftpb::Message {
                msg_type: kind,
                commit: 9,
                commit_term: 4,
                log_term,
                reject_hint,
                ..eraftpb::Message::default()
            };
            assert_eq!(received(sent(vote.clone())), Some(vote));
        }
    }
}
