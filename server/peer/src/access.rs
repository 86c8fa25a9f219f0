//! Runs the judge before each route of the peer port, and answers its questions. `rusd_messages::judge` decides.

use super::handshake::{self, Refusal};
use super::remote::Remote;
use super::responses::{PeerBody, text};
use super::server::{Arrival, PeerServer};
use http::header::{ACCEPT_LANGUAGE, ORIGIN, USER_AGENT};
use http::{HeaderMap, Response, StatusCode};
use rusd_messages::MemberId;
use rusd_messages::judge::{Evidence, Outcome, Purpose, Question, Reason, judge};
use std::sync::Arc;
use std::time::Duration;

/// How long the linearizable read for an unknown caller may take: less than the caller waits for the response.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to a browser. After DNS rebinding, a page's GET has no `Origin`, but it cannot omit the other two.
pub fn refuse_browser(headers: &HeaderMap) -> Option<Response<PeerBody>> {
    let mut agents = headers.get_all(USER_AGENT).iter();
    let is_browser = headers.contains_key(ORIGIN)
        || headers.contains_key(ACCEPT_LANGUAGE)
        || agents.any(|it| it.as_bytes().starts_with(b"Mozilla/"));
    let reason = "the peer port serves no browser: use a client URL\n";
    is_browser.then(|| text(StatusCode::PRECONDITION_FAILED, reason.to_owned()))
}

/// Whether the caller of a long request may still use its name. An open name can close during the request.
pub(super) fn is_still_admitted(
    sender: &Arc<Remote>,
    headers: &HeaderMap,
) -> impl Fn() -> bool + Send + use<> {
    let signer = sender.signer(headers);
    let has_key = !sender.is_open() && sender.admits(signer);
    // A strong reference would keep the lease link of a removed member open.
    let sender = Arc::downgrade(sender);
    move || has_key || sender.upgrade().is_some_and(|it| it.admits(signer))
}

impl PeerServer {
    /// The peer for which a request speaks, or None if it is served anonymously. `from` is the name that it uses.
    pub(super) async fn caller(
        &self,
        purpose: Purpose,
        from: Option<MemberId>,
        headers: &HeaderMap,
        arrival: &Arrival<'_>,
    ) -> Result<Option<Arc<Remote>>, Refusal> {
        let (peers, vetting) = (&self.peers, self.peers.vetting());
        let mut remote = from.and_then(|it| peers.remote(it));
        let signer = match &remote {
            Some(remote) => remote.signer(headers),
            None => from.and_then(|it| self.identity.credential.signer(it, headers)),
        };
        let (mut caller, mut evidence) =
            (vetting.caller(from, signer, headers), Evidence::default());
        let (callers, is_member) = (vetting.callers(), arrival.is_member);
        caller.is_certified = arrival.is_secure && callers.tls_proves_member;
        let own = || {
            // A member that serves has enabled its initial login, so that is read second.
            let mut own = vetting.own();
            own.anyone_writes =
                callers.reach_open_client_port && !self.api.context().auth_enabled();
            own
        };
        loop {
            evidence.known = remote.as_deref().map(Remote::known);
            let question = match judge(&own(), purpose, &caller, &evidence) {
                Outcome::Needs(question) => question,
                Outcome::Anonymous => return Ok(None),
                Outcome::Refused(reason) => {
                    if let Some(peer) = from {
                        peers.refused(peer, reason, headers);
                    }
                    return Err(reason.into());
                }
                Outcome::Member(_) => break,
            };
            match (question, &remote) {
                (Question::Search, _) => {
                    remote = from.and_then(|it| self.search(it, headers));
                    evidence.has_searched = true;
                }
                (Question::Read, _) => {
                    let read = tokio::time::timeout(READ_TIMEOUT, self.api.context().linearize());
                    evidence.has_read = Some(matches!(read.await, Ok(Ok(()))));
                }
                (Question::CallBack, Some(remote)) => {
                    evidence.at_url = Some(remote.call_back(&caller, None).await);
                }
                (Question::CallNamedUrls, Some(remote)) => {
                    let named = Some(handshake::peer_urls(headers));
                    evidence.at_named_url = Some(remote.call_back(&caller, named).await);
                }
                (Question::Vet(found), Some(remote)) => {
                    is_member();
                    evidence.vetted = Some(remote.vet(&caller, found).await?);
                }
                (_, None) => return Err(Reason::Stranger.into()),
            }
        }
        is_member();
        // A state that comes from etcd has no pins. A peer with a key has them, also those of members that are down.
        if purpose == Purpose::Stream && signer.is_some() && !peers.open_names().is_empty() {
            peers.refresh_listing(None);
        }
        Ok(remote)
    }

    fn search(&self, from: MemberId, headers: &HeaderMap) -> Option<Arc<Remote>> {
        // This member may be behind. A leader is not, and the URLs in its flags may have new owners.
        if self.api.context().status.raft.leader() != Some(self.identity.member) {
            self.peers.refresh_listing(Some(from));
        }
        let introduced = self.identity.credential.introduced(from, headers);
        let remote = self.peers.meet(from, introduced)?;
        remote.dial_soon();
        Some(remote)
    }
}
