//! The remedy for an error that says only what the transport saw.

/// What the system says of a port, and of a Unix socket, on which nothing listens.
const ABSENT: [&str; 2] = ["Connection refused", "No such file"];
/// What a gRPC call gets from the peer port of rusd, and in two ways from that of etcd.
const NOT_GRPC: [&str; 3] = [
    "405 Method Not Allowed",
    "frame with invalid size",
    "stream closed because of a broken pipe",
];

pub fn of(error: &str) -> Option<&'static str> {
    let endpoints = error.strip_prefix("cannot use --endpoints: ");
    let is_absent = |failure: &str| ABSENT.iter().any(|it| failure.contains(it));
    if endpoints.is_some_and(|it| it.split("; ").all(is_absent)) {
        return Some(
            "no server listens there. Start the member, or give its client URL in --endpoints or \
             ETCDCTL_ENDPOINTS. `rusd --dev` starts a temporary server, and prints its URL.",
        );
    }
    // A peer port that demands a certificate shows nothing but its number.
    let has_peer_port =
        endpoints.is_some_and(|it| it.contains(":2380: ") && it.contains("certificate"));
    (has_peer_port || NOT_GRPC.iter().any(|it| error.contains(it))).then_some(
        "check that --endpoints has a client URL, usually on port 2379, with https:// if the member uses TLS. The \
         peer port, usually 2380, serves only other members.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_called_absent_only_if_no_endpoint_has_one() {
        let refused = "cannot use --endpoints: http://a:1: Connection refused (os error 111)";
        assert!(of(refused).is_some_and(|it| it.contains("no server")));
        assert_eq!(
            of(&format!("{refused}; http://b:1: etcdserver: no leader")),
            None
        );
        assert_eq!(of("cannot read a.toml: No such file or directory"), None);
    }

    #[test]
    fn a_refused_certificate_points_to_the_peer_port_only_by_its_number() {
        let at = |port| {
            of(&format!(
                "cannot use --endpoints: https://a:{port}: the member requires a client certificate"
            ))
        };
        assert!(at(2380).is_some_and(|it| it.contains("peer port")));
        assert_eq!(at(2379), None);
    }
}
