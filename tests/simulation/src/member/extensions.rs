//! Early apply, receipts and bound proposals: what the node does for them, their faults, and their injected bugs.

use super::{Disks, Process};
use crate::host::Host;
use crate::planted::Planted;
use raft::eraftpb::MessageType;
use rusd_messages::Index;
use rusd_messages::mvcc::{CommittedEntry, EntryKind};
use rusd_raft::PeerMessage;

/// Whether a new process announces rusd. Some do not, as etcd.
pub(super) fn draw_is_rusd(host: &mut Host) -> bool {
    host.random.percent(92)
}

/// Sees each message that arrives.
pub(super) fn receive(message: &mut PeerMessage, host: &mut Host) {
    if message.get_msg_type() == MessageType::MsgPropose && message.term > 0 {
        host.tally.count("bound proposals");
        if host.has(Planted::BindingIgnored) {
            (message.term, message.log_term) = (0, 0);
        }
    } else if &message.context[..] == b"receipt" {
        host.tally.count("receipts");
        if host.has(Planted::ReceiptTakenForAck) {
            message.set_msg_type(MessageType::MsgAppendResponse);
            message.index = message.reject_hint;
        }
    }
}

/// These points are passed often, so a crash at them is rarer than at others.
pub(super) fn may_crash(point: &'static str, host: &mut Host) {
    if host.random.percent(4) {
        host.may_crash(point);
    }
}

/// The same for the points around a held batch, which are passed less often.
pub(super) fn may_crash_at_batch(point: &'static str, host: &mut Host) {
    if host.random.percent(20) {
        host.may_crash(point);
    }
}

/// Whether the log on disk lacks this entry.
pub(super) fn is_unsynced(entry: &CommittedEntry, disks: &Disks) -> bool {
    let is_unsynced = disks.log.term(entry.index.0) != Some(entry.term.0);
    assert!(
        !is_unsynced || entry.kind == EntryKind::Request,
        "the membership change {} is applied before it is durable",
        entry.index
    );
    is_unsynced
}

impl Process {
    /// Whether the engine writer waits for the sync of an entry.
    pub(super) fn awaits_log(&self, awaited: Option<Index>, host: &Host) -> bool {
        awaited.is_some_and(|it| !self.status.raft.synced.covers(it))
            && !host.has(Planted::StoredAheadOfLog)
    }
}
