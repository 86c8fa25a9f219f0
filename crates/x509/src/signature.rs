//! Signatures on certificates, revocation lists and handshakes. webpki and AWS-LC do the arithmetic.

use crate::asn1::{self, Fields, Result, constructed, require};
use crate::certificate::Certificate;
use der::Tag;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::SignatureVerificationAlgorithm;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::LazyLock;

const ED25519: &[u8] = b"\x2b\x65\x70";
const RSA_PSS: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
const MGF1: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| aws_lc_rs::default_provider().signature_verification_algorithms);

/// The outer SEQUENCE of a certificate or a revocation list.
#[derive(Debug)]
pub(crate) struct Signed<'a> {
    /// The signed element, with its header.
    pub(crate) message: &'a [u8],
    /// The contents of the AlgorithmIdentifier.
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self> {
        asn1::fields(der, |outer| {
            outer.sequence(|fields| {
                Ok(Self {
                    message: fields.encoded()?,
                    algorithm: fields.take(Tag::Sequence)?,
                    signature: fields.octets()?,
                })
            })
        })
    }

    /// Reads the copy of the algorithm that the signature covers.
    pub(crate) fn read_inner_algorithm(&self, fields: &mut Fields<'_>) -> Result<()> {
        require(
            fields.take(Tag::Sequence)? == self.algorithm,
            "the inner and the outer signature algorithm differ",
        )?;
        asn1::fields(self.algorithm, read_algorithm).map(drop)
    }

    /// Checks that the key of `issuer` made the signature, with the algorithm that is named.
    pub(crate) fn check(&self, issuer: &Certificate<'_>) -> std::result::Result<(), String> {
        let algorithms = self.algorithms();
        if algorithms.is_empty() {
            let oid = asn1::fields(self.algorithm, read_algorithm).map_or(&[][..], |it| it.0);
            return Err(format!(
                "its signature uses the algorithm {}, which is insecure, unsupported or has wrong parameters",
                asn1::oid_text(oid)
            ));
        }
        match has_signed(issuer, self.message, self.signature, &algorithms) {
            true => Ok(()),
            false => {
                Err("its key did not make the signature, or is too short or unsupported".to_owned())
            }
        }
    }

    /// Whether it is certain that another key made the signature.
    pub(crate) fn is_by_other_than(&self, issuer: &Certificate<'_>) -> bool {
        !self.algorithms().is_empty() && self.check(issuer).is_err()
    }

    /// The verifiers of the named algorithm, one for each kind of key.
    fn algorithms(&self) -> Vec<&'static dyn SignatureVerificationAlgorithm> {
        let Ok(named) = Algorithm::parse(self.algorithm) else {
            return Vec::new();
        };
        let mut all = ALGORITHMS.all.to_vec();
        all.retain(|one| Algorithm::parse(&one.signature_alg_id()).is_ok_and(|it| it == named));
        all
    }
}

/// Reads the fields of an AlgorithmIdentifier: its object identifier, and its encoded parameters or nothing.
pub(crate) fn read_algorithm<'a>(fields: &mut Fields<'a>) -> Result<(&'a [u8], &'a [u8])> {
    let (oid, parameters) = (fields.take(Tag::ObjectIdentifier)?, fields.rest()?);
    if !parameters.is_empty() {
        asn1::fields(parameters, Fields::any)?;
    }
    Ok((oid, parameters))
}

/// A signature algorithm, without the parameters that have no meaning.
#[derive(PartialEq)]
enum Algorithm<'a> {
    Plain(&'a [u8]),
    Pss { hash: &'a [u8], salt_bytes: u64 },
}

impl<'a> Algorithm<'a> {
    fn parse(contents: &'a [u8]) -> Result<Self> {
        let (oid, parameters) = asn1::fields(contents, read_algorithm)?;
        require(oid != ED25519 || parameters.is_empty(), "has parameters")?;
        match oid {
            RSA_PSS => asn1::fields(parameters, |it| it.sequence(Self::read_pss)),
            _ => Ok(Self::Plain(oid)),
        }
    }

    /// RFC 4055, 3.1. The defaults of the first three fields belong to SHA-1, so those fields are required.
    fn read_pss(fields: &mut Fields<'a>) -> Result<Self> {
        fn read_hash<'a>(fields: &mut Fields<'a>) -> Result<&'a [u8]> {
            fields.sequence(|hash| {
                let oid = hash.take(Tag::ObjectIdentifier)?;
                hash.optional(Tag::Null).map(|_| oid)
            })
        }
        let number = |contents| asn1::fields(contents, |it| it.count(Tag::Integer));
        let hash = asn1::fields(fields.take(constructed(0))?, read_hash)?;
        let mask = asn1::fields(fields.take(constructed(1))?, |it| {
            it.sequence(|mask| Ok((mask.take(Tag::ObjectIdentifier)?, read_hash(mask)?)))
        })?;
        let salt_bytes = number(fields.take(constructed(2))?)?.unwrap_or(0);
        let trailer = fields
            .optional(constructed(3))?
            .map_or(Ok(Some(1)), number)?;
        require(mask == (MGF1, hash) && trailer == Some(1), "unsupported")?;
        Ok(Self::Pss { hash, salt_bytes })
    }
}

fn has_signed(
    certificate: &Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    webpki::RawPublicKeyEntity::try_from(&certificate.public_key()).is_ok_and(|key| {
        algorithms
            .iter()
            .any(|by| key.verify_signature(*by, message, signature).is_ok())
    })
}

/// The schemes of the handshake signatures that can be verified.
pub fn signature_schemes() -> Vec<SignatureScheme> {
    ALGORITHMS.supported_schemes()
}

/// Checks the proof that the other end of a TLS 1.2 handshake has the key of a certificate. rustls' own function
/// rejects a certificate of version 1.
pub fn verify_tls12_signature(
    message: &[u8],
    der: &[u8],
    signed: &DigitallySignedStruct,
) -> std::result::Result<HandshakeSignatureValid, Error> {
    let certificate = Certificate::decode(der).map_err(CertificateError::from)?;
    let mut schemes = ALGORITHMS.mapping.iter();
    match schemes.find(|(scheme, _)| *scheme == signed.scheme) {
        Some((_, by)) if has_signed(&certificate, message, signed.signature(), by) => {
            Ok(HandshakeSignatureValid::assertion())
        }
        _ => Err(CertificateError::BadSignature.into()),
    }
}

/// As [`verify_tls12_signature`], for TLS 1.3.
pub fn verify_tls13_signature(
    message: &[u8],
    der: &[u8],
    signed: &DigitallySignedStruct,
) -> std::result::Result<HandshakeSignatureValid, Error> {
    let certificate = Certificate::decode(der).map_err(CertificateError::from)?;
    let key = certificate.public_key();
    rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}
