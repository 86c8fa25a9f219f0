//! Who is trusted, and whom they vouch for.
//!
//! Paths are built and verified by webpki. It is made for the web, and differs from Go in both directions:
//!
//! - It believes whatever is in the bundle. Here an authority must be one, and valid, to vouch for others.
//! - It refuses what `openssl` makes unless told otherwise: an end's certificate that is of version 1, or is marked as
//!   an authority. Here such a one passes if it is in the bundle itself, or is signed by an authority that is.

use super::certificate::{Certificate, Role};
use super::credentials::ALGORITHMS;
use super::revocations::Revocations;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use std::sync::{Arc, LazyLock};
use tracing::warn;
use webpki::{EndEntityCert, KeyUsage};

/// Names of more authorities than this are not told to clients: the message has room for 64 KiB.
const HINTS_MAX: usize = 32;

/// A bundle of trusted certificates.
#[derive(Debug)]
pub struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// By which a client that has several certificates chooses.
    pub(super) hints: Vec<DistinguishedName>,
}

/// The certificates in a PEM text: at least one, and all well formed.
pub(super) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(|_| "its PEM is damaged or cut short")?;
    match all.iter().position(|der| Certificate::parse(der).is_err()) {
        Some(position) => Err(format!(
            "its certificate number {} is damaged",
            position + 1
        )),
        None if all.is_empty() => Err("it has no certificate in PEM".to_owned()),
        None => Ok(all),
    }
}

impl Authorities {
    /// Reads a bundle.
    pub fn parse(pem: &[u8]) -> Result<Self, String> {
        certificates(pem).map(Self::new)
    }

    /// Those of the system, which are read when they are first needed.
    pub(super) fn system() -> Arc<Self> {
        static SYSTEM: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
            let found = rustls_native_certs::load_native_certs();
            if let Some(error) = found.errors.first() {
                warn!(%error, "cannot read all authorities of the system");
            }
            Arc::new(Authorities::new(found.certs))
        });
        SYSTEM.clone()
    }

    fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let parsed = certificates.iter().flat_map(|der| Certificate::parse(der));
        let hints = match certificates.len() {
            ..=HINTS_MAX => parsed
                .map(|one| one.0.subject().as_raw().to_vec().into())
                .collect(),
            _ => Vec::new(),
        };
        Self {
            certificates,
            hints,
        }
    }

    /// Whether they vouch for a certificate in a role, by way of the intermediates that came with it. One of them
    /// that is revoked vouches for nobody.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
        revoked: Option<&Revocations>,
    ) -> Result<(), CertificateError> {
        let certificate = Certificate::parse(der)?;
        certificate.check(role, now)?;
        if self.certificates.iter().any(|trusted| trusted == der) {
            return Ok(());
        }
        let (issuers, anchors): (Vec<_>, Vec<_>) = self
            .certificates
            .iter()
            .filter_map(|der| {
                Certificate::parse(der)
                    .ok()
                    .zip(webpki::anchor_from_trusted_cert(der).ok())
            })
            .filter(|(issuer, _)| issuer.may_issue() && issuer.check(role, now).is_ok())
            .filter(|(issuer, _)| !revoked.is_some_and(|revoked| revoked.contains(issuer)))
            .unzip();
        let usage = match role {
            Role::Client => KeyUsage::client_auth(),
            Role::Server => KeyUsage::server_auth(),
        };
        let path = EndEntityCert::try_from(der).and_then(|end| {
            end.verify_for_usage(
                ALGORITHMS.all,
                &anchors,
                intermediates,
                now,
                usage,
                None,
                None,
            )
            .map(drop)
        });
        match path {
            Ok(()) => Ok(()),
            Err(
                webpki::Error::UnsupportedCertVersion
                | webpki::Error::CaUsedAsEndEntity
                // It does not know the purpose "any".
                | webpki::Error::RequiredEkuNotFoundContext(_),
            ) if issuers.iter().any(|issuer| has_issued(issuer, &certificate)) => Ok(()),
            Err(webpki::Error::UnknownIssuer) => Err(CertificateError::UnknownIssuer),
            Err(error) => Err(CertificateError::Other(OtherError(Arc::new(error)))),
        }
    }
}

/// A path of one step. Constraints on names are webpki's to judge, so an issuer that has any does not count.
fn has_issued(issuer: &Certificate<'_>, Certificate(issued): &Certificate<'_>) -> bool {
    issuer.0.subject().as_raw() == issued.issuer().as_raw()
        && matches!(issuer.0.name_constraints(), Ok(None))
        && issuer.has_signed(
            issued.tbs_certificate.as_ref(),
            &issued.signature_value.data,
            ALGORITHMS.all,
        )
}
