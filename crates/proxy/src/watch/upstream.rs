//! One watch on the cluster, read as whole revisions.

use super::Topic;
use crate::cluster::{Call, Caller, Cluster};
use crate::namespace::Namespace;
use crate::{methods, wire};
use bytes::Bytes;
use prost::Message;
use rusd_messages::watch::{Event, RevisionEvents};
use rusd_proto::etcdserverpb::watch_request::RequestUnion;
use rusd_proto::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use rusd_proto::mvccpb;
use std::collections::VecDeque;
use tonic::Status;

/// The cluster has matched and filtered the events. So in a feed's hub, all events and watchers have this key.
pub const HUB_KEY: Bytes = Bytes::from_static(b"*");

/// What a response was.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Received {
    Events { bytes: usize },
    PeriodicProgress,
    RequestedProgress,
    Compaction,
}

pub struct Upstream {
    pub call: Call,
    namespace: Option<Namespace>,
    /// That of the latest response.
    pub header: ResponseHeader,
    /// Whole revisions, for the owner to take.
    pub revisions: VecDeque<RevisionEvents>,
    /// All events through this revision have been received.
    pub through: i64,
    /// Set if compaction has ended the watch.
    pub compacted: Option<i64>,
    /// The revision whose events may continue in the next fragment.
    partial: (i64, Vec<Event>),
}

fn request(union: RequestUnion) -> Bytes {
    wire::encode(&WatchRequest {
        request_union: Some(union),
    })
}

async fn response(call: &mut Call) -> Result<WatchResponse, Status> {
    wire::decode(
        &call
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("the member ended the watch stream"))?,
    )
}

async fn create(
    cluster: &Cluster,
    topic: &Topic,
    caller: &Caller,
    start_revision: i64,
) -> Result<(WatchResponse, Call), Status> {
    let Topic {
        key,
        range_end,
        prev_kv,
        filters,
    } = topic.clone();
    let create = WatchCreateRequest {
        key,
        range_end,
        prev_kv,
        filters,
        start_revision,
        progress_notify: true,
        fragment: true,
        watch_id: 0,
    };
    // A member that is cut off from its leader then ends the stream.
    let caller = caller.with_leader();
    let create = request(RequestUnion::CreateRequest(create));
    let call = cluster.first_call(methods::WATCH, &caller, &create, false);
    let mut call = call.await?;
    Ok((response(&mut call).await?, call))
}

/// The revision of a marshalled event.
pub fn revision_of(event: &Bytes) -> Result<i64, Status> {
    let event: mvccpb::Event = wire::unmarshal(event.clone())?;
    Ok(wire::unmarshal::<mvccpb::KeyValue>(event.kv)?.mod_revision)
}

impl Upstream {
    /// Tries each member until one is available. A refusal is an error with the member's reason.
    pub async fn open(
        cluster: &Cluster,
        namespace: Option<Namespace>,
        topic: &Topic,
        caller: &Caller,
        start: i64,
    ) -> Result<Self, Status> {
        let (created, call) = create(cluster, topic, caller, start).await?;
        if created.canceled {
            return Err(Status::failed_precondition(created.cancel_reason));
        }
        let header = created.header.unwrap_or_default();
        let through = if start == 0 {
            header.revision
        } else {
            start - 1
        };
        Ok(Self {
            call,
            namespace,
            header,
            revisions: VecDeque::new(),
            through,
            compacted: None,
            partial: (0, Vec::new()),
        })
    }

    pub async fn refusal_header(
        cluster: &Cluster,
        topic: &Topic,
        caller: &Caller,
    ) -> Option<ResponseHeader> {
        create(cluster, topic, caller, 0).await.ok()?.0.header
    }

    /// The member ignores this while the watch is behind.
    pub fn request_progress(&mut self) {
        self.call.send(
            request(RequestUnion::ProgressRequest(WatchProgressRequest {})),
            false,
        );
    }

    /// Reads one response. The future may be dropped without losing it.
    pub async fn receive(&mut self) -> Result<Received, Status> {
        let response = response(&mut self.call).await?;
        if response.compact_revision > 0 {
            self.compacted = Some(response.compact_revision);
            return Ok(Received::Compaction);
        }
        if response.canceled {
            return Err(Status::unavailable(format!(
                "the member cancelled the watch: {}",
                response.cancel_reason
            )));
        }
        self.header = response.header.unwrap_or_default();
        let continues_fragment = !self.partial.1.is_empty();
        if response.events.is_empty() && !response.fragment && !continues_fragment {
            self.through = self.through.max(self.header.revision);
            return Ok(match response.watch_id {
                -1 => Received::RequestedProgress,
                _ => Received::PeriodicProgress,
            });
        }
        for event in &response.events {
            self.push(event)?;
        }
        if !response.fragment {
            self.finish_revision();
        }
        Ok(Received::Events {
            bytes: response.events.iter().map(Bytes::len).sum(),
        })
    }

    fn push(&mut self, marshalled: &Bytes) -> Result<(), Status> {
        let revision = revision_of(marshalled)?;
        if revision != self.partial.0 {
            self.finish_revision();
            self.partial.0 = revision;
        }
        let encoded = match &self.namespace {
            // A slice would keep the whole network buffer alive.
            None => Bytes::copy_from_slice(marshalled),
            Some(namespace) => {
                let mut event: mvccpb::Event = wire::unmarshal(marshalled.clone())?;
                namespace.strip_record(&mut event.kv)?;
                namespace.strip_record(&mut event.prev_kv)?;
                event.encode_to_vec().into()
            }
        };
        self.partial.1.push(Event {
            key: HUB_KEY,
            deleted: false,
            encoded,
            encoded_with_previous: None,
        });
        Ok(())
    }

    fn finish_revision(&mut self) {
        let (revision, events) = std::mem::take(&mut self.partial);
        if !events.is_empty() && revision > self.through {
            self.through = revision;
            self.revisions.push_back(RevisionEvents {
                revision,
                with_previous: false,
                events: events.into(),
            });
        }
    }
}
