//! The syntax of host names, and which hosts a DNS name in a certificate is valid for.

/// Empty, or labels of visible ASCII characters.
pub(crate) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    name.split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}

/// A star stands for the whole first label of a host name. Any other text matches only itself.
pub(crate) fn covers(pattern: &str, host: &str) -> bool {
    if !matches!(host, "" | ".") && pattern.eq_ignore_ascii_case(host) {
        return true;
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    is_host_name(host)
        && match (pattern.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
            _ => pattern.eq_ignore_ascii_case(host),
        }
}

#[cfg(test)]
mod tests {
    use super::covers;

    #[test]
    fn a_name_with_a_final_dot_matches_as_in_go() {
        assert!(covers("etcd-0.svc.", "etcd-0.svc."));
        assert!(covers("etcd-0.svc", "etcd-0.svc."));
        assert!(!covers("etcd-0.svc.", "etcd-0.svc"));
        assert!(!covers(".", "."));
    }

    #[test]
    fn a_wildcard_matches_only_host_names() {
        assert!(covers("*.b.test", "c_1.B.test"));
        assert!(covers("c:1.b.test", "c:1.b.test"));
        for host in ["c:1.b.test", "-c.b.test", ".b.test", "a.c.b.test", "b.test"] {
            assert!(!covers("*.b.test", host), "{host}");
        }
    }
}
