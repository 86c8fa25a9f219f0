//! Finds out who answers at the peer URLs of a caller's member.

use super::Vetted;
use crate::handshake;
use crate::position::Position;
use futures_util::StreamExt;
use http::HeaderMap;
use rusd_messages::vetting::Found;
use rusd_proto::Incarnation;
use rusd_settings::EtcdUrl;

/// How long a result is reused for the same caller. The dials of the streams can confirm it sooner.
const REUSE_MS: u64 = 1_000;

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
        // The caller may have named the URLs, so they get no proof.
        let headers = self.shared.identity.of_unsigned_request();
        let mut probes = self.shared.probe_all(urls, &headers);
        let mut found = Found::Nobody;
        while let Some(response) = probes.next().await {
            match Some(response).filter(handshake::is_rusd) {
                Some(it) if handshake::incarnation(&it) == caller => return Found::Caller,
                Some(it) if self.is_responder(&it) => found = Found::Twin,
                Some(_) if found != Found::Twin => found = Found::Stranger,
                _ => {}
            }
        }
        found
    }
}
