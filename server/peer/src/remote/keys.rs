//! Learns which key a peer has, and verifies the requests in its name.

use super::Remote;
use crate::credential::{KEY, PROOF};
use crate::stream::Kind;
use crate::{early_port, handshake};
use futures_util::StreamExt;
use http::{HeaderMap, HeaderValue, StatusCode};
use rusd_messages::peer_keys::{Observed, PublicKey, Recorded};
use rusd_proto::Incarnation;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The least time from the end of one call back to the next.
const CALL_BACK_PAUSE_MS: u64 = 50;

#[derive(Debug, Default)]
pub(super) struct Keys {
    observed: Mutex<Observed>,
    /// The last valid proof, with the incarnation that it covers and its key.
    verified: Mutex<Option<(HeaderValue, Incarnation, PublicKey)>>,
    /// When the next call back may begin. It is held during one.
    next_call_back_ms: tokio::sync::Mutex<u64>,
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
        if let Some(last) = &*lock(&self.keys.verified)
            && (&last.0, last.1) == (proof, start)
        {
            return Some(last.2);
        }
        let key = self.shared.identity.credential.signer(self.id, headers)?;
        // A copy, because the header shares the connection's buffer.
        let proof = HeaderValue::from_bytes(proof.as_bytes()).ok()?;
        *lock(&self.keys.verified) = Some((proof, start, key));
        Some(key)
    }

    /// Whether a caller may use this peer's name.
    pub(crate) fn admits(&self, signer: Option<PublicKey>) -> bool {
        lock(&self.keys.observed).admits(self.recorded(), signer)
    }

    /// The same, after fetching the key from the peer's recorded URLs.
    pub(crate) async fn admits_after_call_back(&self, signer: Option<PublicKey>) -> bool {
        // The dial of a stream shows a peer that has no key.
        self.absence.end();
        if signer.is_some() && !self.admits(signer) {
            let mut next_ms = self.keys.next_call_back_ms.lock().await;
            if *next_ms <= self.shared.clock.now_ms() {
                self.fetch_key().await;
                *next_ms = self.shared.clock.now_ms() + CALL_BACK_PAUSE_MS;
            }
        }
        self.admits(signer)
    }

    async fn fetch_key(&self) {
        let (own, urls) = (&self.shared.identity, lock(&self.urls).clone());
        let mut headers = own.of_unsigned_request();
        early_port::ask_at_once(&mut headers);
        let mut responses = self.shared.probe_all(&urls, &headers);
        while let Some(response) = responses.next().await {
            if let Some(key) = own.credential.key_of(self.id, &response) {
                return lock(&self.keys.observed).shows(key);
            }
        }
    }

    /// Takes the pin that another member reports for this peer.
    pub(crate) fn note_reported(&self, key: PublicKey) {
        lock(&self.keys.observed).is_reported(key);
    }

    /// Takes the response to the dial of a stream. An error shows no missing key, because a proxy may have sent it. The
    /// exception is the 404 of etcd, which opens no stream for a member that it has yet to learn of.
    pub(super) fn note_response(&self, kind: Kind, status: StatusCode, headers: &HeaderMap) {
        let own = &self.shared.identity;
        let is_keyless = !headers.contains_key(KEY)
            && handshake::cluster(headers) == Some(own.cluster)
            && (status == StatusCode::OK
                || status == StatusCode::NOT_FOUND && !handshake::is_rusd(headers));
        let mut observed = lock(&self.keys.observed);
        match own.credential.key_of(self.id, headers) {
            Some(key) => observed.shows(key),
            None if is_keyless => observed.shows_none(kind as usize),
            None => observed.ended(kind as usize),
        }
    }

    /// A stream has ended, or its dial has failed.
    pub(super) fn note_end(&self, kind: Kind) {
        lock(&self.keys.observed).ended(kind as usize);
    }

    /// Whether any caller can use this peer's name.
    pub(crate) fn is_open(&self) -> bool {
        lock(&self.keys.observed).is_open(self.recorded())
    }
}
