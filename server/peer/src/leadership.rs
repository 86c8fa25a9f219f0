//! Carries the notices of `--leader-priority` between the leadership actors of a follower and its leader.

use super::handshake::{Refusal, refusal};
use super::peers::Peers;
use super::responses::{Answer, empty};
use bytes::Bytes;
use http::{Method, StatusCode};
use prost::Message;
use rusd_messages::leadership::{Notice, NoticeKind};
use rusd_messages::{Delivery, Index, MemberId, Term};
use std::sync::Arc;
use std::time::Duration;

pub(super) const PATH: &str = "/rusd/leadership";
/// A notice that takes longer is abandoned, so that it does not delay the next ones.
const TIMEOUT: Duration = Duration::from_secs(1);

const BAD_NOTICE: Refusal = refusal(
    StatusCode::BAD_REQUEST,
    "error unmarshalling leadership notice",
);

/// The body of the request.
#[derive(Clone, PartialEq, Message)]
struct Body {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(bool, tag = "2")]
    is_hold: bool,
    #[prost(uint32, tag = "3")]
    priority: u32,
    #[prost(uint64, tag = "4")]
    applied: u64,
}

/// Sends notices to the leaders that understand them, one at a time.
pub async fn send_notices(peers: Arc<Peers>, notices: flume::Receiver<Delivery<Notice>>) {
    while let Ok(delivery) = notices.recv_async().await {
        let Notice { peer, term, kind } = delivery.open();
        let is_aware = peers.shared().connections.is_rusd(peer);
        // A notice that has waited behind another is outdated, and the newest one replaces it.
        let Some(remote) = peers
            .remote(peer)
            .filter(|_| is_aware && notices.is_empty())
        else {
            continue;
        };
        let mut body = Body {
            term: term.0,
            ..Body::default()
        };
        match kind {
            NoticeKind::Bid { priority, applied } => {
                (body.priority, body.applied) = (priority, applied.0)
            }
            NoticeKind::Hold => body.is_hold = true,
        }
        let sent = remote.ask(Method::POST, PATH, body.encode_to_vec().into());
        let _may_be_lost = tokio::time::timeout(TIMEOUT, sent).await;
    }
}

/// Passes a peer's notice to the leadership actor.
pub(super) fn receive(peers: &Peers, peer: MemberId, body: Bytes) -> Answer {
    let body = Body::decode(body).map_err(|_| BAD_NOTICE)?;
    let kind = match body.is_hold {
        true => NoticeKind::Hold,
        false => NoticeKind::Bid {
            priority: body.priority,
            applied: Index(body.applied),
        },
    };
    let _full = peers.notices.tell(Notice {
        peer,
        term: Term(body.term),
        kind,
    });
    Ok(empty(StatusCode::NO_CONTENT))
}
