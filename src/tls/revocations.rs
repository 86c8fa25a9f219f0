//! Certificate revocation lists (T-03).
//!
//! The file is the operator's word, as the bundle of authorities is: neither signatures nor dates of lists are looked
//! at, so one that is overdue locks nobody out, and lets nobody back in.

use super::certificate::Certificate;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use std::collections::HashSet;
use x509_parser::num_bigint::BigUint;

/// The lists of one file.
#[derive(Debug)]
pub struct Revocations(Vec<List>);

#[derive(Debug)]
struct List {
    issuer: String,
    serials: HashSet<BigUint>,
}

impl Revocations {
    /// Reads one list or several, in PEM or in DER.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let mut decoded = Vec::new();
        for block in CertificateRevocationListDer::pem_slice_iter(bytes) {
            decoded.extend_from_slice(&block.map_err(|_| "its PEM is damaged or cut short")?);
        }
        let mut rest = if decoded.is_empty() { bytes } else { &decoded };
        let mut lists = Vec::new();
        while lists.is_empty() || !rest.is_empty() {
            let parsed = x509_parser::parse_x509_crl(rest);
            let (after, list) = parsed.map_err(|_| "it is no revocation list in PEM or DER")?;
            lists.push(List {
                issuer: list.issuer().to_string(),
                serials: list
                    .iter_revoked_certificates()
                    .map(|one| one.serial().clone())
                    .collect(),
            });
            rest = after;
        }
        Ok(Self(lists))
    }

    /// Whether a certificate is revoked. A single list goes by serial numbers alone, so that nobody whom etcd keeps out
    /// gets in; of several, each speaks for its own issuer.
    pub fn contains(&self, Certificate(certificate, _): &Certificate<'_>) -> bool {
        let mut lists = self
            .0
            .iter()
            .filter(|list| list.serials.contains(&certificate.serial));
        lists.any(|list| self.0.len() == 1 || list.issuer == certificate.issuer().to_string())
    }
}
