//! Sends messages in requests while the peer has not dialled their stream (PP-21). No message is sent twice.

use super::Remote;
use crate::{batch, dial, metrics};
use bytes::Bytes;
use futures_util::FutureExt;
use http::{Method, StatusCode};
use prost::Message as _;
use rusd_messages::cells::outbox::LinkReader;
use rusd_messages::raft::PeerEvent;
use rusd_settings::EtcdUrl;
use std::iter;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Requests in flight at a time.
const REQUESTS_MAX: usize = 4;
/// A connection that has been idle for longer may have broken unnoticed.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// A connection whose last request was accepted.
struct Kept {
    connection: dial::Connection,
    url: EtcdUrl,
    since: Instant,
    accepts_batches: bool,
}

impl Remote {
    pub(super) async fn send_requests(self: Arc<Self>, mut reader: LinkReader) {
        let (mut in_flight, mut idle) = (JoinSet::<Option<Kept>>::new(), Vec::new());
        loop {
            let next = tokio::select! {
                biased;
                Some(ended) = in_flight.join_next() => {
                    idle.extend(ended.ok().flatten());
                    continue;
                }
                next = reader.next(), if in_flight.len() < REQUESTS_MAX => next,
                () = tokio::time::sleep(IDLE_MAX), if !idle.is_empty() => {
                    idle.clear();
                    continue;
                }
            };
            let Some(message) = next else { return };
            let Some(url) = self.url().filter(|_| !self.absence.holds()) else {
                metrics::send_failed(self.id);
                continue;
            };
            idle.retain(|it: &Kept| it.url == url && it.since.elapsed() < IDLE_MAX);
            let kept = idle.pop();
            let (path, body) = if kept.as_ref().is_some_and(|it| it.accepts_batches) {
                let queued = iter::from_fn(|| reader.next().now_or_never().flatten());
                (
                    batch::PATH,
                    batch::encode(iter::once(message).chain(queued)),
                )
            } else {
                ("/raft", message.encode_to_vec().into())
            };
            let remote = self.clone();
            in_flight.spawn(async move {
                let kept = remote.post(kept, url, path, body).await;
                if kept.is_none() {
                    remote.try_next_url();
                    metrics::send_failed(remote.id);
                    remote.tell(PeerEvent::Unreachable);
                }
                kept
            });
        }
    }

    /// None unless the peer accepts the request.
    async fn post(
        &self,
        kept: Option<Kept>,
        url: EtcdUrl,
        path: &str,
        body: Bytes,
    ) -> Option<Kept> {
        let (connector, timeout) = (&self.shared.identity.connector, self.shared.dial_timeout);
        let mut connection = if let Some(mut kept) = kept
            && let Ok(Ok(())) = tokio::time::timeout(timeout, kept.connection.ready()).await
        {
            kept.connection
        } else {
            dial::connect(connector, &url, timeout).await.ok()?
        };
        let bytes = body.len();
        let request = dial::compose(self.request_headers(), &url, Method::POST, path, body).ok()?;
        let response = self.response(&mut connection, request).await.ok()?;
        if response.status() != StatusCode::NO_CONTENT {
            return None;
        }
        metrics::sent(self.id, bytes);
        Some(Kept {
            connection,
            url,
            since: Instant::now(),
            accepts_batches: response.headers().contains_key(batch::OFFER),
        })
    }
}
