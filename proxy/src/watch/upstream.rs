//! One watch on the cluster, read as whole revisions.

use super::Access;
use super::stream::{ALL, Route, Watch};
use crate::cluster::{ATTEMPT_TIMEOUT, within};
use crate::namespace::Namespace;
use crate::wire;
use bytes::Bytes;
use prost::Message;
use rusd_messages::watch::pieces::revision_of;
use rusd_messages::watch::{Event, RevisionEvents, SIGN_OUTS_WATCH_ID};
use rusd_proto::etcdserverpb::ResponseHeader;
use rusd_proto::mvccpb;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use tonic::Status;

/// The cluster has matched and filtered the events. So in a feed's hub, all events and watchers have this key.
pub(crate) const HUB_KEY: Bytes = Bytes::from_static(b"*");

/// What a response was.
#[derive(PartialEq, Eq)]
pub enum Received {
    Events {
        bytes: usize,
    },
    PeriodicProgress,
    RequestedProgress,
    /// It has ended the watch.
    Compaction(i64),
    /// The numbers of tokens that must get no later event, separated by commas.
    SignOuts(String),
}

pub struct Upstream {
    pub watch: Watch,
    /// Its place among the watches that members have created, from 1.
    pub number: u64,
    namespace: Option<Namespace>,
    /// That of the latest response.
    pub header: ResponseHeader,
    /// Whole revisions, for the owner to take.
    pub revisions: VecDeque<RevisionEvents>,
    /// All events through this revision have been received.
    pub through: i64,
    /// The revision whose events may continue in the next fragment.
    partial: (i64, Vec<Event>),
}

impl Upstream {
    /// Waits for the confirmation. A refusal is an error with the member's reason.
    pub(super) async fn open(access: Access<'_>, route: Route, start: i64) -> Result<Self, Status> {
        let mut watch = access.watch(route, start);
        let created = within(2 * ATTEMPT_TIMEOUT, watch.next()).await?;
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
            watch,
            number: access.watches.created.fetch_add(1, Ordering::SeqCst) + 1,
            namespace: access.watches.namespace.clone(),
            header,
            revisions: VecDeque::new(),
            through,
            partial: (0, Vec::new()),
        })
    }

    /// Reads one response. The future may be dropped without losing it.
    pub async fn receive(&mut self) -> Result<Received, Status> {
        let response = self.watch.next().await?;
        if response.watch_id == SIGN_OUTS_WATCH_ID {
            return Ok(Received::SignOuts(response.cancel_reason));
        }
        if response.compact_revision > 0 {
            return Ok(Received::Compaction(response.compact_revision));
        }
        if response.canceled {
            return Err(Status::unavailable(format!(
                "the member cancelled the watch: {}",
                response.cancel_reason
            )));
        }
        self.header = response.header.unwrap_or_default();
        let continues_fragment = !self.partial.1.is_empty();
        if response.watch_id == ALL
            || (response.events.is_empty() && !response.fragment && !continues_fragment)
        {
            self.through = self.through.max(self.header.revision);
            return Ok(match response.watch_id {
                ALL => Received::RequestedProgress,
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
        let malformed = || Status::internal("a member sent a malformed watch event");
        let revision = revision_of(marshalled).ok_or_else(malformed)?;
        if revision != self.partial.0 {
            self.finish_revision();
            self.partial.0 = revision;
        }
        let mut event: mvccpb::Event = wire::unmarshal(marshalled.clone())?;
        if let Some(namespace) = &self.namespace {
            namespace.strip_record(&mut event.kv)?;
            namespace.strip_record(&mut event.prev_kv)?;
        }
        // A slice of the response would keep the whole network buffer alive.
        let whole = Bytes::from(event.encode_to_vec());
        // The previous record is the last field, so both forms share a buffer.
        let has_previous = !std::mem::take(&mut event.prev_kv).is_empty();
        self.partial.1.push(Event {
            key: HUB_KEY,
            deleted: false,
            encoded: whole.slice(..event.encoded_len()),
            encoded_with_previous: has_previous.then_some(whole),
        });
        Ok(())
    }

    fn finish_revision(&mut self) {
        let (revision, events) = std::mem::take(&mut self.partial);
        if !events.is_empty() && revision > self.through {
            self.through = revision;
            self.revisions.push_back(RevisionEvents {
                revision,
                with_previous: true,
                events: events.into(),
            });
        }
    }
}
