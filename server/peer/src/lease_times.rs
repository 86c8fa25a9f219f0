//! Carries the remaining times of leases from a leader that has handed over to its successor.

use super::handshake::{Refusal, refusal};
use super::peers::Peers;
use super::responses::{Answer, empty};
use bytes::Bytes;
use http::{Method, StatusCode};
use prost::Message;
use rusd_messages::lease::LeaseTimes;
use rusd_messages::{Delivery, MemberId, Port, Stop};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const PATH: &str = "/rusd/lease-times";
/// A lease takes at most 18 bytes, and the receiver accepts 64 KiB.
const PAGE_LEASES: usize = 3_500;
/// How long an exit waits for times that are being sent.
const EXIT_WAIT: Duration = Duration::from_secs(2);

const BAD_TIMES: Refusal = refusal(StatusCode::BAD_REQUEST, "error unmarshalling lease times");

/// The transport's ends of its links with the lease timer.
#[derive(Clone, Debug)]
pub struct LeaseTimesLink {
    incoming: Port<LeaseTimes>,
    is_enabled: bool,
    outgoing: flume::Receiver<Delivery<LeaseTimes>>,
    /// To be used after the lease timer has stopped.
    pub stop: Port<Stop>,
    stops: flume::Receiver<Delivery<Stop>>,
}

impl LeaseTimesLink {
    /// The times that arrive go to `incoming`, if the feature gate `LeaseHandover` is enabled. Also returns
    /// the port for the times to send. Only the lease timer may keep it: its end tells that no more times follow.
    pub fn new(incoming: Port<LeaseTimes>, is_enabled: bool) -> (Self, Port<LeaseTimes>) {
        let (send, outgoing) = Port::to_thread("send_lease_times", 1);
        let (stop, stops) = Port::to_thread("stop_lease_times", 1);
        let link = Self {
            incoming,
            is_enabled,
            outgoing,
            stop,
            stops,
        };
        (link, send)
    }

    /// Sends times until the lease timer has stopped.
    pub async fn run(self, peers: Arc<Peers>) {
        let mut sending = rusd_messages::spawn(async move {
            while let Ok(times) = self.outgoing.recv_async().await {
                send(&peers, times.open()).await;
            }
        });
        if let Ok(stop) = self.stops.recv_async().await {
            let _abandoned = tokio::time::timeout(EXIT_WAIT, &mut sending).await;
            stop.open().reply.send(());
        }
        sending.abort();
    }
}

/// Sends one page at a time, outside of Raft's streams.
async fn send(peers: &Peers, mut page: LeaseTimes) {
    let (leader, began) = (MemberId(page.leader), Instant::now());
    let is_aware = peers.shared().connections.is_rusd(leader);
    let Some(remote) = peers.remote(leader).filter(|_| is_aware) else {
        return;
    };
    let (ids, times) = (
        std::mem::take(&mut page.ids),
        std::mem::take(&mut page.remaining_ms),
    );
    for (ids, times) in ids.chunks(PAGE_LEASES).zip(times.chunks(PAGE_LEASES)) {
        let passed_ms = began.elapsed().as_millis() as u64;
        page.ids = ids.to_vec();
        page.remaining_ms = times
            .iter()
            .map(|it| it.saturating_sub(passed_ms))
            .collect();
        let error = match remote
            .ask(Method::POST, PATH, page.encode_to_vec().into())
            .await
        {
            Ok((StatusCode::NO_CONTENT, _)) => continue,
            Ok((status, _)) => status.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::info!(%leader, error, "failed to pass on lease times; the remaining leases get their full TTL");
        return;
    }
    tracing::info!(%leader, leases = ids.len(), "passed on the remaining times of leases");
}

/// Passes a page to the lease timer, unless the feature gate is off.
pub(super) fn receive(peers: &Peers, body: Bytes) -> Answer {
    let times = LeaseTimes::decode(body).map_err(|_| BAD_TIMES)?;
    if times.ids.len() != times.remaining_ms.len() {
        return Err(BAD_TIMES);
    }
    let link = &peers.lease_times;
    Ok(empty(
        match link.is_enabled.then(|| link.incoming.tell(times)) {
            Some(Ok(())) => StatusCode::NO_CONTENT,
            Some(Err(_)) => StatusCode::TOO_MANY_REQUESTS,
            None => StatusCode::NOT_IMPLEMENTED,
        },
    ))
}
