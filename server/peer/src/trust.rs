//! Carries what peers say about this member to the members actor, which decides what follows from it.

use super::shared::Shared;
use super::stream::Kind;
use super::{dial, handshake};
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use rusd_messages::participation::{FormerPeer, PeerVerdict, Verdict};
use rusd_messages::{Delivery, MemberId, Port, Seldom};
use rusd_settings::EtcdUrl;
use std::sync::Arc;
use tracing::warn;

/// Polls former peers as the members actor asks. It has one poll in flight for each at most.
pub async fn poll_former_peers(
    shared: Shared,
    polls: flume::Receiver<Delivery<FormerPeer>>,
    verdicts: Port<PeerVerdict>,
) {
    let logged = Arc::<Seldom>::default();
    while let Ok(delivery) = polls.recv_async().await {
        let (former, shared, verdicts) = (delivery.open(), shared.clone(), verdicts.clone());
        let logged = logged.clone();
        rusd_messages::spawn(async move {
            let peer = former.id;
            let answers = former
                .urls
                .iter()
                .map(|url| has_removed_us(&shared, peer, url, &logged));
            let verdict = match join_all(answers).await.contains(&Some(true)) {
                true => Verdict::ForcedOut,
                false => Verdict::NoObjection,
            };
            let _stopped = verdicts.deliver(PeerVerdict { peer, verdict });
        });
    }
}

/// Asks for a stream, because etcd and rusd both answer that with 410 to a member that they have removed.
async fn has_removed_us(
    shared: &Shared,
    peer: MemberId,
    url: &str,
    logged: &Seldom,
) -> Option<bool> {
    let (identity, url) = (&shared.identity, url.parse::<EtcdUrl>().ok()?);
    let path = format!("/raft/stream/{}/{}", Kind::Messages.name(), identity.member);
    let headers = identity.of_request_to_former(peer);
    let request = dial::compose(headers, &url, Method::GET, &path, Bytes::new()).ok()?;
    let response = dial::request(&identity.connector, &url, request, shared.dial_timeout);
    let response = response.await.ok()?;
    let has_removed_us = identity
        .removal_in(response.status(), response.headers())
        .is_some();
    let is_running = handshake::cluster(response.headers()) == Some(identity.cluster)
        && [StatusCode::OK, StatusCode::PRECONDITION_FAILED].contains(&response.status());
    if is_running && logged.due("running", 1).is_some() {
        warn!(
            "remote-peer-id" = %peer,
            %url,
            "a member of the old cluster is still running; it exits once it reaches this member at the old peer URL, \
             or else has to be stopped by hand"
        );
    }
    Some(has_removed_us)
}
