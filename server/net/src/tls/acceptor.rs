//! The side of a handshake that listens.

use super::attempt::Attempt;
use super::credentials::Credentials;
use super::recheck::Handshake;
use super::server_name::HidingIo;
use super::verifier::Trust;
use super::{Stream, address};
use crate::{Issuance, Peer, PeerAddress};
use rusd_settings::Security;
use rusd_x509::{Certificate, Role};
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use std::io;
use std::sync::Arc;
use tokio_rustls::LazyConfigAcceptor;

/// Answers handshakes on one port.
#[derive(Debug)]
pub struct Acceptor {
    pub(super) credentials: Arc<Credentials>,
    /// "client" or "peer".
    pub(crate) endpoint: &'static str,
}

impl Acceptor {
    /// Reads the files that `security` names. Messages call the listener `endpoint`.
    pub fn load(
        endpoint: &'static str,
        security: &Security,
        alpn: &[&str],
    ) -> Result<Self, String> {
        let acceptor = Self {
            credentials: Credentials::load(security, security.key_pair.as_ref(), alpn)?.into(),
            endpoint,
        };
        acceptor
            .config(acceptor.trust(), Arc::default())
            .map_err(|error| error.to_string())?;
        Ok(acceptor)
    }

    /// None if clients are not asked for a certificate.
    fn trust(&self) -> Option<Trust> {
        let is_mutual = self.credentials.security.is_mutual();
        is_mutual.then(|| self.credentials.trust())
    }

    fn config(&self, trust: Option<Trust>, attempt: Arc<Attempt>) -> io::Result<ServerConfig> {
        let mut protocols = self.credentials.alpn.clone();
        if attempt.prefers_http1() {
            protocols.sort_by_key(|it| it != b"http/1.1");
        }
        let builder = self
            .credentials
            .builder(ServerConfig::builder_with_provider, &attempt)?;
        let builder = match trust {
            Some(trust) => {
                builder.with_client_cert_verifier(self.credentials.verifier(trust, attempt))
            }
            None => builder.with_no_client_auth(),
        };
        let own = self
            .credentials
            .own()
            .ok_or_else(|| io::Error::other("there is no certificate"))?;
        let mut config = builder.with_cert_resolver(own);
        config.alpn_protocols = protocols;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Runs a whole handshake, and notes in `peer` what the client has proved. `attempt` keeps what the client has
    /// sent, also if this fails or is cancelled.
    pub(crate) async fn handshake(
        &self,
        stream: Box<dyn Stream>,
        peer: &mut Peer,
        attempt: &Arc<Attempt>,
    ) -> io::Result<Box<dyn Stream>> {
        let stream = HidingIo::new(stream, attempt.clone());
        let hello = LazyConfigAcceptor::new(Default::default(), stream).await?;
        attempt.note_server_name(hello.client_hello().server_name().unwrap_or_default());
        let trust = self.trust();
        let config = Arc::new(self.config(trust.clone(), attempt.clone())?);
        let handshake = trust.map(|trust| Handshake::begin(&self.credentials, trust, Role::Client));
        let stream = hello.into_stream(config).await?;
        peer.is_secure = true;
        if let Some([der, ..]) = stream.get_ref().1.peer_certificates() {
            let certificate =
                Certificate::parse(der).map_err(|error| io::Error::other(error.to_string()))?;
            if self.credentials.security.checks_address
                && let PeerAddress::Tcp(remote) = peer.address
            {
                address::check(&certificate, remote.ip()).await?;
            }
            peer.issuance = Some(Issuance {
                issuer: certificate.issuer_text(),
                not_after: certificate.not_after(),
            });
            if self.credentials.security.client_cert_auth {
                let common_name = certificate.common_name().to_owned();
                peer.certificate = Some(crate::Certificate { common_name });
            }
        }
        let Some(handshake) = handshake else {
            return Ok(Box::new(stream));
        };
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        handshake.follow(chain.to_vec(), peer.address.to_string(), stream)
    }
}
