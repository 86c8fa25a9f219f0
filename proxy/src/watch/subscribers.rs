//! The core of a feed: a watch hub, and the streams that subscribe to it.

use super::stream::Cursor;
use super::upstream::Upstream;
use crate::cluster::Caller;
use rusd_messages::MemoryBudget;
use rusd_messages::watch::{Sink, StreamId};
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_watch::{Hub, HubConfig};
use std::collections::{HashMap, HashSet};
use tonic::Status;

/// The hub has no clock here: periodic progress follows that of the cluster.
const NEVER_MS: u64 = u64::MAX / 4;

pub(crate) const REPLACED: &str = "the cluster was replaced or restored";

/// Fails unless a member has the history of a feed, up to its `position`.
pub fn has_reached(member: ResponseHeader, position: Option<ResponseHeader>) -> Result<(), Status> {
    match position {
        Some(it) if it.cluster_id != member.cluster_id || it.revision > member.revision => {
            Err(Status::unavailable(REPLACED))
        }
        _ => Ok(()),
    }
}

pub struct Subscribers {
    pub hub: Hub,
    budget: &'static MemoryBudget,
    /// The cluster, member and term of the watch on the cluster. None while the hub has no revisions.
    pub header: Option<ResponseHeader>,
    /// The number of the watch on the cluster, or of its last notice of sign-outs. A new subscriber needs a check that
    /// began after that.
    pub upstream: u64,
    /// The responses of that watch that the hub has.
    pub(super) cursor: Cursor,
    callers: HashMap<StreamId, Caller>,
    /// Why streams were evicted, until they leave.
    evicted: HashMap<StreamId, Status>,
    /// Streams that want progress, each with the lowest revision that it can use.
    pub progress_wanted: HashMap<StreamId, i64>,
}

impl Subscribers {
    pub fn new(budget: &'static MemoryBudget) -> Self {
        Self {
            hub: Hub::new(HubConfig {
                apart_revisions: 0,
                watches_bytes: usize::MAX,
                unread_bytes: budget.clients.unread_events,
                ..HubConfig::new(NEVER_MS, 0)
            }),
            budget,
            header: None,
            upstream: 0,
            cursor: Cursor::default(),
            callers: HashMap::new(),
            evicted: HashMap::new(),
            progress_wanted: HashMap::new(),
        }
    }

    pub fn join(&mut self, id: StreamId, caller: Caller, sink: Sink) {
        self.callers.insert(id, caller);
        self.hub.open(id, sink, 0);
    }

    /// Returns why the stream was evicted, if it was.
    pub fn leave(&mut self, id: StreamId) -> Option<Status> {
        self.hub.close(id);
        self.callers.remove(&id);
        self.progress_wanted.remove(&id);
        self.evicted.remove(&id)
    }

    /// Ends the chosen streams, after what they have been sent.
    pub fn evict(&mut self, error: &Status, choose: impl Fn(&Hub, StreamId, &Caller) -> bool) {
        let chosen = self
            .callers
            .iter()
            .filter(|(id, caller)| choose(&self.hub, **id, caller));
        let chosen: Vec<_> = chosen.map(|(id, _)| *id).collect();
        for id in chosen {
            self.leave(id);
            self.evicted.insert(id, error.clone());
        }
    }

    /// Ends all streams and forgets all revisions.
    pub fn reset(&mut self, error: &Status) {
        self.evict(error, |_, _, _| true);
        (self.hub, self.header) = (Self::new(self.budget).hub, None);
    }

    pub fn callers(&self) -> HashSet<Caller> {
        self.callers.values().cloned().collect()
    }

    /// A caller that waits for history.
    pub(crate) fn caller_behind(&self) -> Option<Caller> {
        self.callers
            .iter()
            .find(|(id, _)| self.hub.needs_history(**id))
            .map(|(_, caller)| caller.clone())
    }

    /// Whose revisions the hub has, and the newest of them.
    pub fn position(&self) -> Option<ResponseHeader> {
        let revision = self.hub.revision();
        self.header.map(|it| ResponseHeader { revision, ..it })
    }

    /// Takes a member as a source of events, unless it is of another cluster. Those through `revision` are history.
    pub fn accept(&mut self, member: ResponseHeader, revision: i64) -> Result<(), Status> {
        if self.header.get_or_insert(member).cluster_id != member.cluster_id {
            return Err(Status::unavailable(REPLACED));
        }
        self.hub.lagged(revision);
        Ok(())
    }

    /// Takes a new watch on the cluster as the source of events.
    pub(super) fn follow(&mut self, upstream: &Upstream) -> Result<(), Status> {
        self.accept(upstream.header, upstream.through)?;
        self.cursor = upstream.watch.cursor();
        Ok(())
    }

    /// How far a stream has read the watch on the cluster. None if it lacks anything that the hub has.
    pub(super) fn cursor_of(&self, id: StreamId) -> Option<Cursor> {
        self.hub.is_drained(id).then(|| self.cursor.clone())
    }

    pub(crate) fn progress_received(&mut self) {
        let revision = self.hub.revision();
        for (id, _) in self.progress_wanted.extract_if(|_, it| *it <= revision) {
            self.hub.answer_progress(id);
        }
    }
}
