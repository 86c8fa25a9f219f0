//! The side of a handshake that listens.

use super::certificate::Certificate;
use super::credentials::Credentials;
use super::{Stream, address};
use crate::api::{self, Peer, PeerAddress};
use crate::config::Security;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use std::io;
use std::sync::Arc;
use tokio_rustls::StartHandshake;

/// Answers handshakes on one port.
#[derive(Debug)]
pub struct Acceptor(Credentials);

impl Acceptor {
    pub(super) fn load(security: &Security, alpn: &[&str]) -> Result<Self, String> {
        let acceptor = Self(Credentials::load(
            security,
            security.key_pair.as_ref(),
            alpn,
        )?);
        acceptor.config().map_err(|error| error.to_string())?;
        Ok(acceptor)
    }

    fn config(&self) -> io::Result<ServerConfig> {
        let builder = self.0.builder(ServerConfig::builder_with_provider)?;
        let builder = match self.0.security.is_mutual() {
            true => builder.with_client_cert_verifier(self.0.verifier()),
            false => builder.with_no_client_auth(),
        };
        let own = self
            .0
            .own()
            .ok_or_else(|| io::Error::other("there is no certificate"))?;
        let mut config = builder.with_cert_resolver(own);
        config.alpn_protocols = self.0.alpn.clone();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Completes the handshake of a client that has said hello, and notes in `peer` what it has proved.
    pub async fn accept(
        &self,
        hello: StartHandshake<Box<dyn Stream>>,
        peer: &mut Peer,
    ) -> io::Result<Box<dyn Stream>> {
        let stream = hello.into_stream(Arc::new(self.config()?)).await?;
        peer.is_secure = true;
        if let Some([der, ..]) = stream.get_ref().1.peer_certificates() {
            let certificate =
                Certificate::parse(der).map_err(|error| io::Error::other(error.to_string()))?;
            if self.0.security.checks_address
                && let PeerAddress::Tcp(remote) = peer.address
            {
                address::check(&certificate, remote.ip()).await?;
            }
            if self.0.security.client_cert_auth {
                let common_name = certificate.common_name().to_owned();
                peer.certificate = Some(api::Certificate { common_name });
            }
        }
        Ok(Box::new(stream))
    }
}
