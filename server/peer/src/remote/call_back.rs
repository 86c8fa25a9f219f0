//! Gathers the evidence about a caller in a peer's name: its signature, the call-back, and Raft's judgement.

use super::Remote;
use crate::credential::PROOF;
use crate::handshake::{self, Refusal};
use crate::stream::Kind;
use crate::{dial, early_port};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rusd_messages::judge::{Hello, Known};
use rusd_messages::peer_keys::{Observed, PublicKey, Recorded};
use rusd_messages::vetting::{Found, Judgement};
use rusd_proto::Incarnation;
use rusd_settings::EtcdUrl;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The least time from the end of one call-back to the next.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a result is reused for the same caller. The dials of the streams can confirm that caller sooner.
const REUSE: Duration = Duration::from_secs(1);
/// The most URLs of one peer that are dialed.
const URLS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Learned {
    keys: Mutex<Observed>,
    /// The last valid proof, with the incarnation that it covers and its key.
    verified: Mutex<Option<(HeaderValue, Incarnation, PublicKey)>>,
    /// The last call-backs to the recorded URLs and to named ones. It is held during a call-back.
    last: tokio::sync::Mutex<[Option<CallBack>; 2]>,
}

#[derive(Debug)]
struct CallBack {
    caller: Option<Incarnation>,
    began: Instant,
    ended: Instant,
    responses: Vec<Hello>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Remote {
    fn recorded(&self) -> Recorded {
        Recorded::of(&self.shared.published.load(), self.id)
    }

    /// The key that has signed a request in this peer's name.
    pub(crate) fn signer(&self, headers: &HeaderMap) -> Option<PublicKey> {
        let (proof, start) = (headers.get(PROOF)?, handshake::incarnation(headers)?);
        if let Some(last) = &*lock(&self.learned.verified)
            && (&last.0, last.1) == (proof, start)
        {
            return Some(last.2);
        }
        let key = self.shared.identity.credential.signer(self.id, headers)?;
        // A copy, because the header shares the connection's buffer.
        let proof = HeaderValue::from_bytes(proof.as_bytes()).ok()?;
        *lock(&self.learned.verified) = Some((proof, start, key));
        Some(key)
    }

    pub(crate) fn known(&self) -> Known {
        let keys = *lock(&self.learned.keys);
        let is_heard = self.is_heard_on_streams();
        Known { keys, is_heard }
    }

    /// Whether a caller may use this peer's name.
    pub(crate) fn admits(&self, signer: Option<PublicKey>) -> bool {
        lock(&self.learned.keys).admits(self.recorded(), signer)
    }

    /// Whether any caller can use this peer's name.
    pub(crate) fn is_open(&self) -> bool {
        lock(&self.learned.keys).is_open(self.recorded())
    }

    /// Asks Raft about a caller's process.
    pub(crate) async fn vet(
        &self,
        caller: &Hello,
        found: Option<Found>,
    ) -> Result<Judgement, Refusal> {
        self.dial_soon();
        self.vetted.called(caller, found).await
    }

    /// Finds out who answers at the peer's recorded URLs, and takes the key that is shown there. With `named`, it dials
    /// the others among those URLs instead, and takes no key.
    pub(crate) async fn call_back(&self, caller: &Hello, named: Option<Vec<String>>) -> Found {
        let (asked, process) = (Instant::now(), caller.process.incarnation);
        let (recorded, is_recorded) = (lock(&self.urls).clone(), named.is_none());
        let urls = named.map_or(recorded.clone(), |named| {
            let named = named.iter().filter_map(|it| it.parse().ok());
            named.filter(|it| !recorded.contains(it)).collect()
        });
        if urls.is_empty() {
            return Found::Nobody;
        }
        let mut slots = self.learned.last.lock().await;
        let slot = &mut slots[usize::from(is_recorded)];
        // All requests that wait share the next call-back, so no flood of them can queue up before a member's.
        let answers = |it: &CallBack| {
            // A process that is still starting may name no cluster yet, and soon answers differently.
            let is_final = it.responses.iter().all(|it| it.cluster.is_some());
            is_recorded && it.began > asked
                || it.caller == process && is_final && it.ended.elapsed() < REUSE
        };
        if !slot.as_ref().is_some_and(answers) {
            if let Some(last) = slot {
                tokio::time::sleep_until(last.ended + PAUSE).await;
            }
            let (began, responses) = (Instant::now(), self.probe_all(&urls, process).await);
            let own = |it: &&Hello| is_recorded && it.member == Some(self.id);
            if let Some(key) = responses.iter().filter(own).find_map(|it| it.key) {
                lock(&self.learned.keys).shows(key);
            }
            *slot = Some(CallBack {
                caller: process,
                began,
                ended: Instant::now(),
                responses,
            });
        }
        let responses = slot.as_ref().map_or(&[][..], |it| &it.responses);
        self.vetted.own.own().found(self.id, caller, responses)
    }

    /// Dials all URLs at once, until the caller's process has responded. A caller may have named them, so they get no
    /// proof.
    async fn probe_all(&self, urls: &[EtcdUrl], caller: Option<Incarnation>) -> Vec<Hello> {
        let own = &self.shared.identity;
        let probe = async |url| {
            let mut headers = own.of_unsigned_request();
            early_port::ask_at_once(&mut headers);
            let request = dial::compose(headers, url, Method::GET, dial::PROBE_PATH, Bytes::new());
            let timeout = self.shared.dial_timeout;
            let response = dial::request(&own.connector, url, request.ok()?, timeout).await;
            Some(self.vetted.own.hello(response.ok()?.headers()))
        };
        let mut probes = FuturesUnordered::new();
        for url in urls.iter().take(URLS_MAX) {
            probes.push(probe(url));
        }
        let mut responses = Vec::new();
        while let Some(response) = probes.next().await {
            responses.extend(response);
            if response.is_some_and(|it| it.process.incarnation == caller) {
                break;
            }
        }
        responses
    }

    /// Takes the pin that another member reports for this peer.
    pub(crate) fn note_reported(&self, key: PublicKey) {
        lock(&self.learned.keys).is_reported(key);
    }

    /// Takes the response to the dial of a stream.
    pub(super) fn note_response(&self, kind: Kind, status: StatusCode, response: &Hello) {
        let is_answer = response.cluster == Some(self.shared.identity.cluster)
            && [StatusCode::OK, StatusCode::NOT_FOUND].contains(&status);
        lock(&self.learned.keys).dialed(kind as usize, self.id, response, is_answer);
    }

    /// A stream has ended, or its dial has failed.
    pub(super) fn note_end(&self, kind: Kind) {
        lock(&self.learned.keys).ended(kind as usize);
    }
}
