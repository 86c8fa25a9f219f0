//! The side of a handshake that dials.

use super::attempt::Attempt;
use super::credentials::Credentials;
use super::recheck::Handshake;
use super::verifier::Trust;
use super::{Stream, TlsError};
use crate::Reregister;
use futures_util::future::BoxFuture;
use rusd_settings::{EtcdUrl, Security};
use rusd_x509::{Reason, Role};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;

/// Connects to URLs of any scheme. By default it shows no certificate, and trusts whom the system trusts.
#[derive(Clone, Debug, Default)]
pub struct Connector(Arc<Credentials>, Option<IpAddr>, Option<IpAddr>);

impl Connector {
    /// Reads the files. `of` says in errors whose they are; `alpn` are the protocols to offer.
    pub fn load(of: &'static str, security: &Security, alpn: &[&str]) -> Result<Self, TlsError> {
        let own = security
            .client_key_pair
            .as_ref()
            .or(security.key_pair.as_ref());
        let credentials = Credentials::load(security, own, alpn).map_err(TlsError::of(of))?;
        Ok(Self(Arc::new(credentials), None, None))
    }

    pub(super) fn credentials(&self) -> &Arc<Credentials> {
        &self.0
    }

    /// The common name in the certificate that it presents now.
    pub fn common_name(&self) -> Option<String> {
        self.0.common_name()
    }

    /// Makes TCP connections come from this address. With None the system chooses it.
    pub fn with_local_address(self, address: Option<IpAddr>) -> Self {
        Self(self.0, address, self.2)
    }

    /// Connects to this one address of a URL's host. The certificate must still name the host.
    pub fn at(self, address: Option<IpAddr>) -> Self {
        Self(self.0, self.1, address)
    }

    /// Connects, with TLS if the URL asks for it. The caller bounds the time.
    pub async fn connect(&self, url: &EtcdUrl) -> io::Result<Box<dyn Stream>> {
        self.connect_for(url, None).await
    }

    /// As [`connect`](Self::connect), for a task of another runtime. The handshake still runs in the caller's task.
    pub fn connect_for<'a>(
        &'a self,
        url: &'a EtcdUrl,
        runtime: Option<&'a Handle>,
    ) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let stream = self.open_socket(url, runtime).await?;
            if !url.scheme().is_tls() {
                return Ok(stream);
            }
            let name = self
                .0
                .security
                .server_name
                .as_deref()
                .unwrap_or(url.server_name());
            let trust = self.0.trust();
            let connector = TlsConnector::from(Arc::new(self.config(trust.clone(), name)?));
            let handshake = Handshake::begin(&self.0, trust, Role::Server);
            // rustls cannot send a name such as `etcd.1`, and sends no name for an address. The verifier checks `name`.
            let sent = ServerName::try_from(name.to_owned())
                .unwrap_or_else(|_| ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()));
            match connector.connect(sent, stream).await {
                Ok(stream) => {
                    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                    handshake.follow(chain.to_vec(), url.to_string(), stream)
                }
                Err(error) => Err(io::Error::new(error.kind(), Reason::of(&error).text)),
            }
        })
    }

    /// Connects without a TLS handshake.
    pub async fn open_socket(
        &self,
        url: &EtcdUrl,
        runtime: Option<&Handle>,
    ) -> io::Result<Box<dyn Stream>> {
        fn boxed(
            socket: impl Stream + Reregister,
            runtime: Option<&Handle>,
        ) -> io::Result<Box<dyn Stream>> {
            Ok(Box::new(match runtime {
                Some(runtime) => socket.reregister(runtime)?,
                None => socket,
            }))
        }
        Ok(match url.unix_path() {
            Some(path) => boxed(UnixStream::connect(path).await?, runtime)?,
            None => {
                let address = self.2.map(|it| it.to_string());
                let (host, port) = (
                    address.as_deref().or(url.host()).unwrap_or_default(),
                    url.port().unwrap_or_default(),
                );
                boxed(crate::connect(host, port, self.1).await?, runtime)?
            }
        })
    }

    fn config(&self, trust: Trust, server_name: &str) -> io::Result<ClientConfig> {
        let attempt = Arc::<Attempt>::default();
        attempt.note_server_name(server_name);
        let builder = self
            .0
            .builder(ClientConfig::builder_with_provider, &attempt)?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(self.0.verifier(trust, attempt));
        let mut config = match self.0.own() {
            Some(own) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = self.0.alpn.clone();
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}
