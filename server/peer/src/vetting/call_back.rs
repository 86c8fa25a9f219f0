//! Finds out who answers at the peer URLs of a caller's member.

use super::Vetted;
use crate::position::Position;
use crate::{dial, handshake};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderMap, Method};
use rusd_messages::vetting::Found;
use rusd_proto::Incarnation;
use rusd_settings::EtcdUrl;

/// How long a result is reused for the same caller. The dials of the streams can confirm it sooner.
const REUSE_MS: u64 = 1_000;
const URLS_MAX: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct CallBack {
    caller: Option<Incarnation>,
    at_ms: u64,
    found: Found,
}

impl Vetted {
    pub(super) async fn call_back(&self, urls: Vec<EtcdUrl>, headers: &HeaderMap) -> Found {
        let (caller, clock) = (handshake::incarnation(headers), self.shared.clock);
        let mut last = self.last_call_back.lock().await;
        if let Some(last) =
            last.filter(|it| it.caller == caller && clock.now_ms() < it.at_ms + REUSE_MS)
        {
            return last.found;
        }
        let mut found = self.find(caller, &urls).await;
        let is_ahead =
            Position::of(headers).is_some_and(|it| it.applied > self.own.status.raft.applied().0);
        if is_ahead && !matches!(found, Found::Caller | Found::Twin) {
            // This member may not have applied a change of the caller's URLs yet.
            let newer = handshake::peer_urls(headers);
            let newer = newer.iter().filter_map(|it| it.parse().ok());
            let newer: Vec<EtcdUrl> = newer.filter(|it| !urls.contains(it)).collect();
            if self.find(caller, &newer).await == Found::Caller {
                found = Found::Caller;
            }
        }
        let at_ms = clock.now_ms();
        *last = Some(CallBack {
            caller,
            at_ms,
            found,
        });
        found
    }

    async fn find(&self, caller: Option<Incarnation>, urls: &[EtcdUrl]) -> Found {
        let mut probes: FuturesUnordered<_> = urls
            .iter()
            .take(URLS_MAX)
            .map(|it| self.probe(it))
            .collect();
        let mut found = Found::Nobody;
        while let Some(response) = probes.next().await {
            match response.filter(handshake::is_rusd) {
                Some(it) if handshake::incarnation(&it) == caller => return Found::Caller,
                Some(it) if self.is_responder(&it) => found = Found::Twin,
                Some(_) if found != Found::Twin => found = Found::Stranger,
                _ => {}
            }
        }
        found
    }

    async fn probe(&self, url: &EtcdUrl) -> Option<HeaderMap> {
        // The caller may have named the URL, so it gets no proof.
        let request = dial::compose(
            self.shared.identity.of_unsigned_request(),
            url,
            Method::GET,
            dial::PROBE_PATH,
            Bytes::new(),
        );
        let (connector, timeout) = (&self.shared.identity.connector, self.shared.dial_timeout);
        let response = dial::request(connector, url, request.ok()?, timeout).await;
        Some(response.ok()?.into_parts().0.headers)
    }
}
