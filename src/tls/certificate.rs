//! What a certificate says, read as Go reads it.

use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use std::net::IpAddr;
use x509_parser::prelude::{GeneralName, ParsedExtension, X509Certificate, X509Version};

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
pub struct Certificate<'a>(pub(super) X509Certificate<'a>);

impl<'a> Certificate<'a> {
    /// Reads DER.
    pub fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        match x509_parser::parse_x509_certificate(der) {
            Ok(([], certificate)) => Ok(Self(certificate)),
            _ => Err(CertificateError::BadEncoding),
        }
    }

    /// Of several the last; empty if there is none.
    pub fn common_name(&self) -> &str {
        let name = self.0.subject().iter_common_name().last();
        name.and_then(|name| name.as_str().ok()).unwrap_or_default()
    }

    /// Its alternative names: host names, and addresses.
    pub(super) fn hosts(&self) -> (Vec<&str>, Vec<IpAddr>) {
        let (mut names, mut addresses) = (Vec::new(), Vec::new());
        let extension = self.0.subject_alternative_name().ok().flatten();
        for name in extension
            .into_iter()
            .flat_map(|names| &names.value.general_names)
        {
            match *name {
                GeneralName::DNSName(name) => names.push(name),
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
                    addresses.extend(v4.or(v6).map(|address| address.to_canonical()));
                }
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

    /// Whether it may vouch for others, if it is trusted. The first version of X.509 had no way to say so.
    pub(super) fn may_issue(&self) -> bool {
        let signs = self
            .0
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        signs && (self.0.is_ca() || self.0.version() == X509Version::V1)
    }

    /// What can be checked of it alone: its time, its purpose, and that it insists on nothing unknown.
    pub(super) fn check(&self, role: Role, now: UnixTime) -> Result<(), CertificateError> {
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
        if !serves {
            return Err(CertificateError::InvalidPurpose);
        }
        let mut critical = self
            .0
            .extensions()
            .iter()
            .filter(|extension| extension.critical);
        let is_unknown = |extension: &ParsedExtension<'_>| {
            extension.unsupported() || extension.error().is_some()
        };
        match critical.any(|extension| is_unknown(extension.parsed_extension())) {
            true => Err(CertificateError::UnhandledCriticalExtension),
            false => Ok(()),
        }
    }
}

/// A star stands for the whole first label, and for nothing else.
fn covers(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && domain.eq_ignore_ascii_case(rest)
        }
        _ => !host.is_empty() && pattern.eq_ignore_ascii_case(host),
    }
}
