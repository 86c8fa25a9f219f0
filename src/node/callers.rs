//! What the listeners prove about an unknown caller of the peer port. The judge believes a claim only by that.

use rusd_net::tls::accepts_clients_as_peers;
use rusd_peer::Callers;
use rusd_settings::{BindAddress, EtcdUrl, Listen, Tls};

pub(super) fn of(listen: &Listen, tls: &Tls) -> Callers {
    let is_open = |url: &&EtcdUrl| !url.scheme().is_tls() || !tls.client.is_mutual();
    let has_open_port = |peer| {
        let mut open = listen.client_urls.iter().filter(is_open);
        open.any(|client| is_reached_with(client, peer))
    };
    let peer = &tls.peer;
    let verifies = peer.is_mutual() && peer.self_signed.is_none() && !peer.skips_verification;
    Callers {
        tls_proves_member: verifies && !accepts_clients_as_peers(tls),
        reach_open_client_port: listen.peer_urls.iter().all(has_open_port),
    }
}

/// Whether each host that can dial the listener `peer` can dial `client` too, unless a firewall is between.
fn is_reached_with(client: &EtcdUrl, peer: &EtcdUrl) -> bool {
    use BindAddress::{Ip, Localhost};
    match (client.bind_address(), peer.bind_address()) {
        (Ok(Ip(..) | Localhost(_)), Ok(Localhost(_))) => true,
        (Ok(Ip(..) | Localhost(_)), Ok(Ip(peer, _))) if peer.is_loopback() => true,
        (Ok(Ip(client, _)), Ok(Ip(peer, _))) => {
            client == peer || client.is_unspecified() && client.is_ipv4() == peer.is_ipv4()
        }
        _ => false,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use super::*;
    use std::ffi::OsString;

    fn listen(client: &str, peer: &str) -> Listen {
        let flags = std::iter::empty::<OsString>();
        let Ok(rusd_settings::Action::Serve(config, _)) =
            rusd_settings::load(flags, std::iter::empty())
        else {
            panic!("the defaults are refused");
        };
        Listen {
            client_urls: client.parse().unwrap(),
            peer_urls: peer.parse().unwrap(),
            ..config.listen.clone()
        }
    }

    #[test]
    fn a_client_port_is_open_only_to_the_callers_that_reach_it_without_a_certificate() {
        let mut tls = Tls {
            client: Default::default(),
            peer: Default::default(),
        };
        tls.client.client_cert_auth = true;
        for (client, peer, expected) in [
            ("http://10.0.0.1:1", "http://10.0.0.1:2", true),
            ("http://0.0.0.0:1", "http://10.0.0.1:2", true),
            ("http://localhost:1", "http://127.0.0.2:2", true),
            ("http://127.0.0.1:1", "http://10.0.0.1:2", false),
            ("http://10.0.0.1:1", "http://0.0.0.0:2", false),
            ("https://10.0.0.1:1", "http://10.0.0.1:2", false),
            (
                "http://127.0.0.1:1,https://10.0.0.1:3",
                "http://10.0.0.1:2",
                false,
            ),
            (
                "http://10.0.0.1:1",
                "http://10.0.0.1:2,http://10.0.1.1:2",
                false,
            ),
        ] {
            let callers = of(&listen(client, peer), &tls);
            assert_eq!(callers.reach_open_client_port, expected, "{client} {peer}");
        }
    }

    #[test]
    fn a_certificate_proves_a_member_only_if_no_client_has_one() {
        let listen = listen("https://10.0.0.1:1", "https://10.0.0.1:2");
        let mut tls = Tls {
            client: Default::default(),
            peer: Default::default(),
        };
        assert!(!of(&listen, &tls).tls_proves_member);
        tls.peer.trusted_ca_file = Some("absent.pem".into());
        assert!(of(&listen, &tls).tls_proves_member);
        tls.client.trusted_ca_file = Some("absent.pem".into());
        assert!(!of(&listen, &tls).tls_proves_member);
    }
}
