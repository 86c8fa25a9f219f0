//! Certificate revocation lists (T-03).
//!
//! The file is trusted, like the CA bundle. A list needs no valid signature and no current dates, so an overdue list
//! locks nobody out and lets nobody back in.

use crate::asn1::{self, Fields, Malformed, constructed};
use crate::certificate::Certificate;
use crate::name::{Folded, Name};
use crate::signature::Signed;
use der::Tag;
use std::collections::HashSet;

/// The lists of one file.
#[derive(Debug)]
pub struct Revocations(Vec<List>);

#[derive(Debug)]
struct List {
    der: Vec<u8>,
    issuer: Folded,
    /// See [`magnitude`].
    serials: HashSet<Vec<u8>>,
}

impl Revocations {
    /// Reads one list or several, in PEM or in DER.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let der = crate::crl_file::decode(bytes)?;
        match asn1::items(&der, |file| List::parse(file.encoded()?)) {
            Ok(lists) if !lists.is_empty() => Ok(Self(lists)),
            Ok(_) => Err("it is empty, or has no revocation list in PEM or DER".to_owned()),
            Err(fault) => Err(format!("it is no revocation list in PEM or DER: {fault}")),
        }
    }

    /// Whether the certificate of a client or a server is revoked. A single list goes by the serial number alone, as in
    /// etcd. Of several lists, each applies to the certificates of its own issuer.
    pub fn contains(&self, certificate: &Certificate<'_>) -> bool {
        self.listing(certificate)
            .any(|list| self.0.len() == 1 || list.issuer == certificate.issuer.folded())
    }

    /// Whether a CA is revoked. Only its own issuer can do that: serial numbers are unique only per issuer, and a wrong
    /// match would lock out everyone below the CA. `namesakes` are the trusted CAs that have the name of its issuer.
    pub(crate) fn contains_ca(&self, ca: &Certificate<'_>, namesakes: &[Certificate<'_>]) -> bool {
        // A root has no issuer. Its serial number in its own list is that of a certificate that it has issued.
        let is_root = || ca.is_self_issued() && !ca.signed.is_by_other_than(ca);
        self.listing(ca).any(|list| {
            list.issuer == ca.issuer.folded()
                && !is_root()
                && !namesakes
                    .iter()
                    .chain(ca.is_self_issued().then_some(ca))
                    .any(|other| ca.signed.is_by_other_than(other) && list.is_signed_by(other))
        })
    }

    /// The lists that have the serial number of a certificate.
    fn listing(&self, certificate: &Certificate<'_>) -> impl Iterator<Item = &List> {
        let serial = magnitude(certificate.serial);
        let lists = self.0.iter();
        lists.filter(move |list| list.serials.contains(&serial))
    }
}

impl List {
    /// RFC 5280, 5.1.
    fn parse(der: &[u8]) -> Result<Self, Malformed> {
        asn1::check_encoding(der)?;
        let signed = Signed::parse(der)?;
        let read = |fields: &mut Fields<'_>| {
            let _version = fields.optional(Tag::Integer)?;
            signed.read_inner_algorithm(fields)?;
            let issuer = Name::read(fields)?.folded();
            asn1::require(skip_time(fields)?, "its date is missing")?;
            let _has_next_update = skip_time(fields)?;
            let entries = fields.optional(Tag::Sequence)?.unwrap_or_default();
            let serials = asn1::items(entries, |it| it.sequence(read_entry))?;
            let _extensions = fields.optional(constructed(0))?;
            Ok(Self {
                der: der.to_vec(),
                issuer,
                serials: serials.into_iter().collect(),
            })
        };
        asn1::fields(signed.message, |it| it.sequence(read))
    }

    fn is_signed_by(&self, ca: &Certificate<'_>) -> bool {
        Signed::parse(&self.der).is_ok_and(|signed| signed.check(ca).is_ok())
    }
}

fn read_entry(fields: &mut Fields<'_>) -> Result<Vec<u8>, Malformed> {
    let serial = fields.take(Tag::Integer)?;
    asn1::require(skip_time(fields)?, "an entry has no date")?;
    let _extensions = fields.optional(Tag::Sequence)?;
    Ok(magnitude(serial))
}

/// Returns whether the next element was a time.
fn skip_time(fields: &mut Fields<'_>) -> Result<bool, Malformed> {
    Ok(
        fields.optional(Tag::UtcTime)?.is_some()
            || fields.optional(Tag::GeneralizedTime)?.is_some(),
    )
}

/// The absolute value of an INTEGER without leading zeros, which is what etcd compares.
fn magnitude(integer: &[u8]) -> Vec<u8> {
    let mut bytes = integer.to_vec();
    if integer.first().is_some_and(|first| *first >= 0x80) {
        let mut carry = true;
        for byte in bytes.iter_mut().rev() {
            (*byte, carry) = (!*byte).overflowing_add(carry.into());
        }
    }
    bytes.into_iter().skip_while(|byte| *byte == 0).collect()
}
