//! The subject or the issuer of a certificate (RFC 5280, 4.1.2.4).

use crate::asn1::{self, Fields, Malformed, Result};
use der::asn1::AnyRef;
use der::{Tag, Tagged};
use std::fmt::{self, Write};

/// A longer name is not quoted in a message: a client that is not authenticated yet chooses its length.
const PRINTED_BYTES_MAX: usize = 512;

const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const LABELS: [(&[u8], &str); 9] = [
    (COMMON_NAME, "CN"),
    (b"\x55\x04\x05", "serialNumber"),
    (b"\x55\x04\x06", "C"),
    (b"\x55\x04\x07", "L"),
    (b"\x55\x04\x08", "ST"),
    (b"\x55\x04\x0a", "O"),
    (b"\x55\x04\x0b", "OU"),
    (b"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19", "DC"),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01", "Email"),
];

/// A distinguished name.
#[derive(Debug)]
pub(crate) struct Name<'a> {
    /// Go chains certificates by comparing these bytes.
    pub(crate) der: &'a [u8],
    /// The attributes of each RDN in the order of the encoding. DER sorts them, but Go before 1.15 did not.
    rdns: Vec<Vec<Attribute<'a>>>,
}

#[derive(Debug)]
struct Attribute<'a> {
    kind: &'a [u8],
    value: String,
}

/// A name without its string types and its case, which may differ between a CA's certificates and its CRL.
#[derive(Debug, PartialEq)]
pub(crate) struct Folded(Vec<(Vec<u8>, String)>);

impl<'a> Name<'a> {
    pub(crate) fn read(fields: &mut Fields<'a>) -> Result<Self> {
        let der = fields.encoded()?;
        let rdns = asn1::fields(der, |name| name.list(read_rdn))?;
        Ok(Self { der, rdns })
    }

    /// The last common name, or the empty string.
    pub(crate) fn common_name(&self) -> &str {
        let mut attributes = self.rdns.iter().flatten();
        let last = attributes.rfind(|attribute| attribute.kind == COMMON_NAME);
        last.map_or("", |attribute| &attribute.value)
    }

    pub(crate) fn folded(&self) -> Folded {
        let fold = |it: &Attribute<'_>| (it.kind.to_vec(), it.value.to_lowercase());
        Folded(self.rdns.iter().flatten().map(fold).collect())
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.der.len() > PRINTED_BYTES_MAX {
            return write!(f, "({} bytes)", self.der.len());
        }
        let rdn = |attributes: &Vec<Attribute<'_>>| {
            let texts: Vec<_> = attributes.iter().map(ToString::to_string).collect();
            texts.join(" + ")
        };
        f.write_str(&self.rdns.iter().map(rdn).collect::<Vec<_>>().join(", "))
    }
}

impl fmt::Display for Attribute<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match LABELS.iter().find(|(kind, _)| *kind == self.kind) {
            Some((_, label)) => write!(f, "{label}=")?,
            None => write!(f, "{}=", asn1::oid_text(self.kind))?,
        }
        self.value.chars().try_for_each(|c| match c.is_control() {
            true => write!(f, "{}", c.escape_default()),
            false => f.write_char(c),
        })
    }
}

/// As in Go, an RDN may be empty.
fn read_rdn<'a>(name: &mut Fields<'a>) -> Result<Vec<Attribute<'a>>> {
    asn1::items(name.take(Tag::Set)?, |rdn| {
        rdn.sequence(|attribute| {
            let (kind, value) = (attribute.take(Tag::ObjectIdentifier)?, attribute.any()?);
            let value = text(value).ok_or_else(|| {
                let (kind, tag) = (asn1::oid_text(kind), value.tag());
                Malformed::new(format!("attribute {kind} is not valid text of type {tag}"))
            })?;
            Ok(Attribute { kind, value })
        })
    })
}

/// Decodes the string types that Go knows. T61String is Latin-1, and BMPString is UCS-2 that may end in a zero.
fn text(value: AnyRef<'_>) -> Option<String> {
    let bytes = value.value();
    let latin1 = |is_allowed: fn(&u8) -> bool| {
        let text = || bytes.iter().copied().map(char::from).collect();
        bytes.iter().all(is_allowed).then(text)
    };
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        // X.680 allows neither `*` nor `&`, but CAs have written both.
        Tag::PrintableString => {
            latin1(|byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte))
        }
        Tag::Ia5String => latin1(u8::is_ascii),
        Tag::NumericString => latin1(|byte| byte.is_ascii_digit() || *byte == b' '),
        Tag::TeletexString => latin1(|_| true),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks::<2>() else {
                return None;
            };
            let units = units.strip_suffix(&[[0, 0]]).unwrap_or(units);
            let decode = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                point => char::from_u32(point.into()),
            };
            units.iter().map(decode).collect()
        }
        _ => None,
    }
}
