//! What a batch of entries owes to others, in the one right order.
//!
//! ```text
//!   Members       \  first: a linearizable read that is woken next may look at the members or ask the lease timer
//!   Leases        /
//!   Published     wakes those reads; callers and watchers who hear of a change find it counted in the gauges
//!   Applied       before the replies: Raft goes on while callers wake up
//!   ConfApplied   \  before the replies: what a caller asks Raft, compactor or hub after its answer, they answer
//!   AccessChanged  | knowing of its change
//!   Compacted      |
//!   Committed     /
//!   Replies, and to the readers what they are to complete
//!   Write         last: nobody waits for the engine
//! ```
//!
//! The newest view has the batch before any of them is performed. The core itself puts the first four before the
//! rest, and `Write` behind it.

use super::Effect;
use super::hub::Hub;
use rusd_messages::Reply;
use rusd_messages::cells::watch_demand::KeySpan;
use rusd_messages::compactor::CompactionPending;
use rusd_messages::lease::LeaseChange;
use rusd_messages::members::AlarmChange;
use rusd_messages::raft::ConfApplied;
use rusd_messages::reader::Read;
use rusd_messages::watch::{Compacted, RevisionEvents};
use rusd_proto::ApplyResult;
use rusd_storage::CompactionHash;

/// A revision whose events are not made, and the revisions of the batch before it.
pub(super) struct BulkRevision {
    pub(super) newest_before: Option<i64>,
    pub(super) before: Option<Vec<RevisionEvents>>,
    pub(super) span: KeySpan,
}

pub(super) struct Outbox {
    pub(super) members_changed: bool,
    pub(super) access_changed: bool,
    pub(super) alarms: Vec<AlarmChange>,
    pub(super) leases: Vec<LeaseChange>,
    pub(super) conf_changes: Vec<ConfApplied>,
    pub(super) hash: Option<CompactionHash>,
    pub(super) compacted: Option<i64>,
    pub(super) newest_revision: Option<i64>,
    /// The events of each revision, from the oldest on; None if nobody watches.
    pub(super) revisions: Option<Vec<RevisionEvents>>,
    /// The memory that all events of the batch hold.
    pub(super) event_bytes: usize,
    /// Each revision with bulk deletes. `newest_revision` and `revisions` have what came after the last one.
    pub(super) bulk: Vec<BulkRevision>,
    pub(super) replies: Vec<(Reply<ApplyResult>, ApplyResult)>,
    /// Replies that are not complete.
    pub(super) unread: Vec<Read>,
}

impl Outbox {
    pub(super) fn new(with_events: bool) -> Self {
        Self {
            members_changed: false,
            access_changed: false,
            alarms: Vec::new(),
            leases: Vec::new(),
            conf_changes: Vec::new(),
            hash: None,
            compacted: None,
            newest_revision: None,
            revisions: with_events.then(Vec::new),
            event_bytes: 0,
            bulk: Vec::new(),
            replies: Vec::new(),
            unread: Vec::new(),
        }
    }

    pub(super) fn empty_into(self, hub: &mut Hub, effects: &mut Vec<Effect>) {
        effects.extend(self.conf_changes.into_iter().map(Effect::ConfApplied));
        effects.extend(self.hash.map(Effect::Hash));
        if self.access_changed {
            effects.push(Effect::AccessChanged);
        }
        if let Some(revision) = self.compacted {
            effects.push(Effect::Compacted(Compacted { revision }));
            effects.push(Effect::CompactionPending(CompactionPending { revision }));
        }
        for bulk in self.bulk {
            if let Some(newest) = bulk.newest_before {
                hub.tell(newest, bulk.before, effects);
            }
            hub.tell_span(bulk.span, effects);
        }
        if let Some(newest) = self.newest_revision {
            hub.tell(newest, self.revisions, effects);
        }
        if !self.replies.is_empty() {
            effects.push(Effect::Replies(self.replies));
        }
        effects.extend(self.unread.into_iter().map(Effect::Read));
    }
}
