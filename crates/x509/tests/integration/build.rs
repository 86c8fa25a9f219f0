//! Writes DER.

use rcgen::{KeyPair, PublicKeyData, SigningKey};
use rusd_x509::{Authorities, Revocations, Role, of_certificate};
use rustls::pki_types::{CertificateDer, UnixTime};

pub type Der = Vec<u8>;

pub const NULL: &[u8] = b"\x05\0";
const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

pub fn tlv(tag: u8, contents: impl AsRef<[u8]>) -> Der {
    let contents = contents.as_ref();
    let header = match u16::try_from(contents.len()).unwrap().to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, contents].concat()
}

pub fn sequence(parts: &[&[u8]]) -> Der {
    tlv(0x30, parts.concat())
}

/// A common name of a string type.
pub fn attribute(tag: u8, value: impl AsRef<[u8]>) -> Der {
    sequence(&[b"\x06\x03\x55\x04\x03", &tlv(tag, value)])
}

pub fn rdn(common_name: &str) -> Der {
    tlv(0x31, attribute(0x0c, common_name))
}

/// The extension 2.5.29.`number`.
pub fn extension(number: u8, value: impl AsRef<[u8]>) -> Der {
    sequence(&[&tlv(6, [0x55, 0x1d, number]), &tlv(4, value)])
}

fn signed(message: &[u8], key: &KeyPair) -> Der {
    let signature = [vec![0], key.sign(message).unwrap()].concat();
    sequence(&[message, ECDSA_WITH_SHA256, &tlv(3, signature)])
}

/// The encoded fields of a certificate, and its key.
pub struct Draft {
    pub serial: Der,
    pub not_before: Der,
    pub subject: Der,
    pub extensions: Vec<Der>,
    /// Follows the last field.
    pub trailer: Der,
    key: KeyPair,
}

impl Draft {
    pub fn leaf(name: &str, serial: u8) -> Self {
        Self {
            serial: tlv(2, [serial]),
            not_before: tlv(0x17, "200101000000Z"),
            subject: sequence(&[&rdn(name)]),
            extensions: vec![extension(19, sequence(&[]))],
            trailer: Der::new(),
            key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        }
    }

    pub fn ca(name: &str, serial: u8) -> Self {
        Self {
            extensions: vec![extension(19, sequence(&[b"\x01\x01\xff"]))],
            ..Self::leaf(name, serial)
        }
    }

    pub fn by(&self, issuer: &Self) -> Der {
        let fields = sequence(&[
            b"\xa0\x03\x02\x01\x02",
            &self.serial,
            ECDSA_WITH_SHA256,
            &issuer.subject,
            &sequence(&[&self.not_before, &tlv(0x18, "99991231235959Z")]),
            &self.subject,
            &self.key.subject_public_key_info(),
            &tlv(0xa3, tlv(0x30, self.extensions.concat())),
            &self.trailer,
        ]);
        signed(&fields, &issuer.key)
    }

    pub fn revoke(&self, serial: u8) -> Der {
        self.list(&self.subject, &self.entry(serial))
    }

    pub fn entry(&self, serial: u8) -> Der {
        sequence(&[&tlv(2, [serial]), &self.not_before])
    }

    /// A revocation list of version 1.
    pub fn list(&self, issuer: &[u8], entries: &[u8]) -> Der {
        let entries = sequence(&[entries]);
        let fields = sequence(&[ECDSA_WITH_SHA256, issuer, &self.not_before, &entries]);
        signed(&fields, &self.key)
    }
}

/// "accepted", or why a client that sends `chain` is not.
pub fn verdict(bundle: &[&Der], chain: &[&Der], lists: &[&Der]) -> String {
    let owned = |all: &[&Der]| -> Vec<CertificateDer<'static>> {
        all.iter().map(|der| der.to_vec().into()).collect()
    };
    let file: Der = lists.iter().copied().flatten().copied().collect();
    let lists = (!file.is_empty()).then(|| Revocations::parse(&file).unwrap());
    let (bundle, chain, now) = (
        Authorities::new(owned(bundle)),
        owned(chain),
        UnixTime::now(),
    );
    match bundle.verify(&chain[0], &chain[1..], Role::Client, now, lists.as_ref()) {
        Ok(()) => "accepted".to_owned(),
        Err(error) => of_certificate(&error).text,
    }
}
