//! Stores the intended members of `--auto-membership`. No other entry depends on them.
//!
//! A change is an `auth_status` request, followed by a `rusdpb.MembershipEntry`. etcd and earlier releases apply such
//! an entry without effect. The record is in the meta tree, whose unknown keys those releases ignore, and in no digest.
//! A member that has missed a change therefore stays consistent, and takes the next one.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use prost::Message;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::rusdpb::{MembershipEntry, MembershipIntent};
use rusd_proto::{ApplyReply, Code};
use rusd_storage::engine::{Engine, Tree, WriteBatch};

use super::{Applied, StateMachine};
use crate::error::StateError;

/// The key of the `rusdpb.MembershipIntent` in the meta tree.
pub const RECORD: &[u8] = b"membership";

/// The published intent. Writer: the state machine, before it publishes the members.
pub type IntentView = Arc<ArcSwapOption<MembershipIntent>>;

/// The request that carries an intent, and the bytes to append to its encoding.
pub fn entry(intent: MembershipIntent) -> (InternalRaftRequest, Vec<u8>) {
    let carrier = InternalRaftRequest {
        auth_status: Some(pb::AuthStatusRequest {}),
        ..InternalRaftRequest::default()
    };
    (
        carrier,
        MembershipEntry {
            intent: Some(intent),
        }
        .encode_to_vec(),
    )
}

/// A restore and a forced recovery begin a new history.
pub fn erase(batch: &mut WriteBatch) {
    batch.delete(Tree::Meta.key(RECORD));
}

pub(super) fn load(engine: &dyn Engine) -> Result<IntentView, StateError> {
    let stored = engine.get(&Tree::Meta.key(RECORD))?;
    let intent = stored
        .map(|it| MembershipIntent::decode(&it[..]))
        .transpose();
    let intent = intent.map_err(|error| StateError::Damaged {
        tree: "meta",
        reason: format!("intended members: {error}"),
    })?;
    Ok(Arc::new(ArcSwapOption::from_pointee(intent)))
}

impl StateMachine {
    /// Where other threads read the intended members.
    pub fn intent_view(&self) -> IntentView {
        self.intent.clone()
    }

    /// None if the entry has no intent. Only members propose one, so neither auth nor an alarm blocks it.
    pub(super) fn apply_intent(&mut self, data: &[u8]) -> Option<Applied> {
        let intent = MembershipEntry::decode(data).ok()?.intent?;
        if self
            .intent
            .load()
            .as_ref()
            .is_some_and(|it| it.version >= intent.version)
        {
            let text = "the intended members have just changed: try again";
            return Some(Applied::error(crate::policy::error(
                Code::Unavailable,
                text,
            )));
        }
        self.store
            .batch()
            .put(Tree::Meta.key(RECORD), intent.encode_to_vec());
        self.intent.store(Some(Arc::new(intent)));
        Some(Applied::reply(ApplyReply::Done))
    }

    pub(super) fn forget_intent(&mut self) {
        if self.intent.swap(None).is_some() {
            erase(self.store.batch());
        }
    }

    pub(super) fn succeed_intent(&mut self, older: &Self) {
        older.intent.store(self.intent.load_full());
        self.intent = older.intent_view();
    }
}
