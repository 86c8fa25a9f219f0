//! The client side of TLS, and the validity of the certificates involved.

use crate::Result;
use crate::cli::Settings;
use crate::client::Stream;
use rusd_command_line::FileKind;
use rusd_x509::{Authorities, Certificate, ServerVerifier};
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub use rusd_doctor::observed::{Expiry, checked_expiries, expiries};

/// Receives what a server sends in a handshake, even if that then fails.
#[derive(Clone, Debug, Default)]
pub struct Presented {
    chain: Arc<OnceLock<Vec<CertificateDer<'static>>>>,
    certificate_request: Arc<AtomicBool>,
}

impl Presented {
    pub fn chain(&self) -> Option<&[CertificateDer<'static>]> {
        self.chain.get().map(Vec::as_slice)
    }

    pub fn has_certificate_request(&self) -> bool {
        self.certificate_request.load(Ordering::Relaxed)
    }
}

/// Responds to a request for a client certificate, and records it.
#[derive(Debug)]
struct Resolver(Option<Arc<CertifiedKey>>, Presented);

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.1.certificate_request.store(true, Ordering::Relaxed);
        self.0.clone()
    }

    fn has_certs(&self) -> bool {
        self.0.is_some()
    }
}

/// The contents of `--cacert`, `--cert` and `--key`.
#[derive(Debug)]
pub struct Tls {
    provider: Arc<CryptoProvider>,
    /// None without `--cacert`.
    roots: Option<Arc<Authorities>>,
    pub authorities: Vec<CertificateDer<'static>>,
    pub identity: Option<Arc<CertifiedKey>>,
    skip_verify: bool,
}

/// What a handshake is for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Purpose {
    Grpc,
    Http,
    /// Only to see what any visitor sees. Nothing is verified, and no client certificate is sent.
    Inspect,
}

fn read_certificates(flag: &str, path: &str) -> Result<Vec<CertificateDer<'static>>> {
    let pem = FileKind::Tls.read(path).map_err(|error| error.to_string());
    pem.and_then(|pem| rusd_x509::certificates(&pem))
        .map_err(|error| format!("{flag}: cannot read {path}: {error}"))
}

fn read_identity(provider: &CryptoProvider, cert: &str, key: &str) -> Result<Arc<CertifiedKey>> {
    let chain = read_certificates("--cert", cert)?;
    let pem = FileKind::Tls.read(key).map_err(|error| error.to_string());
    let der = pem
        .and_then(|pem| PrivateKeyDer::from_pem_slice(&pem).map_err(|error| error.to_string()))
        .map_err(|error| format!("--key: cannot read a PEM private key from {key}: {error}"))?;
    let signer = provider.key_provider.load_private_key(der);
    let signer = signer.map_err(|error| format!("--key: cannot use {key}: {error}"))?;
    let first = chain.first().and_then(|der| Certificate::parse(der).ok());
    if first.is_none_or(|first| Some(first.public_key()) != signer.public_key()) {
        return Err(format!(
            "--key: {key} is not the key of the certificate {cert}"
        ));
    }
    Ok(Arc::new(CertifiedKey::new(chain, signer)))
}

fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(error)) => {
            let reason = rusd_x509::of_certificate(error).text;
            format!("TLS handshake failed: invalid peer certificate: {reason}")
        }
        _ => format!("TLS handshake failed: {error}"),
    }
}

impl Tls {
    pub fn load(settings: &Settings) -> Result<Arc<Self>> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let cacert = settings.cacert.as_ref();
        let authorities = cacert.map(|path| read_certificates("--cacert", path));
        let authorities = authorities.transpose()?;
        let roots = authorities.clone().map(Authorities::new).map(Arc::new);
        let identity = settings.identity.as_ref();
        let identity = identity.map(|(cert, key)| read_identity(&provider, cert, key));
        Ok(Arc::new(Self {
            identity: identity.transpose()?,
            provider,
            roots,
            authorities: authorities.unwrap_or_default(),
            skip_verify: settings.skip_verify,
        }))
    }

    /// Names the client certificate if a new connection has failed after the server asked for one. The server's alert
    /// cannot be relied on: a TCP reset may discard it.
    pub fn explain_failure(&self, presented: &Presented, error: String) -> String {
        if !presented.has_certificate_request() || error.contains("invalid peer certificate") {
            return error;
        }
        match self.identity {
            None => "the member requires a client certificate: set --cert and --key".into(),
            Some(_) => format!(
                "the member closed the connection at the client certificate of --cert: {error}"
            ),
        }
    }

    /// Runs the handshake with `host`.
    pub async fn connect<S: Stream>(
        &self,
        host: &str,
        socket: S,
        purpose: Purpose,
        presented: Presented,
    ) -> Result<TlsStream<S>> {
        // rustls cannot send a name such as `etcd.1`, and sends no name for an address. The verifier checks `host`.
        let sent = ServerName::try_from(host.to_owned())
            .unwrap_or_else(|_| ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into()));
        let handshake = self
            .connector(host, purpose, presented)?
            .connect(sent, socket);
        handshake.await.map_err(|error| explain(&error))
    }

    fn connector(
        &self,
        host: &str,
        purpose: Purpose,
        presented: Presented,
    ) -> Result<TlsConnector> {
        let verifies = !self.skip_verify && purpose != Purpose::Inspect;
        let verifier = ServerVerifier {
            authorities: verifies.then(|| self.roots.clone().unwrap_or_else(Authorities::system)),
            host: Some(host.to_owned()),
            presented: presented.chain.clone(),
        };
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let identity = self
            .identity
            .clone()
            .filter(|_| purpose != Purpose::Inspect);
        let mut config = builder.with_client_cert_resolver(Arc::new(Resolver(identity, presented)));
        let protocol = if purpose == Purpose::Grpc {
            "h2"
        } else {
            "http/1.1"
        };
        config.alpn_protocols = vec![protocol.into()];
        Ok(TlsConnector::from(Arc::new(config)))
    }
}
