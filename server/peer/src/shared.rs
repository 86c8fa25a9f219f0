//! What the connections to all peers share.

use super::handshake::Identity;
use arc_swap::ArcSwap;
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
    /// This member's peer URLs, joined by commas. Those of the membership come first, because a member may restart
    /// without `--initial-advertise-peer-urls`.
    pub(super) fn own_urls(&self) -> String {
        let (own, published) = (&self.identity, self.published.load());
        let listed = published.members.iter().find(|it| it.id == own.member.0);
        listed.map_or_else(|| own.peer_urls.clone(), |it| it.peer_ur_ls.join(","))
    }

    /// Whether what a member says comes on streams that this one has dialled.
    pub(crate) fn hears_streams_of(&self, member: MemberId) -> bool {
        let connection = self.connections.get(member);
        connection.is_some_and(|stands| stands.since_ms + OVERLAP_MS < self.clock.now_ms())
    }
}
