//! How the shell sends to other members.

use crate::core::{Core, Effect};
use crate::start::Links;
use crate::{metrics, wire};
use raft::eraftpb::{Message, MessageType};
use rusd_messages::peers::SendSnapshot;
use rusd_messages::{Index, MemberId, Term};

/// Joins adjacent sends, so that each connection is written once for them.
pub(crate) fn join_sends(effects: &mut Vec<Effect>) {
    effects.dedup_by(|later, earlier| match (earlier, later) {
        (Effect::Send(earlier), Effect::Send(later)) => {
            earlier.append(later);
            true
        }
        _ => false,
    });
}

/// Performs [`Effect::Send`]. What a full queue refuses is reported to the core.
pub(crate) fn send(mut messages: Vec<Message>, links: &Links, core: &mut Core) {
    metrics::PEER_MESSAGES_SENT.inc_by(messages.len() as u64);
    let is_snapshot = |message: &mut Message| message.get_msg_type() == MessageType::MsgSnapshot;
    for message in messages.extract_if(.., is_snapshot) {
        let member = MemberId(message.to);
        let wanted = SendSnapshot {
            member,
            term: Term(message.term),
            log_begins_after: Index(message.get_snapshot().get_metadata().index),
        };
        // Asked for again after the next heartbeat.
        if links.send_snapshot.tell(wanted).is_err() {
            core.snapshot_sent(member, false);
        }
    }
    let messages = messages.into_iter().map(wire::sent).collect();
    for member in links.outbox.post(messages) {
        core.unreachable(member);
    }
}
