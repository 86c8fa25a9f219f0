//! All that is asked of the other end's certificate, in the form that rustls calls.

use super::attempt::Attempt;
use super::server_name;
use rusd_settings::AllowedNames;
use rusd_x509::{Authorities, Certificate, Revocations, Role};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

/// One version of the CA bundle and of the revocation lists.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    pub(super) authorities: Arc<Authorities>,
    pub(super) revocations: Option<Arc<Revocations>>,
}

impl Trust {
    pub(super) fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        self.authorities
            .verify(der, intermediates, role, now, self.revocations.as_deref())
    }

    /// Whether no file was reloaded between the two.
    pub(super) fn is_same_version(&self, other: &Self) -> bool {
        let lists = |it: &Self| it.revocations.as_ref().map(Arc::as_ptr);
        Arc::ptr_eq(&self.authorities, &other.authorities) && lists(self) == lists(other)
    }
}

/// The rules of one handshake.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Trust,
    pub(super) allowed: AllowedNames,
    pub(super) takes_any_server: bool,
    pub(super) attempt: Arc<Attempt>,
}

impl Verifier {
    fn verify<'a>(
        &self,
        der: &'a CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<Certificate<'a>, CertificateError> {
        self.trust.verify(der, intermediates, role, now)?;
        let certificate = Certificate::parse(der)?;
        let is_allowed = match &self.allowed {
            AllowedNames::Any => true,
            AllowedNames::CommonNames(names) => {
                names.iter().any(|name| name == certificate.common_name())
            }
            AllowedNames::Hosts(hosts) => hosts.iter().any(|host| certificate.names(host)),
        };
        if !is_allowed {
            let subject = certificate.subject_text();
            return Err(rusd_x509::rejection(format!(
                "client certificate authentication failed: \"{subject}\" has none of the allowed names"
            )));
        }
        Ok(certificate)
    }
}

/// The proof that the other end has the key, which is the same for both roles.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let message = &match self.attempt.hides_server_name() {
                true => server_name::swapped(message),
                false => message.into(),
            };
            rusd_x509::verify_tls12_signature(message, der, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            rusd_x509::verify_tls13_signature(message, der, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            rusd_x509::signature_schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.authorities.hints()
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let certificate = Certificate::decode(der).map_err(CertificateError::from)?;
        self.attempt.note_certificate(&certificate);
        self.verify(der, intermediates, Role::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _sent_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.takes_any_server {
            return Ok(ServerCertVerified::assertion());
        }
        let certificate = self.verify(der, intermediates, Role::Server, now)?;
        certificate.check_host(self.attempt.server_name().unwrap_or_default())?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}
