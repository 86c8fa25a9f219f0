//! Confirms that a caller is the process that answers at its member's peer URL.

use super::{Vetted, locked, process_of};
use crate::config::EtcdUrl;
use crate::peer::dial;
use crate::peer::handshake::{self, Refusal, refusal};
use crate::peer::position::Position;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderMap, Method, StatusCode};
use rusd_proto::Incarnation;

/// How long a failed confirmation is reused for the same caller. The dials of the streams can confirm it sooner.
const RETRY_MS: u64 = 1_000;
/// How long a copy is reported after its last call.
const COPY_REPORTED_MS: u64 = 10_000;
const URLS_MAX: usize = 16;

const UNCONFIRMED: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "the sender is not confirmed yet, because it does not answer at its recorded peer URL: check DNS, the firewall \
     and its certificate, or record its new URL with `etcdctl member update`",
);
pub(super) const COPY: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "another process of the sender's member answers at its recorded peer URL: the sender runs on a copy of that \
     member's data",
);
const MISPLACED: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "another member answers at the sender's recorded peer URL: a DNS record is stale, or data directories are swapped",
);

#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    caller: Incarnation,
    at_ms: u64,
    refusal: Refusal,
}

impl Vetted {
    pub(super) async fn confirm(
        &self,
        urls: Vec<EtcdUrl>,
        headers: &HeaderMap,
    ) -> Result<(), Refusal> {
        let announces = locked(&self.seen).announces;
        let theirs = match Position::of(headers) {
            Some(theirs) => theirs,
            // A downgrade, or a copy that runs an older release.
            None if announces && handshake::incarnation(headers).is_some() => Position::default(),
            // etcd, which cannot be confirmed. It is believed once it has answered a dial.
            None if announces => return Err(UNCONFIRMED),
            None => return Ok(()),
        };
        if !self.is_confirmed(process_of(headers)) {
            self.call_back(urls, headers, &theirs).await?;
        }
        self.observe(headers);
        Ok(())
    }

    /// A process whose start is committed was confirmed by a leader. A copy cannot have its incarnation.
    fn is_confirmed(&self, caller: Incarnation) -> bool {
        let seen = locked(&self.seen).process;
        seen == Some(caller)
            || self.shared.published.load().incarnations.get(&self.id) == Some(&caller)
                && seen.is_none_or(|it| it.number < caller.number)
    }

    async fn call_back(
        &self,
        urls: Vec<EtcdUrl>,
        headers: &HeaderMap,
        theirs: &Position,
    ) -> Result<(), Refusal> {
        let (caller, clock) = (process_of(headers), self.shared.clock);
        let mut last = self.last_failure.lock().await;
        if self.is_confirmed(caller) {
            return Ok(());
        }
        if let Some(last) =
            last.filter(|it| it.caller == caller && clock.now_ms() < it.at_ms + RETRY_MS)
        {
            return Err(last.refusal);
        }
        let mut found = self.find(caller, &urls).await;
        if found.is_err_and(|it| it != COPY) && theirs.applied > self.own.raft.applied().0 {
            // This member may not have applied a change of the caller's URLs yet.
            let newer = handshake::peer_urls(headers);
            let newer = newer.iter().filter_map(|it| it.parse().ok());
            let newer: Vec<EtcdUrl> = newer.filter(|it| !urls.contains(it)).collect();
            found = self.find(caller, &newer).await.or(found);
        }
        let at_ms = clock.now_ms();
        if found == Err(COPY) {
            locked(&self.seen).copy_ms = Some(at_ms);
        }
        *last = found.err().map(|refusal| Failure {
            caller,
            at_ms,
            refusal,
        });
        found
    }

    async fn find(&self, caller: Incarnation, urls: &[EtcdUrl]) -> Result<(), Refusal> {
        let mut probes: FuturesUnordered<_> = urls
            .iter()
            .take(URLS_MAX)
            .map(|it| self.probe(it))
            .collect();
        let mut refusal = UNCONFIRMED;
        while let Some(response) = probes.next().await {
            match response.filter(handshake::is_rusd) {
                Some(it) if process_of(&it) == caller => return Ok(()),
                Some(it) if self.is_responder(&it) => refusal = COPY,
                Some(_) if refusal != COPY => refusal = MISPLACED,
                _ => {}
            }
        }
        Err(refusal)
    }

    async fn probe(&self, url: &EtcdUrl) -> Option<HeaderMap> {
        let request = dial::compose(
            self.request_headers(),
            url,
            Method::GET,
            dial::PROBE_PATH,
            Bytes::new(),
        );
        let (connector, timeout) = (&self.shared.identity.connector, self.shared.dial_timeout);
        let response = dial::request(connector, url, request.ok()?, timeout).await;
        Some(response.ok()?.into_parts().0.headers)
    }

    /// Whether a copy of the peer has called lately.
    pub(in crate::peer) fn has_copy(&self) -> bool {
        let copy_ms = locked(&self.seen).copy_ms;
        copy_ms.is_some_and(|it| self.shared.clock.now_ms() < it + COPY_REPORTED_MS)
    }
}
