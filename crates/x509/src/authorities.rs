//! The bundle of trusted CAs.

use crate::certificate::{Certificate, Role};
use crate::path;
use crate::revocations::Revocations;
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
    hints: Vec<DistinguishedName>,
}

/// The certificates in a PEM text: at least one, and all well formed.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(|_| "its PEM is damaged or cut short")?;
    for (der, number) in all.iter().zip(1..) {
        Certificate::decode(der).map_err(|fault| {
            format!("its certificate number {number} is damaged ({fault}): reissue or remove it")
        })?;
    }
    match all.is_empty() {
        true => Err("it has no certificate in PEM".to_owned()),
        false => Ok(all),
    }
}

impl Authorities {
    /// Reads a bundle.
    pub fn parse(pem: &[u8]) -> Result<Self, String> {
        certificates(pem).map(Self::new)
    }

    /// Trusts those of the certificates that are well formed.
    pub fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut by_subject: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for der in certificates {
            if let Ok(subject) = Certificate::decode(&der).map(|it| it.subject.der.to_vec()) {
                by_subject.entry(subject).or_default().push(der);
            }
        }
        let hints = match by_subject.len() {
            ..=HINTS_MAX => by_subject.keys().cloned().map(Into::into).collect(),
            _ => Vec::new(),
        };
        Self { by_subject, hints }
    }

    /// Those of the system, which are read when they are first needed.
    pub fn system() -> Arc<Self> {
        static SYSTEM: LazyLock<Arc<Authorities>> = LazyLock::new(|| {
            let found = rustls_native_certs::load_native_certs();
            if let Some(error) = found.errors.first() {
                warn!(%error, "failed to load some of the system's CA certificates");
            }
            Arc::new(Authorities::new(found.certs))
        });
        SYSTEM.clone()
    }

    /// The trusted certificates.
    pub fn iter(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.by_subject.values().flatten()
    }

    /// Whether a CA of `other` is in this bundle, or names one in it as its issuer.
    pub fn covers_any_of(&self, other: &Self) -> bool {
        let mut all = other.iter().flat_map(|der| Certificate::decode(der));
        let same_key = |it: &Certificate<'_>| {
            let named = self.decoded(it.subject.der);
            named.iter().any(|own| own.public_key() == it.public_key())
        };
        all.any(|it| same_key(&it) || !it.is_self_issued() && !self.named(it.issuer.der).is_empty())
    }

    /// The names by which a client that has several certificates chooses one.
    pub fn hints(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn named(&self, subject: &[u8]) -> &[CertificateDer<'static>] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }

    fn decoded(&self, subject: &[u8]) -> Vec<Certificate<'_>> {
        let named = self.named(subject).iter();
        named.flat_map(|der| Certificate::decode(der)).collect()
    }

    /// Checks that a certificate is valid for a role, and is in the bundle or has a path to a CA in it through
    /// `intermediates`. None of these may be revoked, and a revoked CA in the bundle is not trusted.
    pub fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
        revoked: Option<&Revocations>,
    ) -> Result<(), CertificateError> {
        let leaf = Certificate::decode(der)?;
        let intermediates = intermediates.iter().map(|der| Certificate::decode(der));
        let intermediates = intermediates.collect::<Result<Vec<_>, _>>()?;
        leaf.check(role, now)?;
        let is_revoked_ca = |ca: &Certificate<'_>| {
            revoked.is_some_and(|lists| lists.contains_ca(ca, &self.decoded(ca.issuer.der)))
        };
        if !self.named(leaf.subject.der).iter().any(|it| it == der) {
            let sent = intermediates.iter().chain([&leaf]);
            let issuers: BTreeSet<&[u8]> = sent.map(|it| it.issuer.der).collect();
            let anchors = issuers.into_iter().flat_map(|name| self.decoded(name));
            let (fallen, anchors): (Vec<_>, Vec<_>) = anchors.partition(is_revoked_ca);
            match path::find(&leaf, &intermediates, &anchors, role, now) {
                Err(CertificateError::UnknownIssuer) if !fallen.is_empty() => {
                    return Err(CertificateError::Revoked);
                }
                found => found?,
            }
        }
        let is_revoked = revoked.is_some_and(|lists| lists.contains(&leaf));
        match is_revoked || intermediates.iter().any(is_revoked_ca) {
            true => Err(CertificateError::Revoked),
            false => Ok(()),
        }
    }
}
