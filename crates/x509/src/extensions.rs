//! The extensions of a certificate (RFC 5280, 4.2). Those that Go knows are parsed. The others are opaque.

use crate::alt_name::{AltName, ip_address};
use crate::asn1::{self, Fields, Malformed, Result, constructed, primitive, require};
use crate::name_constraints::NameConstraints;
use crate::policies::PolicyExtensions;
use crate::uri;
use der::Tag;
use der::asn1::BitStringRef;
use std::collections::BTreeSet;

const SUBJECT_KEY_ID: &[u8] = &[0x55, 0x1d, 14];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const ALT_NAMES: &[u8] = &[0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
const POLICIES: &[u8] = &[0x55, 0x1d, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 35];
const POLICY_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
const AUTHORITY_INFO_ACCESS: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x01\x01";

/// The position of keyCertSign in the key usage.
const KEY_CERT_SIGN: usize = 5;

#[derive(Debug, Default)]
pub(crate) struct Extensions<'a> {
    pub(crate) alt_names: Vec<AltName<'a>>,
    /// None without basic constraints.
    pub(crate) is_ca: Option<bool>,
    pub(crate) path_length: Option<u64>,
    /// None without a key usage.
    pub(crate) signs_certificates: Option<bool>,
    /// The object identifiers of the extended key usage.
    pub(crate) purposes: Option<Vec<&'a [u8]>>,
    pub(crate) name_constraints: Option<NameConstraints<'a>>,
    pub(crate) policies: PolicyExtensions<'a>,
    pub(crate) subject_key_id: Option<&'a [u8]>,
    pub(crate) authority_key_id: Option<&'a [u8]>,
    /// Whether a critical extension is unknown, or has only kinds of names that are not checked.
    pub(crate) has_unhandled_critical: bool,
}

impl<'a> Extensions<'a> {
    pub(crate) fn read(fields: &mut Fields<'a>) -> Result<Self> {
        let (mut all, mut seen) = (Self::default(), BTreeSet::new());
        fields.list(|list| {
            list.sequence(|extension| {
                let oid = extension.take(Tag::ObjectIdentifier)?;
                let (is_critical, value) = (extension.flag()?, extension.take(Tag::OctetString)?);
                require(seen.insert(oid), "it occurs twice")
                    .and_then(|()| all.add(oid, is_critical, value))
                    .map_err(|fault| fault.within(format!("extension {}", asn1::oid_text(oid))))
            })
        })?;
        Ok(all)
    }

    fn add(&mut self, oid: &[u8], is_critical: bool, der: &'a [u8]) -> Result<()> {
        if !asn1::fields(der, |value| self.read_value(oid, value))? {
            self.has_unhandled_critical |= is_critical;
            return Ok(());
        }
        asn1::check_encoding(der)?;
        self.has_unhandled_critical |= is_critical
            && match oid {
                SUBJECT_KEY_ID | AUTHORITY_KEY_ID | AUTHORITY_INFO_ACCESS => {
                    return Err(Malformed::new("it must not be critical"));
                }
                ALT_NAMES => self.alt_names.is_empty(),
                NAME_CONSTRAINTS => {
                    let constraints = self.name_constraints.as_ref();
                    constraints.is_some_and(|it| it.has_unsupported_kind)
                }
                _ => false,
            };
        Ok(())
    }

    /// Returns whether the extension is known.
    fn read_value(&mut self, oid: &[u8], value: &mut Fields<'a>) -> Result<bool> {
        match oid {
            ALT_NAMES => self.alt_names = read_alt_names(value)?,
            BASIC_CONSTRAINTS => {
                (self.is_ca, self.path_length) =
                    value.sequence(|it| Ok((Some(it.flag()?), it.count(Tag::Integer)?)))?;
            }
            KEY_USAGE => {
                let bits: BitStringRef<'_> = value.any()?.decode_as()?;
                self.signs_certificates = Some(bits.get(KEY_CERT_SIGN) == Some(true));
            }
            EXTENDED_KEY_USAGE => {
                self.purposes = Some(value.list(|it| it.take(Tag::ObjectIdentifier))?);
            }
            NAME_CONSTRAINTS => self.name_constraints = Some(NameConstraints::read(value)?),
            POLICIES => self.policies.read_policies(value)?,
            POLICY_MAPPINGS => self.policies.read_mappings(value)?,
            POLICY_CONSTRAINTS => self.policies.read_constraints(value)?,
            INHIBIT_ANY_POLICY => self.policies.read_inhibit_any(value)?,
            SUBJECT_KEY_ID => self.subject_key_id = Some(value.take(Tag::OctetString)?),
            AUTHORITY_KEY_ID => self.authority_key_id = value.sequence(read_authority_key_id)?,
            CRL_DISTRIBUTION_POINTS => _ = value.list(|it| it.sequence(skip_distribution_point))?,
            AUTHORITY_INFO_ACCESS => _ = value.list(|it| it.sequence(skip_access_description))?,
            _ => return value.rest().map(|_| false),
        }
        Ok(true)
    }
}

fn read_alt_names<'a>(value: &mut Fields<'a>) -> Result<Vec<AltName<'a>>> {
    let names: Vec<_> = value.list(AltName::read)?.into_iter().flatten().collect();
    let is_invalid = |name: &&AltName<'_>| match **name {
        AltName::Ip(bytes) => ip_address(bytes).is_none(),
        AltName::Uri(text) => uri::host_and_port(text).is_none(),
        AltName::Dns(_) | AltName::Email(_) => false,
    };
    match names.iter().find(is_invalid) {
        Some(name) => Err(Malformed::new(format!("the {name} is not valid"))),
        None => Ok(names),
    }
}

fn read_authority_key_id<'a>(fields: &mut Fields<'a>) -> Result<Option<&'a [u8]>> {
    let key_id = fields.optional(primitive(0))?;
    let _issuer = fields.optional(constructed(1))?;
    let _serial = fields.optional(primitive(2))?;
    Ok(key_id)
}

fn skip_distribution_point(fields: &mut Fields<'_>) -> Result<()> {
    let _name = fields.optional(constructed(0))?;
    let _reasons = fields.optional(primitive(1))?;
    let _issuer = fields.optional(constructed(2))?;
    Ok(())
}

fn skip_access_description(fields: &mut Fields<'_>) -> Result<()> {
    let _method = fields.take(Tag::ObjectIdentifier)?;
    let _location = fields.any()?;
    Ok(())
}
