//! Name constraints (RFC 5280, 4.2.1.10) on DNS names, IP addresses, URIs and email addresses, as Go applies them.
//!
//! They restrict the alternative names of every certificate below the issuer. They do not restrict the subject.

use super::certificate::{Certificate, ip_address};
use std::mem::discriminant;
use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::GeneralName;

/// The name constraints of one issuer.
#[derive(Debug, Default)]
pub(super) struct NameConstraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
    /// Whether it also constrains a kind of name that is not checked, such as directory names.
    pub(super) has_unsupported_kind: bool,
}

/// Checks a path, leaf first. Each comparison of a name with a constraint is taken from `comparisons_left`.
pub(super) fn check(path: &[&Certificate<'_>], comparisons_left: &mut usize) -> Result<(), String> {
    for (position, issuer) in path.iter().enumerate() {
        let mut extensions = issuer.0.iter_extensions();
        let Some(extension) = extensions.find(|one| one.oid == OID_X509_EXT_NAME_CONSTRAINTS)
        else {
            continue;
        };
        let refused = |fault: String| {
            format!(
                "x509: a root or intermediate certificate is not authorized to sign for this name: {fault} \
                 (name constraints of \"{}\")",
                issuer.subject_text()
            )
        };
        let constraints = NameConstraints::parse(extension.value)
            .ok_or_else(|| refused("malformed extension".to_owned()))?;
        let count = constraints.permitted.len() + constraints.excluded.len();
        let below = path.iter().take(position);
        for name in below.flat_map(|below| below.alternative_names()) {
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
    /// Reads the value of the extension. x509-parser's own reader drops a malformed list, which would lift the
    /// constraints in it.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let mut constraints = Self::default();
        let [outer] = <[_; 1]>::try_from(elements(der)?).ok()?;
        for list in sequence(&outer)? {
            let kept = match (list.class(), list.tag()) {
                (Class::ContextSpecific, Tag(0)) => &mut constraints.permitted,
                (Class::ContextSpecific, Tag(1)) => &mut constraints.excluded,
                _ => return None,
            };
            for subtree in elements(list.data)? {
                let base = GeneralName::try_from(sequence(&subtree)?.into_iter().next()?).ok()?;
                match is_well_formed(&base) {
                    Some(true) => kept.push(base),
                    Some(false) => return None,
                    None => constraints.has_unsupported_kind = true,
                }
            }
        }
        let is_empty = constraints.permitted.is_empty() && constraints.excluded.is_empty();
        (!is_empty || constraints.has_unsupported_kind).then_some(constraints)
    }

    fn check(&self, name: &GeneralName<'_>) -> Result<(), &'static str> {
        let parsed = match *name {
            GeneralName::DNSName(host) => is_domain(host).then_some(Name::Dns(host)),
            GeneralName::URI(uri) => uri_host(uri).map(Name::UriHost),
            GeneralName::RFC822Name(address) => mailbox(address),
            GeneralName::IPAddress(bytes) => ip_address(bytes).map(Name::Ip),
            _ => return Ok(()),
        };
        let parsed = parsed.ok_or("cannot be matched against constraints")?;
        let same_kind = |base: &&GeneralName<'_>| discriminant(*base) == discriminant(name);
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
    fn is_within(&self, base: &GeneralName<'_>) -> bool {
        match (self, base) {
            (Self::Dns(host), GeneralName::DNSName(base))
            | (Self::UriHost(host), GeneralName::URI(base)) => is_in_domain(host, base),
            (Self::Mailbox { local, domain }, GeneralName::RFC822Name(base)) => {
                match base.rsplit_once('@') {
                    Some((base_local, base_domain)) => {
                        domain.eq_ignore_ascii_case(base_domain)
                            && local.chars().eq(unquoted(base_local))
                    }
                    None => is_in_domain(domain, base),
                }
            }
            (Self::Ip(IpAddr::V4(address)), GeneralName::IPAddress(base)) => {
                is_in_network(&address.octets(), base)
            }
            (Self::Ip(IpAddr::V6(address)), GeneralName::IPAddress(base)) => {
                is_in_network(&address.octets(), base)
            }
            _ => false,
        }
    }

    /// `*.b.test` is not within `a.b.test`, but it is valid for that host.
    fn is_wildcard_for(&self, base: &GeneralName<'_>) -> bool {
        let (Self::Dns(host), GeneralName::DNSName(base)) = (self, base) else {
            return false;
        };
        let parents = host.split_once('.').zip(base.split_once('.'));
        host.starts_with('*') && parents.is_some_and(|((_, a), (_, b))| a.eq_ignore_ascii_case(b))
    }
}

/// The DER elements that make up `bytes`.
fn elements(mut bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (rest, element) = Any::from_der(bytes).ok()?;
        all.push(element);
        bytes = rest;
    }
    Some(all)
}

fn sequence<'a>(element: &Any<'a>) -> Option<Vec<Any<'a>>> {
    elements(element.data)
        .filter(|_| (element.class(), element.tag()) == (Class::Universal, Tag::Sequence))
}

/// None for a kind of constraint that is not supported.
fn is_well_formed(base: &GeneralName<'_>) -> Option<bool> {
    let is_base = |domain: &str| is_domain(domain.strip_prefix('.').unwrap_or(domain));
    Some(match *base {
        GeneralName::DNSName(domain) => is_base(domain) && domain != ".",
        GeneralName::URI(domain) => {
            is_base(domain) && domain != "." && domain.parse::<IpAddr>().is_err()
        }
        GeneralName::RFC822Name(address) if address.contains('@') => mailbox(address).is_some(),
        GeneralName::RFC822Name(domain) => is_base(domain) && domain != ".",
        GeneralName::IPAddress(network) => {
            let mask = network.iter().skip(network.len() / 2);
            let bits = mask.flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1));
            matches!(network.len(), 8 | 32) && bits.is_sorted_by(|a, b| a >= b)
        }
        GeneralName::Invalid(..) => false,
        _ => return None,
    })
}

/// Empty, or labels of visible ASCII characters.
fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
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

/// None if the URI has no host, or an IP address as its host.
fn uri_host(uri: &str) -> Option<&str> {
    let (_scheme, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host_and_port = authority.rsplit('@').next()?;
    let (host, port) = host_and_port.split_once(':').unwrap_or((host_and_port, ""));
    let is_name = !host.is_empty()
        && is_domain(host)
        && !host.contains(['[', '%', '\\'])
        && host.parse::<IpAddr>().is_err();
    (is_name && port.bytes().all(|byte| byte.is_ascii_digit())).then_some(host)
}

fn mailbox(address: &str) -> Option<Name<'_>> {
    let (local, domain) = address.rsplit_once('@')?;
    let is_quoted = local.starts_with('"') && local.ends_with('"');
    let is_valid = !local.is_empty() && (is_quoted || !local.contains('@')) && is_domain(domain);
    is_valid.then(|| Name::Mailbox {
        local: unquoted(local).collect(),
        domain,
    })
}

/// Quoting must not get an address past an exclusion.
fn unquoted(local: &str) -> impl Iterator<Item = char> {
    local.chars().filter(|c| !matches!(c, '"' | '\\'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_uri_is_the_one_that_a_client_would_use() {
        for (uri, host) in [
            ("spiffe://a.test/ns/x", Some("a.test")),
            ("https://a.test:b@c.test:443?d@e.test", Some("c.test")),
            ("https://a.test#@b.test", Some("a.test")),
            ("urn:x://a.test", None),
            ("spiffe:///a.test", None),
            ("https://10.0.0.1/", None),
            ("https://[::1]:1/", None),
            ("https://%61.test/", None),
            ("https://a.test./", None),
        ] {
            assert_eq!(uri_host(uri), host, "{uri}");
        }
    }

    #[test]
    fn a_malformed_list_does_not_lift_the_constraints() {
        let permits_a = b"\x30\x07\xa0\x05\x30\x03\x82\x01a";
        assert!(NameConstraints::parse(permits_a).is_some_and(|all| all.permitted.len() == 1));
        for malformed in [
            &b"\x30\x00"[..],
            b"\x30\x02\xa0\x00",
            b"\x30\x09\xa0\x07\x30\x03\x82\x01a\x05\x00",
            b"\x30\x07\xa2\x05\x30\x03\x82\x01a",
            b"\x30\x07\xa0\x05\x30\x03\x82\x01\xff",
            b"\x30\x0e\xa1\x0c\x30\x0a\x87\x08\x0a\0\0\0\xff\0\xff\0",
        ] {
            assert!(NameConstraints::parse(malformed).is_none(), "{malformed:?}");
        }
    }
}
