//! What the connections to all peers share.

use super::handshake::{self, Identity};
use arc_swap::ArcSwap;
use http::HeaderMap;
use rusd_messages::cells::connections::Connections;
use rusd_messages::{Clock, MemberId, MemoryBudget, Published};
use std::sync::Arc;
use std::time::Duration;

/// A message may be under way by itself when the first stream stands.
const OVERLAP_MS: u64 = 1_000;

/// What all remotes share.
#[derive(Clone, Debug)]
pub struct Shared {
    /// What this member says of itself.
    pub identity: Arc<Identity>,
    /// What the applied state says of all.
    pub published: Arc<ArcSwap<Published>>,
    /// With whom this member is connected, for others to read.
    pub connections: Arc<Connections>,
    /// The clock that says since when.
    pub clock: Clock,
    /// The bounds of its queues and buffers.
    pub budget: &'static MemoryBudget,
    /// How long a connection may take to be made: a second and an election timeout.
    pub dial_timeout: Duration,
    /// How long a question may take to be answered: as long as any request.
    pub answer_timeout: Duration,
}

impl Shared {
    /// The headers of a request to a peer. They have the peer URLs that the membership lists for this member, because
    /// a member may restart without `--initial-advertise-peer-urls`.
    pub(super) fn request_headers(&self, to: MemberId) -> HeaderMap {
        let mut headers = self.identity.of_request(to);
        let published = self.published.load();
        let mut members = published.members.iter();
        let own = members.find(|member| member.id == self.identity.member.0);
        let urls = own.and_then(|own| own.peer_ur_ls.join(",").parse().ok());
        if let Some(urls) = urls {
            headers.insert(handshake::PEER_URLS, urls);
        }
        headers.extend(
            self.connections
                .history()
                .map(|it| (handshake::HISTORY, it.into())),
        );
        headers
    }

    /// Refuses a sender of another history, if both are known.
    pub(super) fn check_history(&self, headers: &HeaderMap) -> Result<(), handshake::Refusal> {
        match self
            .connections
            .history()
            .zip(headers.get(handshake::HISTORY))
        {
            Some((own, theirs)) if *theirs != own.to_string() => Err(handshake::OTHER_HISTORY),
            _ => Ok(()),
        }
    }

    /// Whether what a member says comes on streams that this one has dialled.
    pub fn hears_streams_of(&self, member: MemberId) -> bool {
        let connection = self.connections.get(member);
        connection.is_some_and(|stands| stands.since_ms + OVERLAP_MS < self.clock.now_ms())
    }
}
