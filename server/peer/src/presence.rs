//! Finds out whether a member runs, for a snapshot without a quorum.

use super::dial::{self, DialError};
use super::greeting::NOT_STARTED;
use super::handshake;
use super::shared::Shared;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use http::{HeaderMap, Method, StatusCode};
use rusd_api::snapshot::{Presence, Prober};
use rusd_messages::ClusterId;
use rusd_net::tls::Connector;
use rusd_settings::EtcdUrl;
use std::time::Duration;

/// A process without a member holds a request for 10 s, in case its member starts.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(12);

/// Probes with a request that etcd and all releases of rusd answer.
pub struct PortProber {
    connector: Connector,
    cluster: ClusterId,
    dial_timeout: Duration,
}

impl std::fmt::Debug for PortProber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PortProber").finish_non_exhaustive()
    }
}

impl PortProber {
    /// Dials with this member's identity.
    pub fn new(shared: &Shared) -> Self {
        Self {
            connector: shared.identity.connector.clone(),
            cluster: shared.identity.cluster,
            dial_timeout: shared.dial_timeout,
        }
    }

    async fn ask(&self, url: &EtcdUrl) -> Result<Presence, DialError> {
        let request = dial::compose(HeaderMap::new(), url, Method::GET, "/members", Bytes::new())?;
        let mut connection = dial::connect(&self.connector, url, self.dial_timeout).await?;
        let response =
            tokio::time::timeout(RESPONSE_TIMEOUT, connection.send_request(request)).await;
        let response = response.map_err(|_| DialError::Timeout(RESPONSE_TIMEOUT))??;
        let (status, cluster) = (response.status(), handshake::cluster(response.headers()));
        let body = dial::small_body(response).await?;
        Ok(match cluster {
            _ if status == StatusCode::SERVICE_UNAVAILABLE && body == NOT_STARTED => Presence::Down,
            Some(cluster) if cluster == self.cluster => Presence::Running,
            Some(_) => Presence::Down,
            // A proxy has responded.
            None => Presence::Silent,
        })
    }

    async fn at(&self, url: &str) -> Presence {
        let Ok(url) = url.parse() else {
            return Presence::Silent;
        };
        match self.ask(&url).await {
            Ok(presence) => presence,
            Err(error) if error.is_refused() => Presence::Down,
            Err(_) => Presence::Silent,
        }
    }
}

impl Prober for PortProber {
    /// A member is down only if it is so at each of its URLs.
    fn probe(&self, peer_urls: Vec<String>) -> BoxFuture<'_, Presence> {
        Box::pin(async move {
            let found = join_all(peer_urls.iter().map(|it| self.at(it))).await;
            if found.contains(&Presence::Running) {
                Presence::Running
            } else if found.is_empty() || found.contains(&Presence::Silent) {
                Presence::Silent
            } else {
                Presence::Down
            }
        })
    }
}
