//! Opens a new connection to each peer for `doctor`, as this member would after a restart.

use super::dial::{self, DialError};
use super::shared::Shared;
use bytes::Bytes;
use futures_util::future::join_all;
use rusd_api::insight::Dials;
use rusd_doctor::facts::TlsRefusal;
use rusd_messages::MemberId;
use rusd_net::tls::Connector;
use rusd_settings::EtcdUrl;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::timeout;

/// For the two dials of a peer. Together they stay below the timeout of a member that asks for the facts.
const FIRST_TIMEOUT: Duration = Duration::from_millis(1500);
const SECOND_TIMEOUT: Duration = Duration::from_secs(1);
const URLS_MAX: usize = 8;

/// The outcome of a new connection. Established streams survive a firewall, a stale DNS record and a new certificate.
enum Dial {
    Succeeds,
    Refused(TlsRefusal),
    /// A socket opens, but no request has shown that the certificates are accepted.
    Unverified,
    Fails,
}

/// Requests a page, so that both ends verify each other with the files that they have now.
async fn request_version(connector: &Connector, url: &EtcdUrl, within: Duration) -> Dial {
    let request = dial::get(connector, url, "/version", Bytes::new(), within);
    match timeout(within, request).await {
        Ok(Ok(_)) => Dial::Succeeds,
        Ok(Err(DialError::Connect(error))) if error.kind() == ErrorKind::InvalidData => {
            TlsRefusal::of_handshake(&error.to_string()).map_or(Dial::Fails, Dial::Refused)
        }
        // TLS 1.3 verifies a caller after the caller's handshake has ended. So does the check of its address.
        Ok(Err(DialError::Http(_))) if url.scheme().is_tls() => Dial::Refused(TlsRefusal::ByPeer),
        _ => Dial::Fails,
    }
}

async fn dial_url(connector: &Connector, url: EtcdUrl) -> Dial {
    // A peer logs a connection without a request as rejected, so a request comes first.
    match request_version(connector, &url, FIRST_TIMEOUT).await {
        Dial::Succeeds => Dial::Succeeds,
        // A peer that stops also closes a connection, but only once.
        Dial::Refused(_) => request_version(connector, &url, SECOND_TIMEOUT).await,
        // The peer may be busy. Its kernel then still accepts a socket.
        _ => match timeout(SECOND_TIMEOUT, connector.open_socket(&url, None)).await {
            Ok(Ok(_)) if url.scheme().is_tls() => Dial::Unverified,
            Ok(Ok(_)) => Dial::Succeeds,
            _ => Dial::Fails,
        },
    }
}

/// The best outcome at any URL of a peer. Of a peer that is not connected, only a refusal is of interest.
async fn dial_peer(connector: &Connector, urls: &[String], is_connected: bool) -> Dial {
    let urls = urls.iter().take(URLS_MAX);
    let dials = urls
        .filter_map(|url| url.parse::<EtcdUrl>().ok())
        .filter(|url| is_connected || url.scheme().is_tls())
        .map(|url| dial_url(connector, url));
    let rank = |it: &Dial| match it {
        Dial::Succeeds => 0,
        Dial::Refused(_) => 1,
        Dial::Unverified => 2,
        Dial::Fails => 3,
    };
    let outcomes = join_all(dials).await;
    outcomes.into_iter().min_by_key(rank).unwrap_or(Dial::Fails)
}

/// Dials all other members at once.
pub(super) async fn all(shared: &Shared) -> Dials {
    let members = shared.published.load().members.clone();
    let others = members
        .iter()
        .filter(|it| it.id != shared.identity.member.0);
    let outcomes = join_all(others.map(|member| async move {
        let is_connected = shared.connections.is_etcd(MemberId(member.id)).is_some();
        let dial = dial_peer(&shared.identity.connector, &member.peer_ur_ls, is_connected);
        (member.id, is_connected, dial.await)
    }));
    let mut dials = Dials::default();
    for (id, is_connected, outcome) in outcomes.await {
        match outcome {
            Dial::Refused(refusal) => dials.refusals.push((id, refusal)),
            Dial::Unverified => dials.unverified.push(id),
            Dial::Fails if is_connected => dials.undialable.push(id),
            Dial::Fails | Dial::Succeeds => {}
        }
    }
    dials
}
