//! The bundle of trusted CAs.

use super::certificate::{Certificate, Role};
use super::path;
use super::revocations::Revocations;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use tracing::warn;

/// Names of more authorities than this are not told to clients: the message has room for 64 KiB.
const HINTS_MAX: usize = 32;

/// A bundle of trusted certificates.
#[derive(Debug)]
pub struct Authorities {
    by_subject: BTreeMap<Vec<u8>, Vec<CertificateDer<'static>>>,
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
                warn!(%error, "failed to load some of the system's CA certificates");
            }
            Arc::new(Authorities::new(found.certs))
        });
        SYSTEM.clone()
    }

    fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut by_subject: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for der in &certificates {
            if let Ok(certificate) = Certificate::parse(der) {
                let subject = certificate.subject().to_vec();
                by_subject.entry(subject).or_default().push(der.clone());
            }
        }
        let hints = match by_subject.len() {
            ..=HINTS_MAX => by_subject.keys().cloned().map(Into::into).collect(),
            _ => Vec::new(),
        };
        Self { by_subject, hints }
    }

    fn named(&self, subject: &[u8]) -> &[CertificateDer<'static>] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }

    /// Checks that a certificate is valid for a role, and is in the bundle or has a path to a CA in it through
    /// `intermediates`. A revoked CA in the bundle is not trusted.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
        revoked: Option<&Revocations>,
    ) -> Result<(), CertificateError> {
        let leaf = Certificate::parse(der)?;
        leaf.check(role, now)?;
        if self
            .named(leaf.subject())
            .iter()
            .any(|trusted| trusted == der)
        {
            return Ok(());
        }
        let intermediates = intermediates.iter().map(|der| Certificate::parse(der));
        let intermediates = intermediates.collect::<Result<Vec<_>, _>>()?;
        let sent = intermediates.iter().chain([&leaf]);
        let issuers: BTreeSet<&[u8]> = sent.map(Certificate::issuer).collect();
        let anchors: Vec<_> = issuers
            .into_iter()
            .flat_map(|issuer| self.named(issuer))
            .flat_map(|der| Certificate::parse(der))
            .filter(|anchor| !revoked.is_some_and(|revoked| revoked.contains(anchor)))
            .collect();
        path::find(&leaf, &intermediates, &anchors, role, now)
    }
}
