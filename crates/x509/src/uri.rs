//! The syntax of a URI in a certificate. Go's is looser than RFC 3986: a path may contain spaces, for example.

use crate::host::is_domain;
use std::net::{IpAddr, Ipv6Addr};

/// The host with its port, which is empty if the URI has none. None if the URI is malformed.
pub(crate) fn host_and_port(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|c: char| c.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let uri = uri.split('?').next()?;
    let rest = match uri.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) && !rest.starts_with('/') => return Some(""),
        Some((scheme, rest)) if is_scheme(scheme) => rest,
        Some((before, _)) if !before.contains('/') => return None,
        _ => uri,
    };
    let authority = rest.strip_prefix("//").unwrap_or("").split('/').next()?;
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_valid = has_valid_escapes(rest) && consists_of(user, "@") && is_host_and_port(host);
    is_valid.then_some(host)
}

/// The host that name constraints apply to. None if the URI has no host, or an IP address as its host.
pub(crate) fn host_name(uri: &str) -> Option<&str> {
    let host = host_and_port(uri)?;
    let host = host.rsplit_once(':').map_or(host, |(host, _port)| host);
    let is_name = !host.is_empty()
        && is_domain(host)
        && !host.contains(['[', '%', ':'])
        && host.parse::<IpAddr>().is_err();
    is_name.then_some(host)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

fn is_host_and_port(text: &str) -> bool {
    let host = text.trim_end_matches(|c: char| c.is_ascii_digit());
    let (host, has_port) = host
        .strip_suffix(':')
        .map_or((text, false), |it| (it, true));
    let is_host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(literal) => {
            let address = literal.split("%25").next().unwrap_or(literal);
            address.parse::<Ipv6Addr>().is_ok()
        }
        None => {
            consists_of(host, "]<>\"")
                && (has_port || !host.contains(':'))
                && host.split('%').skip(1).all(|it| it.starts_with("25"))
        }
    };
    is_host && is_domain(text)
}

/// Whether the text has only characters that RFC 3986 allows before the `@` of an authority, and those in `more`.
fn consists_of(text: &str, more: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "-._~!$&'()*+,;=:%".contains(c) || more.contains(c))
}

fn has_valid_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|after| {
        matches!(after.as_bytes(), [a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit())
    })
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
            ("//a.test/", Some("a.test")),
            ("urn:x://a.test", None),
            ("spiffe:///a.test", None),
            ("https://10.0.0.1/", None),
            ("https://[::1]:1/", None),
            ("https://%61.test/", None),
            ("https://a.test./", None),
        ] {
            assert_eq!(host_name(uri), host, "{uri}");
        }
    }

    #[test]
    fn a_uri_is_malformed_if_go_rejects_it() {
        let valid = ["", "a b", "urn:%zz", "x://[::1]", "x://a:/b c?%", "x://a1"];
        for uri in valid {
            assert!(host_and_port(uri).is_some(), "{uri}");
        }
        for uri in [":", "1:a", "x://a b", "x://a./", "x://a/%z", "x://a:b"] {
            assert!(host_and_port(uri).is_none(), "{uri}");
        }
    }
}
