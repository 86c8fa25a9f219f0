//! The verification of a server, for a client that has no revocation list and no allowed names.

use crate::{Authorities, Certificate, Role, signature};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::{Arc, OnceLock};

/// Verifies servers for rustls.
#[derive(Debug)]
pub struct ServerVerifier {
    /// With None, any certificate is accepted.
    pub authorities: Option<Arc<Authorities>>,
    /// The host that the certificate must be for. With None, it is the name that rustls was given.
    pub host: Option<String>,
    /// Receives the first chain that a server presents, before it is verified.
    pub presented: Arc<OnceLock<Vec<CertificateDer<'static>>>>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.presented.get_or_init(|| {
            let chain = [der].into_iter().chain(intermediates);
            chain.map(|der| der.clone().into_owned()).collect()
        });
        if let Some(authorities) = &self.authorities {
            authorities.verify(der, intermediates, Role::Server, now, None)?;
            let certificate = Certificate::decode(der).map_err(CertificateError::from)?;
            certificate.check_host(self.host.as_deref().unwrap_or(&name.to_str()))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12_signature(message, der, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13_signature(message, der, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::signature_schemes()
    }
}
