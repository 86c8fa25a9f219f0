//! A GeneralName (RFC 5280, 4.2.1.6): a subject alternative name, or the base of a name constraint.

use crate::asn1::{Fields, Malformed, Result};
use der::{Tag, Tagged};
use std::fmt;
use std::net::IpAddr;

#[derive(Clone, Copy, Debug)]
pub(crate) enum AltName<'a> {
    Email(&'a str),
    Dns(&'a str),
    Uri(&'a str),
    /// An address. In a constraint, its mask follows.
    Ip(&'a [u8]),
}

impl<'a> AltName<'a> {
    /// None for a kind of name that is not used, such as a directory name.
    pub(crate) fn read(fields: &mut Fields<'a>) -> Result<Option<Self>> {
        let element = fields.any()?;
        let (tag, bytes) = (element.tag(), element.value());
        let unexpected = || Malformed::new(format!("a name has the invalid tag {tag}"));
        let Tag::ContextSpecific {
            constructed,
            number,
        } = tag
        else {
            return Err(unexpected());
        };
        let ascii = || {
            let text = str::from_utf8(bytes).ok().filter(|text| text.is_ascii());
            text.ok_or_else(|| Malformed::new("a name is not ASCII"))
        };
        Ok(match (number.value(), constructed) {
            (1, false) => Some(Self::Email(ascii()?)),
            (2, false) => Some(Self::Dns(ascii()?)),
            (6, false) => Some(Self::Uri(ascii()?)),
            (7, false) => Some(Self::Ip(bytes)),
            (0 | 3..=5, true) | (8, false) => None,
            _ => return Err(unexpected()),
        })
    }
}

impl fmt::Display for AltName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The precision bounds what a client can write to the log.
        let mut text = |kind, text: &str| write!(f, "{kind} {:?}", format!("{text:.256}"));
        match *self {
            Self::Email(address) => text("email address", address),
            Self::Dns(name) => text("DNS name", name),
            Self::Uri(uri) => text("URI", uri),
            Self::Ip(bytes) => match ip_address(bytes) {
                Some(address) => write!(f, "IP address {address}"),
                None => write!(f, "IP address of {} bytes", bytes.len()),
            },
        }
    }
}

/// An IPv4 address that is written as IPv6 counts as IPv4.
pub(crate) fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    v4.or(v6).ok().map(|address| address.to_canonical())
}
