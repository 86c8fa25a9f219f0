//! Whether a member comes from where its certificate says (T-05).

use super::certificate::Certificate;
use futures_util::{StreamExt, stream};
use std::io;
use std::net::IpAddr;

/// Names that are looked up at a time, so that one which the DNS is silent about does not hide the others.
const LOOKUPS_MAX: usize = 4;

/// Passes a certificate that names nobody, or the address, or a host that has the address, or what the address is
/// called.
pub(super) async fn check(certificate: &Certificate<'_>, remote: IpAddr) -> io::Result<()> {
    let (names, addresses) = certificate.hosts();
    if addresses.contains(&remote) || (names.is_empty() && addresses.is_empty()) {
        return Ok(());
    }
    let names: Vec<String> = names.into_iter().map(str::to_ascii_lowercase).collect();
    let mut lookups = stream::iter(names.clone())
        .map(|name| {
            tokio::task::spawn_blocking(move || {
                has_address(&name, remote) || is_called(remote, &name)
            })
        })
        .buffer_unordered(LOOKUPS_MAX);
    while let Some(found) = lookups.next().await {
        if found? {
            return Ok(());
        }
    }
    Err(io::Error::other(format!(
        "its certificate is for {addresses:?} and {names:?}, not for {remote}: add that address, or give \
         --peer-skip-client-san-verification"
    )))
}

fn has_address(name: &str, address: IpAddr) -> bool {
    !name.starts_with('*')
        && dns_lookup::lookup_host(name)
            .into_iter()
            .flatten()
            .any(|found| found == address)
}

/// Here a star stands for any number of labels, as in etcd.
fn is_called(address: IpAddr, pattern: &str) -> bool {
    let name = dns_lookup::lookup_addr(&address).map(|name| name.to_ascii_lowercase());
    name.is_ok_and(|name| match pattern.strip_prefix("*.") {
        Some(domain) => name.ends_with(&format!(".{domain}")),
        None => name == pattern,
    })
}
