//! The core of a feed: a watch hub, and the streams that subscribe to it.

use crate::cluster::Caller;
use rusd_messages::watch::{Sink, StreamId, StreamRequest};
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_watch::{Hub, HubConfig};
use std::collections::{HashMap, HashSet};
use tonic::Status;

/// The hub has no clock here: periodic progress follows that of the cluster.
const NEVER_MS: u64 = u64::MAX / 4;

pub struct Subscribers {
    pub hub: Hub,
    /// The cluster, member and term of the watch on the cluster.
    pub header: ResponseHeader,
    /// Whose revisions the hub has. None if it has none.
    pub cluster_id: Option<u64>,
    /// Whether that watch is open. New watchers wait for it, unless there is no quorum.
    is_connected: bool,
    callers: HashMap<StreamId, Caller>,
    /// A stream creates one watcher at a time.
    creating: HashMap<StreamId, StreamRequest>,
    /// Why streams were evicted, until they leave.
    evicted: HashMap<StreamId, Status>,
    /// Streams that want progress, each with the lowest revision that it can use.
    progress_wanted: HashMap<StreamId, i64>,
    /// Those for which the cluster has been asked.
    progress_asked: HashMap<StreamId, i64>,
}

fn new_hub() -> Hub {
    Hub::new(HubConfig {
        apart_revisions: 0,
        watches_bytes: usize::MAX,
        ..HubConfig::new(NEVER_MS, 0)
    })
}

impl Subscribers {
    pub fn new() -> Self {
        Self {
            hub: new_hub(),
            header: ResponseHeader::default(),
            cluster_id: None,
            is_connected: false,
            callers: HashMap::new(),
            creating: HashMap::new(),
            evicted: HashMap::new(),
            progress_wanted: HashMap::new(),
            progress_asked: HashMap::new(),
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
        self.creating.remove(&id);
        self.progress_wanted.remove(&id);
        self.progress_asked.remove(&id);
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
        (self.hub, self.cluster_id) = (new_hub(), None);
    }

    pub fn callers(&self) -> HashSet<Caller> {
        self.callers.values().cloned().collect()
    }

    /// A caller that waits for history.
    pub fn caller_behind(&self) -> Option<Caller> {
        self.callers
            .iter()
            .find(|(id, _)| self.hub.needs_history(**id))
            .map(|(_, caller)| caller.clone())
    }

    /// `local` is the header of a verdict that was given without a quorum. History through its revision can be read.
    pub fn create(&mut self, id: StreamId, request: StreamRequest, local: Option<ResponseHeader>) {
        if !self.is_connected {
            let Some(header) =
                local.filter(|it| self.cluster_id.is_none_or(|id| id == it.cluster_id))
            else {
                return drop(self.creating.insert(id, request));
            };
            self.reached(header, header.revision);
        }
        self.hub.request(id, request);
    }

    fn reached(&mut self, header: ResponseHeader, revision: i64) {
        (self.cluster_id, self.header) = (Some(header.cluster_id), header);
        self.hub.lagged(revision);
    }

    /// The watch on the cluster has the events after `through`.
    pub fn connected(&mut self, header: ResponseHeader, through: i64) {
        self.is_connected = true;
        self.reached(header, through);
        for (id, request) in std::mem::take(&mut self.creating) {
            self.hub.request(id, request);
        }
    }

    pub fn disconnected(&mut self) {
        self.is_connected = false;
    }

    pub fn want_progress(&mut self, id: StreamId, at_least: i64) {
        self.progress_wanted.insert(id, at_least);
    }

    /// Whether a stream waits for progress that the cluster has been asked for.
    pub fn awaits_progress(&self) -> bool {
        !self.progress_asked.is_empty()
    }

    /// Whether a stream waits for the next request to the cluster.
    pub fn wants_progress(&self) -> bool {
        !self.progress_wanted.is_empty()
    }

    pub fn progress_requested(&mut self) {
        self.progress_asked.extend(self.progress_wanted.drain());
    }

    pub fn progress_received(&mut self) {
        let revision = self.hub.revision();
        for (id, _) in self
            .progress_asked
            .extract_if(|_, at_least| *at_least <= revision)
        {
            self.hub.answer_progress(id);
        }
    }
}
