//! What the connections to all peers share.

use super::dial;
use super::handshake::{self, Identity};
use super::position::Position;
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use http::{HeaderMap, Method};
use rusd_messages::cells::connections::Connections;
use rusd_messages::{Clock, MemberId, MemoryBudget, Published};
use rusd_settings::EtcdUrl;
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

/// The most URLs of one peer that are probed.
const PROBED_URLS_MAX: usize = 16;

impl Shared {
    /// Probes all URLs at once, and yields the headers of each response as it arrives.
    pub(super) fn probe_all<'a>(
        &'a self,
        urls: &'a [EtcdUrl],
        headers: &'a HeaderMap,
    ) -> impl Stream<Item = HeaderMap> + Unpin + 'a {
        let probes = urls
            .iter()
            .take(PROBED_URLS_MAX)
            .map(move |url| self.probe(url, headers.clone()));
        FuturesUnordered::from_iter(probes).filter_map(std::future::ready)
    }

    async fn probe(&self, url: &EtcdUrl, headers: HeaderMap) -> Option<HeaderMap> {
        let request = dial::compose(headers, url, Method::GET, dial::PROBE_PATH, Bytes::new());
        let response = dial::request(
            &self.identity.connector,
            url,
            request.ok()?,
            self.dial_timeout,
        );
        Some(response.await.ok()?.into_parts().0.headers)
    }

    /// Whether a process may have this member's history. An unknown one may be any.
    pub(super) fn may_share_history(&self, theirs: &Position) -> bool {
        let histories = theirs.history.zip(self.connections.history());
        histories.is_none_or(|(theirs, own)| theirs == own)
    }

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
    pub(crate) fn hears_streams_of(&self, member: MemberId) -> bool {
        let connection = self.connections.get(member);
        connection.is_some_and(|stands| stands.since_ms + OVERLAP_MS < self.clock.now_ms())
    }
}
