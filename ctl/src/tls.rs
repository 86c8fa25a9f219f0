//! The client side of TLS, and the validity of the certificates involved.

use crate::Result;
use crate::cli::Settings;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore, SignatureScheme,
};
use std::sync::{Arc, OnceLock};
use tokio_rustls::TlsConnector;

pub use rusd_doctor::observed::{Expiry, expiries};

/// Receives the chain that a server presents, even if the handshake then fails.
pub type Presented = Arc<OnceLock<Vec<Expiry>>>;

/// The contents of `--cacert`, `--cert` and `--key`.
#[derive(Debug)]
pub struct Tls {
    provider: Arc<CryptoProvider>,
    roots: RootCertStore,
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
    match CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect::<std::result::Result<Vec<_>, _>>)
    {
        Ok(chain) if chain.is_empty() => Err(format!("{flag}: {path} contains no PEM certificate")),
        Ok(chain) if expiries(&chain).len() < chain.len() => {
            Err(format!("{flag}: {path} contains a damaged certificate"))
        }
        Ok(chain) => Ok(chain),
        Err(error) => Err(format!("{flag}: cannot read {path}: {error}")),
    }
}

fn read_identity(provider: &CryptoProvider, cert: &str, key: &str) -> Result<Arc<CertifiedKey>> {
    let chain = read_certificates("--cert", cert)?;
    let der = PrivateKeyDer::from_pem_file(key)
        .map_err(|error| format!("--key: cannot read a PEM private key from {key}: {error}"))?;
    let signer = provider.key_provider.load_private_key(der);
    let signer = signer.map_err(|error| format!("--key: cannot use {key}: {error}"))?;
    let identity = CertifiedKey::new(chain, signer);
    // Other errors are left to the server: rustls cannot parse X.509 version 1, which etcd accepts.
    match identity.keys_match() {
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(format!(
            "--key: {key} is not the key of the certificate {cert}"
        )),
        _ => Ok(Arc::new(identity)),
    }
}

impl Tls {
    pub fn load(settings: &Settings) -> Result<Arc<Self>> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        let mut authorities = Vec::new();
        match &settings.cacert {
            Some(path) => {
                authorities = read_certificates("--cacert", path)?;
                roots.add_parsable_certificates(authorities.clone())
            }
            None => roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
        };
        let identity = settings.identity.as_ref();
        let identity = identity.map(|(cert, key)| read_identity(&provider, cert, key));
        Ok(Arc::new(Self {
            identity: identity.transpose()?,
            provider,
            roots,
            authorities,
            skip_verify: settings.skip_verify,
        }))
    }

    pub fn connector(
        self: &Arc<Self>,
        purpose: Purpose,
        presented: Presented,
    ) -> Result<TlsConnector> {
        let verifier = Verifier {
            tls: self.clone(),
            accepts_any: self.skip_verify || purpose == Purpose::Inspect,
            presented,
        };
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self
            .identity
            .clone()
            .filter(|_| purpose != Purpose::Inspect)
        {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        let protocol = if purpose == Purpose::Grpc {
            "h2"
        } else {
            "http/1.1"
        };
        config.alpn_protocols = vec![protocol.into()];
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

#[derive(Debug)]
struct Verifier {
    tls: Arc<Tls>,
    accepts_any: bool,
    presented: Presented,
}

impl Verifier {
    /// Whether `--cacert` contains this very certificate, and it is valid now. etcdctl accepts such a certificate even
    /// if it is marked as a CA, as `openssl req -x509` does.
    fn is_pinned(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        self.tls.authorities.iter().any(|it| it == leaf)
            && x509_parser::parse_x509_certificate(leaf).is_ok_and(|(_, it)| {
                let validity = it.validity();
                (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now)
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, Error> {
        self.presented
            .get_or_init(|| expiries(&[std::slice::from_ref(leaf), intermediates].concat()));
        if !self.accepts_any {
            let parsed = ParsedCertificate::try_from(leaf)?;
            if !self.is_pinned(leaf, now) {
                let algorithms = self.tls.provider.signature_verification_algorithms.all;
                let roots = &self.tls.roots;
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    roots,
                    intermediates,
                    now,
                    algorithms,
                )?;
            }
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.tls.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.tls.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.tls
            .provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
