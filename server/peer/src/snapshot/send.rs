//! The leader's side: asks a member to catch up, or pushes an image to it, as often as the actor decides.

use super::fetch::FetchError;
use super::handle::{Handle, ask};
use super::push::push;
use super::{CATCH_UP_PATH, Pins, UNKNOWN_PATH};
use crate::dial::{self, DialError};
use crate::metrics::{self, Transfer};
use crate::peers::Peers;
use bytes::Bytes;
use http::{Method, StatusCode};
use rusd_messages::peers::SendSnapshot;
use rusd_messages::snapshot::{Attempt, Attempted, StartSend};
use std::sync::Arc;
use tracing::{info, warn};

/// Performs the outgoing transfers of an actor until it stops.
pub async fn serve_sends(peers: Arc<Peers>, pins: Arc<Pins>, actor: Handle) {
    while let Ok(start) = actor.sends.recv_async().await {
        rusd_messages::spawn(send(
            peers.clone(),
            pins.clone(),
            actor.clone(),
            start.open(),
        ));
    }
}

async fn send(peers: Arc<Peers>, pins: Arc<Pins>, actor: Handle, start: StartSend) {
    let StartSend { id, wanted } = start;
    let member = wanted.member;
    info!(to = %member, "sending database snapshot");
    let etcd = peers.remote(member).filter(|remote| remote.is_etcd());
    let transfer = async {
        loop {
            let (attempt, result) = match &etcd {
                Some(remote) => ended(push(peers.shared(), &pins, remote, wanted).await),
                None => request_catch_up(&peers, &pins, wanted).await,
            };
            let attempted = |reply| Attempted { id, attempt, reply };
            if !ask(&actor.ports.attempted, attempted).await? {
                return result;
            }
        }
    };
    match Transfer::SENT.count(member, transfer).await {
        Ok(()) => info!(to = %member, "sent database snapshot"),
        Err(error) => {
            metrics::send_failed(member);
            warn!(to = %member, %error, "failed to send database snapshot");
        }
    }
}

/// An attempt, and the result of the transfer if this attempt is its last.
type Tried = (Attempt, Result<(), FetchError>);

fn ended(result: Result<(), FetchError>) -> Tried {
    match &result {
        Ok(()) => (Attempt::Arrived, result),
        Err(error) => (Attempt::Failed(error.kind()), result),
    }
}

async fn request_catch_up(peers: &Peers, pins: &Pins, wanted: SendSnapshot) -> Tried {
    let path = format!("{CATCH_UP_PATH}{}", wanted.log_begins_after.0);
    let Some(remote) = peers.remote(wanted.member) else {
        return ended(Err(DialError::NoAddress.into()));
    };
    match remote.ask(Method::POST, &path, Bytes::new()).await {
        Ok((StatusCode::OK, _)) => ended(Ok(())),
        Ok((StatusCode::ACCEPTED, _)) => (Attempt::InProgress, Err(FetchError::Stopping)),
        // An etcd that has restarted before its first entry knows no peer, so it opens no stream that identifies it.
        Ok((StatusCode::NOT_FOUND, body))
            if dial::reason(&body) == UNKNOWN_PATH && peers.shared().identity.takes_etcd =>
        {
            ended(push(peers.shared(), pins, &remote, wanted).await)
        }
        Ok((status, body)) => ended(Err(FetchError::Refused {
            status,
            body: dial::reason(&body),
        })),
        Err(error) => (Attempt::Unanswered, Err(error.into())),
    }
}
