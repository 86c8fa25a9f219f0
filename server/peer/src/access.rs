//! The check of a caller that runs before each route of the peer port. `rusd_messages::peer_keys` decides.

use super::handshake::{self, Refusal, UNPROCESSED, refusal};
use super::remote::Remote;
use super::responses::{PeerBody, text};
use super::routes::Named;
use super::server::PeerServer;
use super::stream::Kind;
use http::header::{ACCEPT_LANGUAGE, ORIGIN, USER_AGENT};
use http::{HeaderMap, Response, StatusCode};
use rusd_messages::MemberId;
use std::sync::Arc;
use std::time::Duration;

/// How long the check of an unknown sender may take: less than the sender waits for the response.
const OLD_CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);

/// A 403 or a 410 would stop a member of etcd, and a 404 would tell it that a lease is lost.
const UNSIGNED: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "the request is not signed with a member's key. If the sender is a member, its peers must be able to dial its \
     recorded peer URL: check DNS, the firewall and its certificate",
);

/// The response to a browser. After DNS rebinding, a page's GET has no `Origin`, but it cannot omit the other two.
pub fn refuse_browser(headers: &HeaderMap) -> Option<Response<PeerBody>> {
    let mut agents = headers.get_all(USER_AGENT).iter();
    let is_browser = headers.contains_key(ORIGIN)
        || headers.contains_key(ACCEPT_LANGUAGE)
        || agents.any(|it| it.as_bytes().starts_with(b"Mozilla/"));
    let reason = "the peer port serves no browser: use a client URL\n";
    is_browser.then(|| text(StatusCode::PRECONDITION_FAILED, reason.to_owned()))
}

/// Reads `KIND/SENDER` in the path of a stream.
pub(super) fn stream_of(path: &str) -> Result<(Kind, MemberId), Refusal> {
    let (kind, from) = path.split_once('/').ok_or(handshake::BAD_PATH)?;
    let kind = Kind::named(kind).ok_or(handshake::BAD_PATH)?;
    Ok((kind, handshake::parse_id(from).ok_or(handshake::BAD_FROM)?))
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
    /// The member that has sent a request, if that is evident without a call back.
    pub(super) fn evident_sender(&self, headers: &HeaderMap) -> Option<MemberId> {
        self.identity.accepts(headers).ok()?;
        let remote = self.peers.remote(handshake::sender(headers)?)?;
        remote.admits(remote.signer(headers)).then_some(remote.id)
    }

    /// The member whose name the caller may use. The refusals come in etcd's order (PP-05).
    pub(super) async fn named_sender(
        &self,
        route: Named<'_>,
        headers: &HeaderMap,
    ) -> Result<Arc<Remote>, Refusal> {
        self.identity.accepts(headers)?;
        let from = match route {
            Named::Stream(path) => stream_of(path)?.1,
            _ => handshake::sender(headers).ok_or(handshake::BAD_FROM)?,
        };
        let is_extension = matches!(route, Named::Extension(_));
        if self.was_removed(from) || !is_extension && self.is_of_old_cluster(from, headers).await {
            return Err(self.removal(route, from, headers));
        }
        if handshake::has_forced_out(headers) {
            return Err(handshake::FORCED);
        }
        if is_extension && !handshake::is_rusd(headers) {
            return Err(handshake::NOT_RUSD);
        }
        self.peers.shared().check_history(headers)?;
        self.identity.takes(headers)?;
        self.peers.policies().admits(handshake::is_rusd(headers))?;
        let sender = self.prove(from, headers).await?;
        // This member may have dropped pins while it ran release 1.3.0. A peer with a key has them.
        if matches!(route, Named::Stream(_))
            && sender.signer(headers).is_some()
            && !self.peers.open_names().is_empty()
        {
            self.peers.refresh_listing(None);
        }
        Ok(sender)
    }

    /// The member that has sent one of etcd's requests without a sender. None if the name of any member is open.
    pub(super) async fn unnamed_sender(
        &self,
        headers: &HeaderMap,
    ) -> Result<Option<MemberId>, Refusal> {
        let is_named = handshake::is_rusd(headers)
            && self.identity.accepts(headers).is_ok()
            && self.peers.shared().check_history(headers).is_ok();
        if let Some(from) = handshake::sender(headers).filter(|it| !self.was_removed(*it))
            && is_named
            && self.prove(from, headers).await.is_ok()
        {
            return Ok(Some(from));
        }
        match self.peers.open_names().is_empty() {
            true => Err(UNSIGNED),
            false => Ok(None),
        }
    }

    async fn prove(&self, from: MemberId, headers: &HeaderMap) -> Result<Arc<Remote>, Refusal> {
        let known = self.peers.remote(from);
        let signer = known.as_ref().and_then(|it| it.signer(headers));
        if let Some(remote) = known.filter(|it| it.admits(signer)) {
            return Ok(remote);
        }
        // This member may be behind. A leader is not, and the URLs in its flags may have new owners.
        if self.api.context().status.raft.leader() != Some(self.identity.member) {
            self.peers.refresh_listing(Some(from));
        }
        let introduced = self.identity.credential.introduced(from, headers);
        let remote = self.peers.meet(from, introduced);
        let remote = remote.ok_or(handshake::STRANGER)?;
        if handshake::addressee(headers).is_some() && !self.identity.is_addressee(headers) {
            return Err(handshake::NOT_ME);
        }
        match remote.admits_after_call_back(remote.signer(headers)).await {
            true => Ok(remote),
            false => Err(UNSIGNED),
        }
    }

    /// The refusal of a former member. It needs no proof.
    fn removal(&self, route: Named<'_>, from: MemberId, headers: &HeaderMap) -> Refusal {
        let peers = &self.peers;
        match route {
            Named::Messages | Named::Image => UNPROCESSED,
            Named::Extension(_) => handshake::REMOVED,
            Named::Stream(_) if peers.vetting().is_misdirected(peers.shared(), headers) => {
                handshake::NOT_ME
            }
            Named::Stream(_) => {
                if handshake::has_forced_out(headers)
                    && let Some(signer) = self.identity.credential.signer(from, headers)
                {
                    peers.forced_out_by(from, signer);
                }
                handshake::REMOVED
            }
        }
    }

    /// Whether a force, and no membership change, explains why a caller is refused as removed.
    pub(super) fn is_from_forced_out(&self, headers: &HeaderMap) -> bool {
        let sender = handshake::sender(headers);
        sender.is_some_and(|it| self.peers.has_forced_out(it) || !self.was_removed(it))
    }

    fn was_removed(&self, member: MemberId) -> bool {
        let published = self.api.context().published.load();
        published.removed.contains(&member)
    }

    /// Whether this member was forced, and the sender joined the old cluster without this member learning of it. Every
    /// member of the new cluster is listed after a linearizable read. Without a leader the sender is given the benefit
    /// of the doubt, because it may be the new leader.
    async fn is_of_old_cluster(&self, sender: MemberId, headers: &HeaderMap) -> bool {
        let (context, peers) = (self.api.context(), &self.peers);
        let is_unknown = || {
            let members = &context.published.load().members;
            members.iter().all(|member| member.id != sender.0)
        };
        if !peers.was_forced()
            || !is_unknown()
            || peers.vetting().is_from_after_force(peers.shared(), headers)
        {
            return false;
        }
        let read = tokio::time::timeout(OLD_CLUSTER_TIMEOUT, context.linearize()).await;
        matches!(read, Ok(Ok(()))) && is_unknown()
    }
}
