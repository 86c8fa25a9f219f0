//! Name constraints (RFC 5280, 4.2.1.10) on DNS names, IP addresses, URIs and email addresses, as Go applies them.
//!
//! They restrict the alternative names of every certificate below the issuer. They do not restrict the subject.

use crate::alt_name::{AltName, ip_address};
use crate::asn1::{self, Fields, Malformed, constructed, primitive};
use crate::certificate::Certificate;
use crate::host::is_domain;
use crate::uri;
use std::mem::discriminant;
use std::net::IpAddr;

/// The name constraints of one issuer.
#[derive(Debug, Default)]
pub(crate) struct NameConstraints<'a> {
    permitted: Vec<AltName<'a>>,
    excluded: Vec<AltName<'a>>,
    /// Whether it also constrains a kind of name that is not checked, such as directory names.
    pub(crate) has_unsupported_kind: bool,
}

/// Checks a path, leaf first. Each comparison of a name with a constraint is taken from `comparisons_left`.
pub(crate) fn check(path: &[&Certificate<'_>], comparisons_left: &mut usize) -> Result<(), String> {
    for (position, issuer) in path.iter().enumerate() {
        let Some(constraints) = &issuer.extensions.name_constraints else {
            continue;
        };
        let refused = |fault: String| {
            format!(
                "x509: a root or intermediate certificate is not authorized to sign for this name: {fault} \
                 (name constraints of \"{}\")",
                issuer.subject_text()
            )
        };
        let count = constraints.permitted.len() + constraints.excluded.len();
        let below = path.iter().take(position);
        for name in below.flat_map(|below| &below.extensions.alt_names) {
            *comparisons_left = comparisons_left
                .checked_sub(count)
                .ok_or_else(|| refused("too many names and constraints".to_owned()))?;
            constraints
                .check(name)
                .map_err(|fault| refused(format!("{name} {fault}")))?;
        }
    }
    Ok(())
}

impl<'a> NameConstraints<'a> {
    /// Reads the value of the extension.
    pub(crate) fn read(value: &mut Fields<'a>) -> Result<Self, Malformed> {
        let subtrees = |fields: &mut Fields<'a>, number| {
            let list = fields.optional(constructed(number))?.unwrap_or_default();
            asn1::items(list, |list| list.sequence(read_subtree))
        };
        let (permitted, excluded) =
            value.sequence(|it| Ok((subtrees(it, 0)?, subtrees(it, 1)?)))?;
        asn1::require(permitted.len() + excluded.len() > 0, "it is empty")?;
        Ok(Self {
            has_unsupported_kind: permitted.iter().chain(&excluded).any(Option::is_none),
            permitted: permitted.into_iter().flatten().collect(),
            excluded: excluded.into_iter().flatten().collect(),
        })
    }

    fn check(&self, name: &AltName<'_>) -> Result<(), &'static str> {
        let parsed = match *name {
            AltName::Dns(host) => is_domain(host).then_some(Name::Dns(host)),
            AltName::Uri(uri) => uri::host_name(uri).map(Name::UriHost),
            AltName::Email(address) => mailbox(address),
            AltName::Ip(bytes) => ip_address(bytes).map(Name::Ip),
        };
        let parsed = parsed.ok_or("cannot be matched against constraints")?;
        let same_kind = |base: &&AltName<'_>| discriminant(*base) == discriminant(name);
        // Such an address belongs to an IPv4 network and to an IPv6 network, so it could bypass a constraint on either.
        let is_mapped = matches!((name, &parsed), (AltName::Ip(bytes), Name::Ip(IpAddr::V4(_))) if bytes.len() > 4);
        if is_mapped
            && self
                .permitted
                .iter()
                .chain(&self.excluded)
                .any(|base| same_kind(&base))
        {
            return Err("is an IPv4 address written as IPv6");
        }
        let mut permitted = self.permitted.iter().filter(same_kind).peekable();
        if permitted.peek().is_some() && !permitted.any(|base| parsed.is_within(base)) {
            return Err("is not permitted by any constraint");
        }
        let mut excluded = self.excluded.iter().filter(same_kind);
        match excluded.any(|base| parsed.is_within(base) || parsed.is_wildcard_for(base)) {
            true => Err("is excluded by a constraint"),
            false => Ok(()),
        }
    }
}

/// The part of an alternative name that constraints apply to.
enum Name<'a> {
    Dns(&'a str),
    UriHost(&'a str),
    Mailbox { local: String, domain: &'a str },
    Ip(IpAddr),
}

impl Name<'_> {
    fn is_within(&self, base: &AltName<'_>) -> bool {
        match (self, base) {
            (Self::Dns(host), AltName::Dns(base)) | (Self::UriHost(host), AltName::Uri(base)) => {
                is_in_domain(host, base)
            }
            (Self::Mailbox { local, domain }, AltName::Email(base)) => match mailbox(base) {
                Some(Name::Mailbox {
                    local: base_local,
                    domain: base_domain,
                }) => *local == base_local && domain.eq_ignore_ascii_case(base_domain),
                _ => is_in_domain(domain, base),
            },
            (Self::Ip(IpAddr::V4(address)), AltName::Ip(base)) => {
                is_in_network(&address.octets(), base)
            }
            (Self::Ip(IpAddr::V6(address)), AltName::Ip(base)) => {
                is_in_network(&address.octets(), base)
            }
            _ => false,
        }
    }

    /// `*.b.test` is not within `a.b.test`, but it is valid for that host.
    fn is_wildcard_for(&self, base: &AltName<'_>) -> bool {
        let ((Self::Dns(host), AltName::Dns(base)) | (Self::UriHost(host), AltName::Uri(base))) =
            (self, base)
        else {
            return false;
        };
        let parents = host.split_once('.').zip(base.split_once('.'));
        host.starts_with('*') && parents.is_some_and(|((_, a), (_, b))| a.eq_ignore_ascii_case(b))
    }
}

/// None for a kind of constraint that is not supported.
fn read_subtree<'a>(fields: &mut Fields<'a>) -> Result<Option<AltName<'a>>, Malformed> {
    let base = AltName::read(fields)?;
    let _minimum = fields.count(primitive(0))?;
    let _maximum = fields.count(primitive(1))?;
    match base {
        Some(base) if !is_well_formed(&base) => Err(Malformed::new(format!(
            "the {base} is not a valid constraint"
        ))),
        _ => Ok(base),
    }
}

fn is_well_formed(base: &AltName<'_>) -> bool {
    let is_base = |domain: &str| is_domain(domain.strip_prefix('.').unwrap_or(domain));
    match *base {
        AltName::Dns(domain) => is_base(domain) && domain != ".",
        AltName::Uri(domain) => {
            is_base(domain) && domain != "." && domain.parse::<IpAddr>().is_err()
        }
        AltName::Email(address) if address.contains('@') => mailbox(address).is_some(),
        AltName::Email(domain) => is_base(domain) && domain != ".",
        AltName::Ip(network) => {
            let mask = network.iter().skip(network.len() / 2);
            let bits = mask.flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1));
            matches!(network.len(), 8 | 32) && bits.is_sorted_by(|a, b| a >= b)
        }
    }
}

/// `a.test` contains itself and its subdomains, `.a.test` only the subdomains, and the empty name everything.
fn is_in_domain(host: &str, base: &str) -> bool {
    let start = host.len().checked_sub(base.len());
    let Some((prefix, suffix)) = start.and_then(|start| host.split_at_checked(start)) else {
        return false;
    };
    let is_at_label =
        base.is_empty() || base.starts_with('.') || prefix.is_empty() || prefix.ends_with('.');
    is_at_label && suffix.eq_ignore_ascii_case(base)
}

/// `network` is an address followed by its mask.
fn is_in_network(address: &[u8], network: &[u8]) -> bool {
    let (base, mask) = network.split_at(network.len() / 2);
    let mut bytes = address.iter().zip(base).zip(mask);
    base.len() == address.len() && bytes.all(|((byte, base), mask)| (byte ^ base) & mask == 0)
}

/// RFC 5321, 4.1.2. The local part is unquoted, so that quoting does not get an address past an exclusion.
fn mailbox(address: &str) -> Option<Name<'_>> {
    let (written, domain) = address.rsplit_once('@')?;
    let quoted = written
        .strip_prefix('"')
        .and_then(|it| it.strip_suffix('"'));
    let is_plain = |c: char| match quoted {
        Some(_) => !"\"\0\t\r\n".contains(c),
        None => c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(c),
    };
    let (mut chars, mut local) = (quoted.unwrap_or(written).chars(), String::new());
    while let Some(c) = chars.next() {
        local.push(match c {
            '\\' => chars.next()?,
            _ => is_plain(c).then_some(c)?,
        });
    }
    let is_valid = quoted.is_some() || local.split('.').all(|atom| !atom.is_empty());
    (is_valid && is_domain(domain)).then_some(Name::Mailbox { local, domain })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_spelling_does_not_bypass_an_exclusion() {
        let excludes = |base, name| {
            let constraints = NameConstraints {
                excluded: vec![base],
                ..Default::default()
            };
            constraints.check(&name).is_err()
        };
        let mapped = b"\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x01";
        let alone = [*mapped, [0xff; 16]].concat();
        assert!(excludes(AltName::Ip(&alone), AltName::Ip(mapped)));
        assert!(!excludes(AltName::Dns("a.test"), AltName::Ip(mapped)));
        assert!(excludes(
            AltName::Uri("x.a.test"),
            AltName::Uri("https://*.a.test/")
        ));
        assert!(excludes(
            AltName::Email("u@a.test"),
            AltName::Email("\\u@a.test")
        ));
    }

    #[test]
    fn a_malformed_list_does_not_lift_the_constraints() {
        let parse = |der| asn1::fields(der, NameConstraints::read);
        let permits_a = &b"\x30\x07\xa0\x05\x30\x03\x82\x01a"[..];
        assert!(parse(permits_a).is_ok_and(|all| all.permitted.len() == 1));
        for malformed in [
            &b"\x30\x00"[..],
            b"\x30\x02\xa0\x00",
            b"\x30\x09\xa0\x07\x30\x03\x82\x01a\x05\x00",
            b"\x30\x07\xa2\x05\x30\x03\x82\x01a",
            b"\x30\x07\xa0\x05\x30\x03\x82\x01\xff",
            b"\x30\x0e\xa1\x0c\x30\x0a\x87\x08\x0a\0\0\0\xff\0\xff\0",
        ] {
            assert!(parse(malformed).is_err(), "{malformed:?}");
        }
    }
}
