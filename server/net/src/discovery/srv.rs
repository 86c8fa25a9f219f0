//! What the SRV records of a domain say about the members of a cluster.
//!
//! ```text
//!   _etcd-server-ssl._tcp.example.com    members that speak TLS
//!   _etcd-server._tcp.example.com        members that do not
//! ```
//!
//! A record has a host and a port, and no name. This member finds itself by where it is.

use super::dns;
use crate::Retries;
use futures_util::future::join_all;
use rusd_settings::{EtcdUrl, InitialCluster, Scheme, SrvRecords, Urls};
use std::net::{IpAddr, SocketAddr};
use thiserror::Error;
use tracing::{info, warn};

/// Why the records do not describe a cluster that this member is in.
#[derive(Debug, Error)]
pub enum SrvError {
    /// There are none.
    #[error("{0}")]
    NoRecords(String),
    /// One has a target that no member can have, or two say the same.
    #[error("the SRV records do not name members: {0}")]
    Unusable(String),
    /// This member is not among them.
    #[error(
        "cannot find local etcd member {name:?} in SRV records: they name {found}, and --initial-advertise-peer-urls \
         {own}"
    )]
    Absent {
        /// Its name.
        name: String,
        /// The URLs of the records.
        found: String,
        /// The URLs that it advertises.
        own: String,
    },
}

/// A URL, and the addresses that its host has.
#[derive(Clone, Debug)]
pub struct Located {
    /// The URL.
    pub url: EtcdUrl,
    /// The addresses; none if the host is not known (yet).
    pub addresses: Vec<IpAddr>,
}

impl Located {
    async fn locate(url: EtcdUrl) -> Self {
        let found = crate::lookup(url.host().unwrap_or_default(), 0).await;
        let addresses = found.iter().flatten().map(SocketAddr::ip).collect();
        Self { url, addresses }
    }

    /// Whether both lead to the same listener.
    fn meets(&self, other: &Self) -> bool {
        let is_near = || {
            let mut addresses = self.addresses.iter();
            addresses.any(|address| other.addresses.contains(address))
        };
        self.url == other.url
            || (self.url.scheme() == other.url.scheme()
                && self.url.port() == other.url.port()
                && is_near())
    }
}

/// Asks for the members of a cluster that this one is in. Retries while there are no records, and while this member
/// is not among them and a name does not resolve.
pub(super) async fn find(
    name: &str,
    own: &Urls,
    records: &SrvRecords,
) -> Result<InitialCluster, SrvError> {
    let retries = Retries::start();
    loop {
        let (outcome, may_appear) = match targets(records).await {
            Ok(urls) => {
                let own = join_all(own.iter().cloned().map(Located::locate)).await;
                let found = join_all(urls.into_iter().map(Located::locate)).await;
                let is_unresolved = own.iter().chain(&found).any(|one| one.addresses.is_empty());
                (members(name, &own, &found), is_unresolved)
            }
            Err(error) => (Err(error), true),
        };
        match outcome {
            Err(error @ (SrvError::NoRecords(_) | SrvError::Absent { .. })) if may_appear => {
                if !retries.wait(&error).await {
                    return Err(error);
                }
            }
            outcome => return outcome,
        }
    }
}

/// The URLs that the records name now. Empty if the lookup fails.
pub async fn srv_urls(records: &SrvRecords) -> Vec<EtcdUrl> {
    lookup(records).await.unwrap_or_default().0
}

/// The URLs that the records name, and the errors of the queries that have failed.
async fn lookup(records: &SrvRecords) -> Result<(Vec<EtcdUrl>, String), SrvError> {
    let suffix = match records.service_name.as_str() {
        "" => String::new(),
        name => format!("-{name}"),
    };
    let (mut urls, mut failures) = (Vec::new(), Vec::new());
    for (scheme, service) in [
        (Scheme::Https, format!("_etcd-server-ssl{suffix}")),
        (Scheme::Http, format!("_etcd-server{suffix}")),
    ] {
        match dns::lookup(&format!("{service}._tcp.{}", records.domain)).await {
            Ok(targets) => {
                let found = targets.iter().map(|target| target.url(scheme));
                urls.extend(
                    found
                        .collect::<Result<Vec<_>, _>>()
                        .map_err(SrvError::Unusable)?,
                );
            }
            Err(error) => failures.push(format!(
                "error querying DNS SRV records for {service} {error}"
            )),
        }
    }
    Ok((urls, failures.join("; ")))
}

/// The URLs that the records name: at least one.
async fn targets(records: &SrvRecords) -> Result<Vec<EtcdUrl>, SrvError> {
    let (urls, failures) = lookup(records).await?;
    if urls.is_empty() {
        return Err(SrvError::NoRecords(failures));
    }
    if !failures.is_empty() {
        // One of the two is enough.
        warn!(error = failures, "failed to resolve during SRV discovery");
    }
    for url in &urls {
        info!(node = %url, "got bootstrap from DNS for etcd-server");
    }
    Ok(urls)
}

/// The cluster of the members that are found, of which this one advertises the URLs `own`. All speak as it does: a
/// record of the other kind is for another time, before or after a change to TLS. Whoever has not said his name yet is
/// called by his address, which is the same for all.
pub fn members(name: &str, own: &[Located], found: &[Located]) -> Result<InitialCluster, SrvError> {
    let speaks = |scheme: Scheme| own.iter().any(|own| own.url.scheme() == scheme);
    let (mut is_there, mut members) = (false, Vec::new());
    for other in found.iter().filter(|other| speaks(other.url.scheme())) {
        let is_own = own.iter().any(|own| own.meets(other));
        is_there |= is_own;
        let name = if is_own { name } else { &other.url.authority() };
        members.push(format!("{name}={}", other.url));
    }
    if !is_there {
        let list = |located: &[Located]| {
            let urls: Vec<String> = located.iter().map(|one| one.url.to_string()).collect();
            urls.join(", ")
        };
        return Err(SrvError::Absent {
            name: name.to_owned(),
            found: list(found),
            own: list(own),
        });
    }
    InitialCluster::parse(&members.join(",")).map_err(SrvError::Unusable)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// `URL` or `URL@ADDRESS`, separated by spaces.
    fn located(text: &str) -> Vec<Located> {
        let one = |text: &str| {
            let (url, address) = text.split_once('@').unwrap_or((text, ""));
            Located {
                url: url.parse().unwrap(),
                addresses: address.parse().into_iter().collect(),
            }
        };
        text.split_whitespace().map(one).collect()
    }

    fn found(own: &str, records: &str) -> String {
        match members("m1", &located(own), &located(records)) {
            Ok(cluster) => cluster.to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn o_03_a_member_finds_itself_by_where_it_is() {
        let records = "http://a.x:1@10.0.0.1 http://b.x:1@10.0.0.2 http://c.x:1";
        let all = "a.x:1=http://a.x:1,c.x:1=http://c.x:1,m1=http://b.x:1";
        assert_eq!(found("http://10.0.0.2:1@10.0.0.2", records), all);
        // The same URL needs no address.
        assert_eq!(
            found("http://c.x:1", records),
            "a.x:1=http://a.x:1,b.x:1=http://b.x:1,m1=http://c.x:1"
        );
        let absent = "cannot find local etcd member \"m1\" in SRV records: they name";
        for own in [
            "http://10.0.0.2:2@10.0.0.2",
            "http://10.0.0.9:1@10.0.0.9",
            "http://d.x:1",
            "https://b.x:1@10.0.0.2",
        ] {
            assert!(found(own, records).starts_with(absent), "{own}");
        }
    }

    #[test]
    fn o_03_records_of_the_other_kind_are_for_another_time() {
        let records = "https://a.x:1 https://b.x:1 http://a.x:1 http://b.x:1";
        assert_eq!(
            found("http://a.x:1", records),
            "b.x:1=http://b.x:1,m1=http://a.x:1"
        );
        assert_eq!(
            found("https://b.x:1", records),
            "a.x:1=https://a.x:1,m1=https://b.x:1"
        );
    }

    #[test]
    fn o_03_a_target_is_read_as_a_url() {
        let url = |host: &str| {
            let (host, port) = (host.to_owned(), 2380);
            dns::Target { host, port }.url(Scheme::Https)
        };
        assert_eq!(url("a.x").unwrap().to_string(), "https://a.x:2380");
        for host in ["", "a/b", "a,m1=http://b", "a b", "\\000"] {
            assert!(url(host).is_err(), "{host:?}");
        }
    }
}
