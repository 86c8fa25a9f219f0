//! What a certificate says, read as Go reads it.

use super::credentials::ALGORITHMS;
use super::name_constraints::NameConstraints;
use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use std::collections::HashSet;
use std::fmt::Display;
use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Extension, X509Version};

/// A longer name or object identifier is not quoted in a message.
const PRINTED_BYTES_MAX: usize = 512;

// The last number of an extension's object identifier (RFC 5280, 4.2.1).
const KEY_USAGE: u8 = 15;
const ALTERNATIVE_NAMES: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const NAME_CONSTRAINTS: u8 = 30;
const CRL_DISTRIBUTION_POINTS: u8 = 31;
const POLICIES: u8 = 32;
const POLICY_MAPPINGS: u8 = 33;
const POLICY_CONSTRAINTS: u8 = 36;
const EXTENDED_KEY_USAGE: u8 = 37;
const INHIBIT_ANY_POLICY: u8 = 54;

/// Which end of a connection shows a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    /// The one that dials.
    Client,
    /// The one that listens.
    Server,
}

/// A certificate that is well formed; nothing says yet that it is true.
#[derive(Debug)]
pub struct Certificate<'a>(
    pub(super) X509Certificate<'a>,
    /// The decoded common name.
    pub(super) String,
);

impl<'a> Certificate<'a> {
    /// Reads DER.
    pub fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        match x509_parser::parse_x509_certificate(der) {
            Ok(([], certificate)) => {
                let name = certificate.subject().iter_common_name().last();
                let name = name.and_then(|name| text(name.attr_value()));
                Ok(Self(certificate, name.unwrap_or_default()))
            }
            _ => Err(CertificateError::BadEncoding),
        }
    }

    /// Of several the last; empty if there is none.
    pub fn common_name(&self) -> &str {
        &self.1
    }

    pub(super) fn subject(&self) -> &[u8] {
        self.0.subject().as_raw()
    }

    /// The subject, for a message.
    pub(super) fn subject_text(&self) -> String {
        printed(self.0.subject(), self.subject())
    }

    pub(super) fn issuer(&self) -> &[u8] {
        self.0.issuer().as_raw()
    }

    pub(super) fn alternative_names(&self) -> &[GeneralName<'a>] {
        match self.0.subject_alternative_name() {
            Ok(Some(extension)) => &extension.value.general_names,
            _ => &[],
        }
    }

    /// Its alternative names: host names, and addresses.
    pub(super) fn hosts(&self) -> (Vec<&str>, Vec<IpAddr>) {
        let (mut names, mut addresses) = (Vec::new(), Vec::new());
        for name in self.alternative_names() {
            match *name {
                GeneralName::DNSName(name) => names.push(name),
                GeneralName::IPAddress(bytes) => addresses.extend(ip_address(bytes)),
                _ => {}
            }
        }
        (names, addresses)
    }

    /// Whether it is for a host name or an address. The common name does not count.
    pub fn names(&self, host: &str) -> bool {
        let (names, addresses) = self.hosts();
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => addresses.contains(&address.to_canonical()),
            Err(_) => names.iter().any(|pattern| covers(pattern, host)),
        }
    }

    pub(super) fn public_key(&self) -> SubjectPublicKeyInfoDer<'_> {
        self.0.public_key().raw.into()
    }

    /// Whether its key made a signature, by one of these algorithms.
    pub(super) fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        webpki::RawPublicKeyEntity::try_from(&self.public_key()).is_ok_and(|key| {
            algorithms
                .iter()
                .any(|by| key.verify_signature(*by, message, signature).is_ok())
        })
    }

    /// Checks that its key signed `issued`, with the algorithm that `issued` names.
    pub(super) fn check_signature_on(&self, issued: &Certificate<'_>) -> Result<(), String> {
        let named = &issued.0.signature_algorithm.algorithm;
        let mut algorithms = ALGORITHMS.all.to_vec();
        algorithms.retain(|one| {
            Oid::from_der(&one.signature_alg_id()).is_ok_and(|(_, oid)| oid == *named)
        });
        if algorithms.is_empty() {
            let named = printed(named, named.as_bytes());
            return Err(format!(
                "its signature uses the insecure or unsupported algorithm {named}"
            ));
        }
        let (signed, signature) = (&issued.0.tbs_certificate, &issued.0.signature_value.data);
        match self.has_signed(signed.as_ref(), signature, &algorithms) {
            true => Ok(()),
            false => {
                Err("its key did not make the signature, or is too short or unsupported".to_owned())
            }
        }
    }

    /// What can be checked of it alone: its time, its purpose, and that it insists on nothing unknown.
    pub(super) fn check(&self, role: Role, now: UnixTime) -> Result<(), CertificateError> {
        self.check_structure()?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < self.0.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > self.0.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        let usage = self
            .0
            .extended_key_usage()
            .map_err(|_| CertificateError::BadEncoding)?;
        let serves = usage.is_none_or(|usage| match role {
            Role::Client => usage.value.any || usage.value.client_auth,
            Role::Server => usage.value.any || usage.value.server_auth,
        });
        serves.then_some(()).ok_or(CertificateError::InvalidPurpose)
    }

    /// After this check no extension that restricts the certificate is malformed, repeated, or critical and unknown.
    fn check_structure(&self) -> Result<(), CertificateError> {
        let extensions = self.0.extensions();
        let has_valid_version = match self.0.version() {
            X509Version::V1 | X509Version::V2 => extensions.is_empty(),
            version => version == X509Version::V3,
        };
        let mut seen = HashSet::new();
        if !has_valid_version
            || self.0.signature_algorithm != self.0.tbs_certificate.signature
            || self.0.signature_value.unused_bits != 0
            || !extensions.iter().all(|one| seen.insert(one.oid.as_bytes()))
        {
            return Err(CertificateError::BadEncoding);
        }
        for extension in extensions {
            let is_handled = self
                .handles(extension)
                .ok_or(CertificateError::BadEncoding)?;
            if extension.critical && !is_handled {
                return Err(CertificateError::UnhandledCriticalExtension);
            }
        }
        Ok(())
    }

    /// Whether an extension may be critical, by Go's list. None if it is enforced here and is malformed.
    fn handles(&self, extension: &X509Extension<'_>) -> Option<bool> {
        let is_parsed = extension.parsed_extension().error().is_none();
        // The arc 2.5.29.
        let &[0x55, 0x1d, number] = extension.oid.as_bytes() else {
            return Some(false);
        };
        match number {
            KEY_USAGE | BASIC_CONSTRAINTS | POLICIES | POLICY_MAPPINGS | POLICY_CONSTRAINTS
            | EXTENDED_KEY_USAGE | INHIBIT_ANY_POLICY => is_parsed.then_some(true),
            CRL_DISTRIBUTION_POINTS => Some(is_parsed),
            NAME_CONSTRAINTS => {
                Some(!NameConstraints::parse(extension.value)?.has_unsupported_kind)
            }
            ALTERNATIVE_NAMES if is_parsed => {
                let mut has_known_kind = false;
                for name in self.alternative_names() {
                    let is_well_formed = match *name {
                        GeneralName::DNSName(name)
                        | GeneralName::RFC822Name(name)
                        | GeneralName::URI(name) => name.is_ascii(),
                        GeneralName::IPAddress(bytes) => ip_address(bytes).is_some(),
                        // The tags of the kinds above.
                        GeneralName::Invalid(Tag(1 | 2 | 6 | 7), _) => false,
                        _ => continue,
                    };
                    has_known_kind = is_well_formed.then_some(true)?;
                }
                Some(has_known_kind)
            }
            ALTERNATIVE_NAMES => None,
            _ => Some(false),
        }
    }
}

/// Printing an object identifier takes quadratic time, and a client that is not authenticated yet chooses its length.
fn printed(value: &impl Display, der: &[u8]) -> String {
    match der.len() {
        ..=PRINTED_BYTES_MAX => value.to_string(),
        length => format!("({length} bytes)"),
    }
}

/// An IPv4 address that is written as IPv6 counts as IPv4.
pub(super) fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    v4.or(v6).ok().map(|address| address.to_canonical())
}

/// Decodes an ASN.1 string as Go does: T61String is Latin-1, and BMPString is UCS-2 that may end in a zero.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks::<2>() else {
                return None;
            };
            let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
            let decode = |unit: &[u8; 2]| char::from_u32(u16::from_be_bytes(*unit).into());
            units.iter().map(decode).collect()
        }
        _ => None,
    }
}

/// A star stands for the whole first label, and for nothing else.
fn covers(pattern: &str, host: &str) -> bool {
    if host.len() > 1 && pattern.eq_ignore_ascii_case(host) {
        return true;
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => !host.is_empty() && pattern.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn a_name_with_a_final_dot_matches_as_in_go() {
        assert!(covers("etcd-0.svc.", "etcd-0.svc."));
        assert!(covers("etcd-0.svc", "etcd-0.svc."));
        assert!(!covers("etcd-0.svc.", "etcd-0.svc"));
        assert!(!covers(".", "."));
    }
}
