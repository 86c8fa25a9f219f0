//! Whether a member comes from where its certificate says (T-05).

use super::reverse_names;
use futures_util::{FutureExt, StreamExt, stream};
use rusd_x509::Certificate;
use std::io;
use std::net::IpAddr;
use tokio::task::spawn_blocking;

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
    let mut lookups = Vec::new();
    if !names.is_empty() {
        lookups.push(has_reverse_name(remote, &names).boxed());
    }
    for name in names.iter().filter(|name| !name.starts_with('*')) {
        lookups.push(has_address(name.clone(), remote).boxed());
    }
    let mut lookups = stream::iter(lookups).buffer_unordered(LOOKUPS_MAX);
    while let Some(found) = lookups.next().await {
        if found? {
            return Ok(());
        }
    }
    Err(io::Error::other(format!(
        "tls: \"{remote}\" does not match any of DNSNames {names:?} or IP addresses {addresses:?}: add that address \
         to the certificate, or give --peer-skip-client-san-verification"
    )))
}

async fn has_address(name: String, address: IpAddr) -> io::Result<bool> {
    let lookup = move || {
        let mut found = dns_lookup::lookup_host(&name).into_iter().flatten();
        found.any(|found| found.to_canonical() == address)
    };
    Ok(spawn_blocking(lookup).await?)
}

/// The system's resolver knows sources other than the hosts file and the DNS, but returns only one name.
async fn has_reverse_name(address: IpAddr, patterns: &[String]) -> io::Result<bool> {
    let is_named = |name: &String| patterns.iter().any(|pattern| matches(pattern, name));
    let first = spawn_blocking(move || dns_lookup::lookup_addr(&address)).await?;
    Ok(first.iter().any(is_named) || reverse_names::all(address).await?.iter().any(is_named))
}

/// Here a star stands for any number of labels, as in etcd. `pattern` is in lower case.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    match pattern.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => name.ends_with(suffix),
        _ => !name.is_empty() && name == pattern,
    }
}
