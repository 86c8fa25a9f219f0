//! A certificate (RFC 5280, 4.1), and the checks that need no issuer.

use crate::alt_name::{AltName, ip_address};
use crate::asn1::{self, Fields, Malformed, constructed, primitive, require};
use crate::extensions::Extensions;
use crate::name::Name;
use crate::signature::{Signed, read_algorithm};
use crate::{host, reason, time};
use der::Tag;
use rustls::CertificateError;
use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use std::net::IpAddr;

const EC_PUBLIC_KEY: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
const UNCOMPRESSED_POINT: u8 = 4;
const KEY_ID_BYTES_SHOWN: usize = 4;

const ANY_PURPOSE: &[u8] = b"\x55\x1d\x25\x00";
const SERVER_AUTH: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x03\x01";
const CLIENT_AUTH: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x03\x02";

/// Which end of a connection shows a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    /// The one that dials.
    Client,
    /// The one that listens.
    Server,
}

/// A certificate that is well formed to its last byte. Nothing in it is verified.
#[derive(Debug)]
pub struct Certificate<'a> {
    pub(crate) signed: Signed<'a>,
    pub(crate) is_version_3: bool,
    /// The contents of the INTEGER.
    pub(crate) serial: &'a [u8],
    pub(crate) issuer: Name<'a>,
    pub(crate) subject: Name<'a>,
    not_before: i64,
    not_after: i64,
    public_key: &'a [u8],
    pub(crate) extensions: Extensions<'a>,
}

impl<'a> Certificate<'a> {
    /// Reads DER. Every fault is [`CertificateError::BadEncoding`].
    pub fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        Self::decode(der).map_err(|_| CertificateError::BadEncoding)
    }

    /// As [`parse`](Self::parse), with an error that names the fault.
    pub fn decode(der: &'a [u8]) -> Result<Self, Malformed> {
        let signed = Signed::parse(der)?;
        let certificate = asn1::fields(signed.message, |it| {
            it.sequence(|fields| Self::read(fields, signed))
        })?;
        asn1::check_encoding(der)?;
        Ok(certificate)
    }

    fn read(fields: &mut Fields<'a>, signed: Signed<'a>) -> Result<Self, Malformed> {
        let version = match fields.optional(constructed(0))? {
            None | Some([2, 1, 0]) => 1,
            Some([2, 1, 1]) => 2,
            Some([2, 1, 2]) => 3,
            Some(_) => return Err(Malformed::new("the version is not 1, 2 or 3")),
        };
        let serial = fields.take(Tag::Integer)?;
        let is_negative = serial.first().is_some_and(|first| *first >= 0x80);
        require(!is_negative, "the serial number is negative")?;
        signed.read_inner_algorithm(fields)?;
        let issuer = Name::read(fields).map_err(|fault| fault.within("issuer"))?;
        let (not_before, not_after) = fields
            .sequence(|it| Ok((time::read(it)?, time::read(it)?)))
            .map_err(|fault| fault.within("validity"))?;
        let subject = Name::read(fields).map_err(|fault| fault.within("subject"))?;
        let public_key = fields.encoded()?;
        asn1::fields(public_key, |it| it.sequence(check_public_key))
            .map_err(|fault| fault.within("public key"))?;
        if version > 1 {
            let _issuer_id = fields.optional(primitive(1))?;
            let _subject_id = fields.optional(primitive(2))?;
        }
        let extensions = match fields.optional(constructed(3))? {
            Some(contents) if version == 3 => asn1::fields(contents, Extensions::read)?,
            Some(_) => return Err(Malformed::new("only version 3 may have extensions")),
            None => Extensions::default(),
        };
        Ok(Self {
            signed,
            is_version_3: version == 3,
            serial,
            issuer,
            subject,
            not_before,
            not_after,
            public_key,
            extensions,
        })
    }

    /// The last common name of the subject, or the empty string.
    pub fn common_name(&self) -> &str {
        self.subject.common_name()
    }

    /// The subject, for a message.
    pub fn subject_text(&self) -> String {
        self.subject.to_string()
    }

    /// The issuer, for a message. A new CA often has the name of the old one, so the start of its key identifier follows.
    pub fn issuer_text(&self) -> String {
        let Some(id) = self.extensions.authority_key_id else {
            return self.issuer.to_string();
        };
        let start = id.iter().take(KEY_ID_BYTES_SHOWN);
        let start = Vec::from_iter(start.map(|byte| format!("{byte:02X}")));
        format!("{} (key {})", self.issuer, start.join(":"))
    }

    /// The identifier by which the certificates that it issues name its key.
    pub fn key_id(&self) -> Option<&'a [u8]> {
        self.extensions.subject_key_id
    }

    /// The end of its validity, in seconds since 1970.
    pub fn not_after(&self) -> i64 {
        self.not_after
    }

    /// Its public key, with the algorithm.
    pub fn public_key(&self) -> SubjectPublicKeyInfoDer<'a> {
        self.public_key.into()
    }

    /// The DNS names and the IP addresses among its alternative names.
    pub fn hosts(&self) -> (Vec<&str>, Vec<IpAddr>) {
        let (mut names, mut addresses) = (Vec::new(), Vec::new());
        for name in &self.extensions.alt_names {
            match *name {
                AltName::Dns(name) => names.push(name),
                AltName::Ip(bytes) => addresses.extend(ip_address(bytes)),
                AltName::Email(_) | AltName::Uri(_) => {}
            }
        }
        (names, addresses)
    }

    /// Whether it is for a host name or an address. The common name does not count.
    pub fn names(&self, host: &str) -> bool {
        let (names, addresses) = self.hosts();
        match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => addresses.contains(&address.to_canonical()),
            Err(_) => names.iter().any(|pattern| host::covers(pattern, host)),
        }
    }

    /// As [`names`](Self::names), with an error that lists the hosts that it is for.
    pub fn check_host(&self, host: &str) -> Result<(), CertificateError> {
        if self.names(host) {
            return Ok(());
        }
        let (names, addresses) = self.hosts();
        Err(reason::rejection(format!(
            "x509: certificate is valid for {names:?} and {addresses:?}, not {host}"
        )))
    }

    pub(crate) fn is_self_issued(&self) -> bool {
        self.subject.der == self.issuer.der
    }

    /// Checks its time and its purpose, and that it has no unknown critical extension.
    pub(crate) fn check(&self, role: Role, now: UnixTime) -> Result<(), CertificateError> {
        if self.extensions.has_unhandled_critical {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < self.not_before {
            return Err(CertificateError::NotValidYet);
        }
        if now > self.not_after {
            return Err(CertificateError::Expired);
        }
        let wanted = match role {
            Role::Client => CLIENT_AUTH,
            Role::Server => SERVER_AUTH,
        };
        match &self.extensions.purposes {
            Some(all) if !all.contains(&wanted) && !all.contains(&ANY_PURPOSE) => {
                Err(CertificateError::InvalidPurpose)
            }
            _ => Ok(()),
        }
    }
}

/// The key itself is parsed when it verifies a signature. AWS-LC would then accept a compressed point, unlike Go.
fn check_public_key(fields: &mut Fields<'_>) -> Result<(), Malformed> {
    let ((algorithm, _), key) = (fields.sequence(read_algorithm)?, fields.octets()?);
    require(
        algorithm != EC_PUBLIC_KEY || key.first() == Some(&UNCOMPRESSED_POINT),
        "its point is not in uncompressed form",
    )
}
