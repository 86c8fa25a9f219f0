//! The handshake of a tunnel, through which a member relays the calls of one client connection.
//!
//! Any caller can use the name of a peer without a key. So the request carries only a random nonce. The healthy
//! member dials the sender's recorded peer URL, and exchanges the nonce there for the client's identity.

use super::dial;
use super::handshake::{self, Refusal, refusal};
use super::remote::Remote;
use super::responses::{Answer, empty, json};
use super::server::PeerServer;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use rusd_api::dial::{Dial, Dialed, Purpose};
use rusd_api::relaying::core::{Carriage, rank_peers};
use rusd_messages::MemberId;
use rusd_messages::judge::Reason;
use rusd_net::tls::Stream;
use rusd_net::{Certificate, Peer, PeerAddress};
use rusd_settings::Security;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(super) const PREFIX: &str = "/rusd/relay/";
/// Both are followed by the nonce.
pub(super) const OPEN_PATH: &str = "/rusd/relay/open/";
const CLAIM_PATH: &str = "/rusd/relay/claim/";
/// In the response that opens a tunnel: the healthy member has dropped the name in the claim.
const NAME_DROPPED: &str = "x-rusd-name-dropped";

const UNCLAIMED: Refusal = refusal(
    StatusCode::PRECONDITION_FAILED,
    "the member at the sender's recorded peer URL has not confirmed this tunnel",
);
const UNFIT: Refusal = refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "the member is relaying, behind, stopping or at its limit of client connections",
);

/// A connection that is available once the response to its upgrade has been sent.
pub type Upgrading = BoxFuture<'static, io::Result<Box<dyn Stream>>>;

/// Serves a tunnel as a connection of this client. False if there is no capacity for it.
type Serve = Box<dyn Fn(Peer, Upgrading) -> bool + Send + Sync>;

/// What the relaying member knows of its client.
#[derive(Deserialize, Serialize)]
struct Claim {
    /// An IP address with a port, or the path of a Unix socket.
    address: String,
    is_secure: bool,
    common_name: Option<String>,
    /// The healthy member must have reached it.
    revision: i64,
    is_for_snapshot: bool,
}

impl From<Claim> for Peer {
    fn from(claim: Claim) -> Self {
        let address = claim.address.parse::<SocketAddr>();
        Self {
            address: address.map_or_else(
                |_| PeerAddress::Unix(claim.address.into()),
                PeerAddress::Tcp,
            ),
            is_secure: claim.is_secure,
            certificate: claim
                .common_name
                .map(|common_name| Certificate { common_name }),
            // The relaying member has verified the certificate, and lists it.
            issuance: None,
        }
    }
}

/// Both ends of the handshake.
pub struct Tunnels {
    server: PeerServer,
    /// Whether this member verifies the certificates of its peers, as a TLS client and as a TLS server.
    verifies_peers: bool,
    serve: Serve,
    /// One for each dial in flight, by its nonce.
    claims: Mutex<HashMap<u128, Claim>>,
}

/// Withdraws a claim when its dial ends.
struct Offer<'a>(&'a Tunnels, u128);

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.claims().remove(&self.1);
    }
}

impl Tunnels {
    /// `serve` gets each tunnel that a peer opens.
    pub fn new(server: PeerServer, security: &Security, serve: Serve) -> Self {
        Self {
            server,
            verifies_peers: security.is_mutual() && !security.skips_verification,
            serve,
            claims: Mutex::default(),
        }
    }

    fn claims(&self) -> MutexGuard<'_, HashMap<u128, Claim>> {
        self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `is_secure` says whether the request came over TLS.
    pub(super) async fn answer<B>(
        &self,
        sender: &Remote,
        mut request: Request<B>,
        is_secure: bool,
    ) -> Answer {
        let upgrade = hyper::upgrade::on(&mut request);
        let path = request.uri().path();
        let nonce = |prefix| path.strip_prefix(prefix)?.parse::<u128>().ok();
        match (nonce(OPEN_PATH), nonce(CLAIM_PATH)) {
            (Some(nonce), _) => self.accept(sender, nonce, is_secure, upgrade).await,
            (_, Some(nonce)) => {
                let claim = self.claims().remove(&nonce);
                claim
                    .and_then(|it| serde_json::to_string(&it).ok())
                    .map(json)
                    .ok_or(UNCLAIMED)
            }
            _ => Err(handshake::BAD_PATH),
        }
    }

    async fn accept(
        &self,
        remote: &Remote,
        nonce: u128,
        is_secure: bool,
        upgrade: OnUpgrade,
    ) -> Answer {
        let api = &self.server.api;
        if api
            .context()
            .members()
            .iter()
            .all(|it| it.id != remote.id.0)
        {
            return Err(Reason::Stranger.into());
        }
        let path = format!("{CLAIM_PATH}{nonce}");
        let Ok((StatusCode::OK, claim)) = remote.ask(Method::GET, &path, Bytes::new()).await else {
            return Err(UNCLAIMED);
        };
        let mut claim: Claim = serde_json::from_slice(&claim).map_err(|_| UNCLAIMED)?;
        let has_tls = is_secure && remote.url().is_some_and(|it| it.scheme().is_tls());
        let dropped = claim
            .common_name
            .take_if(|_| !(has_tls && self.verifies_peers));
        let is_fit = api.serves_revision(claim.revision).await
            || claim.is_for_snapshot && api.saves_revision(claim.revision);
        if !is_fit || !(self.serve)(claim.into(), upgraded(upgrade).boxed()) {
            return Err(UNFIT);
        }
        let mut response = empty(StatusCode::SWITCHING_PROTOCOLS);
        add_upgrade(response.headers_mut());
        if dropped.is_some() {
            response.headers_mut().insert(NAME_DROPPED, 1.into());
        }
        Ok(response)
    }

    async fn open(
        &self,
        peer: MemberId,
        client: &Peer,
        revision: i64,
        purpose: Purpose,
    ) -> io::Result<Dialed> {
        let remote = self.server.peers.remote(peer);
        let found = remote.and_then(|it| Some((it.url()?, it.request_headers())));
        let (url, mut headers) =
            found.ok_or_else(|| io::Error::other(dial::DialError::NoAddress))?;
        let has_tls = url.scheme().is_tls();
        let sends_name = has_tls && self.verifies_peers;
        let certificate = client.certificate.clone().filter(|_| sends_name);
        let claim = Claim {
            address: client.address.to_string(),
            is_secure: client.is_secure,
            common_name: certificate.map(|it| it.common_name),
            revision,
            is_for_snapshot: purpose == Purpose::Snapshot,
        };
        let offer = Offer(self, rand::random());
        self.claims().insert(offer.1, claim);
        add_upgrade(&mut headers);
        let path = format!("{OPEN_PATH}{}", offer.1);
        let request = dial::compose(headers, &url, Method::GET, &path, Bytes::new())
            .map_err(io::Error::other)?;
        let (connector, timeout) = (
            &self.server.identity.connector,
            self.server.peers.shared().dial_timeout,
        );
        let response = dial::request(connector, &url, request, timeout)
            .await
            .map_err(io::Error::other)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let body = dial::small_body(response).await.map_err(io::Error::other)?;
            return Err(io::Error::other(dial::reason(&body)));
        }
        let has_name = sends_name && !response.headers().contains_key(NAME_DROPPED);
        let carriage = Carriage {
            lacks_tls: client.is_secure && !has_tls,
            lacks_name: client.certificate.is_some() && !has_name,
        };
        Ok((upgraded(hyper::upgrade::on(response)).await?, carriage))
    }
}

impl Dial for Tunnels {
    fn peers(&self) -> Vec<MemberId> {
        let context = self.server.api.context();
        let published = context.published.load();
        let members = published
            .members
            .iter()
            .map(|it| (MemberId(it.id), it.is_learner));
        let capable = members.filter(|it| context.connections.is_rusd(it.0));
        rank_peers(capable, context.status.raft.leader())
    }

    fn dial<'a>(
        &'a self,
        peer: MemberId,
        client: &'a Peer,
        revision: i64,
        purpose: Purpose,
    ) -> BoxFuture<'a, io::Result<Dialed>> {
        self.open(peer, client, revision, purpose).boxed()
    }
}

fn add_upgrade(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("rusd-relay"));
}

async fn upgraded(upgrade: OnUpgrade) -> io::Result<Box<dyn Stream>> {
    Ok(Box::new(TokioIo::new(
        upgrade.await.map_err(io::Error::other)?,
    )))
}
