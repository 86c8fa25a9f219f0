//! Asks the DNS for SRV records, as `/etc/resolv.conf` says.
//!
//! The system's own resolver is not asked: it knows addresses alone.

use super::MEMBERS_MAX;
use crate::resolv_conf;
use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, Name};
use domain::rdata::Srv;
use domain::resolv::StubResolver;
use domain::resolv::stub::conf::{ResolvConf, ResolvOptions};
use futures_util::future::BoxFuture;
use rusd_settings::{EtcdUrl, Scheme};
use thiserror::Error;
use tracing::warn;

/// Where a service is, by one SRV record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The host, without a dot at its end.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Target {
    /// The URL of a member that is there.
    pub fn url(&self, scheme: Scheme) -> Result<EtcdUrl, String> {
        let Self { host, port } = self;
        let url: EtcdUrl = format!("{}://{host}:{port}", scheme.as_str()).parse()?;
        url.check_advertised()?;
        Ok(url)
    }
}

/// An SRV record.
pub struct Record {
    pub target: Target,
    pub priority: u16,
    pub weight: u16,
}

fn targets(records: Vec<Record>) -> Vec<Target> {
    records.into_iter().map(|record| record.target).collect()
}

/// Why a name has no targets.
#[derive(Debug, Error)]
#[error("lookup {name}: {reason}")]
pub struct DnsError {
    name: String,
    reason: String,
}

/// The targets of a name's SRV records: at least one, sorted.
pub async fn lookup(name: &str) -> Result<Vec<Target>, DnsError> {
    lookup_records(name).await.map(targets)
}

/// As `lookup`, with priorities and weights.
pub fn lookup_records(name: &str) -> BoxFuture<'_, Result<Vec<Record>, DnsError>> {
    Box::pin(async move {
        let conf = resolv_conf::read().await;
        let found = search(candidates(name, &conf.options), |it| query(it, &conf)).await;
        found.map_err(|reason| DnsError {
            name: name.to_owned(),
            reason,
        })
    })
}

/// The records of the first name that has any. As in Go, a name is skipped if its query fails.
async fn search<F>(names: Vec<String>, query: impl Fn(String) -> F) -> Result<Vec<Record>, String>
where
    F: Future<Output = Result<Vec<Record>, String>>,
{
    let mut failure = None;
    for name in names {
        match query(name.clone()).await {
            Ok(records) if records.is_empty() => {}
            Ok(mut records) => {
                // The root is no host (RFC 2782).
                records.retain(|it| !it.target.host.is_empty());
                return match records.is_empty() {
                    true => Err("the target \".\" says that the service is not offered".to_owned()),
                    false => Ok(records),
                };
            }
            Err(error) => {
                warn!(
                    name,
                    error, "cannot query a name of the DNS search list; skipping it"
                );
                failure.get_or_insert(error);
            }
        }
    }
    Err(failure.unwrap_or_else(|| "no such host".to_owned()))
}

/// The full names that a name may stand for, in the order in which they are tried.
fn candidates(name: &str, options: &ResolvOptions) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    let suffixes = options.search.as_slice().iter();
    let mut names: Vec<String> = suffixes
        .filter(|suffix| !suffix.is_root())
        .map(|suffix| format!("{name}.{suffix}"))
        .collect();
    let is_qualified = name.matches('.').count() >= options.ndots;
    let position = if is_qualified { 0 } else { names.len() };
    names.insert(position, name.to_owned());
    names
}

/// Asks one server after the other until one knows, or knows that there is nothing.
async fn query(name: String, conf: &ResolvConf) -> Result<Vec<Record>, String> {
    let name = Name::vec_from_str(&name).map_err(|error| error.to_string())?;
    let mut reason = String::new();
    for _ in 0..conf.options.attempts.max(1) {
        for server in &conf.servers {
            let resolver = StubResolver::from_conf(ResolvConf {
                servers: vec![server.clone()],
                options: conf.options.clone(),
            });
            reason = match resolver.query((&name, Rtype::SRV)).await {
                Ok(answer) => match answer.header().rcode() {
                    Rcode::NOERROR => return read_records(answer.as_slice()),
                    Rcode::NXDOMAIN => return Ok(Vec::new()),
                    code => format!("{} answers {code}", server.addr),
                },
                Err(error) => format!("{}: {error}", server.addr),
            };
        }
    }
    Err(reason)
}

/// The targets of the SRV records in an answer.
pub fn read(answer: &[u8]) -> Result<Vec<Target>, String> {
    read_records(answer).map(targets)
}

fn read_records(answer: &[u8]) -> Result<Vec<Record>, String> {
    let answer = Message::from_slice(answer).map_err(|error| error.to_string())?;
    let records = answer.answer().map_err(|error| error.to_string())?;
    let mut targets = Vec::new();
    for record in records.limit_to_in::<Srv<_>>() {
        let record = record.map_err(|error| error.to_string())?;
        if targets.len() == MEMBERS_MAX {
            return Err(format!("there are more than {MEMBERS_MAX} records"));
        }
        targets.push(Record {
            target: Target {
                host: record.data().target().to_string(),
                port: record.data().port(),
            },
            priority: record.data().priority(),
            weight: record.data().weight(),
        });
    }
    targets.sort_by_key(|it| (it.target.clone(), it.priority));
    targets.dedup_by(|a, b| a.target == b.target);
    Ok(targets)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use domain::base::MessageBuilder;

    /// Each name describes its response: a failure, or the targets of its records.
    async fn found(names: &[&str]) -> String {
        let query = async |name: String| {
            let mut response = MessageBuilder::new_vec().answer();
            for target in name.split_whitespace() {
                let record = Srv::new(0, 0, 1, Name::vec_from_str(target).unwrap());
                response.push((Name::root_ref(), 1, record)).unwrap();
            }
            match name.as_str() {
                "SERVFAIL" => Err(name),
                _ => read_records(response.as_slice()),
            }
        };
        let names = names.iter().map(ToString::to_string).collect();
        let hosts = |found| Vec::from_iter(targets(found).into_iter().map(|it| it.host)).join(" ");
        search(names, query).await.map_or_else(|error| error, hosts)
    }

    #[tokio::test]
    async fn o_03_a_failing_search_domain_and_the_root_target_are_skipped() {
        assert_eq!(found(&["SERVFAIL", "", "a b", "c"]).await, "a b");
        assert_eq!(found(&["", "SERVFAIL", ""]).await, "SERVFAIL");
        assert_eq!(found(&["", ""]).await, "no such host");
        assert_eq!(found(&[". a"]).await, "a");
        assert!(found(&[".", "a"]).await.ends_with("is not offered"));
    }

    #[test]
    fn o_03_short_names_are_looked_for_where_the_system_looks() {
        let names = |name: &str, conf: &str| candidates(name, &resolv_conf::parse(conf).options);
        assert_eq!(names("_s._tcp.a", ""), ["_s._tcp.a"]);
        assert_eq!(
            names("_s._tcp.a", "search b c.d"),
            ["_s._tcp.a", "_s._tcp.a.b", "_s._tcp.a.c.d"]
        );
        assert_eq!(
            names("_s._tcp.a", "search b\noptions ndots:5"),
            ["_s._tcp.a.b", "_s._tcp.a"]
        );
        assert_eq!(
            names("_s._tcp.a.", "search b\noptions ndots:5"),
            ["_s._tcp.a."]
        );
    }
}
