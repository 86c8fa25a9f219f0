//! Whether the client port and the peer port trust the same CA.

use super::credentials::read;
use rusd_settings::{AllowedNames, Tls};
use rusd_x509::Authorities;

/// Whether the peer port may accept a certificate that was issued to a client. An unreadable bundle counts as shared.
pub fn accepts_clients_as_peers(tls: &Tls) -> bool {
    let files = tls
        .client
        .trusted_ca_file
        .as_ref()
        .zip(tls.peer.trusted_ca_file.as_ref());
    let Some((client, peer)) = files.filter(|_| tls.peer.allowed == AllowedNames::Any) else {
        return false;
    };
    match [client, peer].map(|it| read(it, Authorities::parse)) {
        [Ok(client), Ok(peer)] => peer.covers_any_of(&client) || client.covers_any_of(&peer),
        _ => true,
    }
}
