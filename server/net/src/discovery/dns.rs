//! Asks the DNS for SRV records, as `/etc/resolv.conf` says.
//!
//! The system's own resolver is not asked: it knows addresses alone.

use super::MEMBERS_MAX;
use domain::base::iana::{Rcode, Rtype};
use domain::base::{Message, Name};
use domain::rdata::Srv;
use domain::resolv::StubResolver;
use domain::resolv::stub::conf::{ResolvConf, ResolvOptions};
use rusd_settings::{EtcdUrl, Scheme};
use thiserror::Error;
use tracing::warn;

const RESOLV_CONF: &str = "/etc/resolv.conf";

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
pub async fn lookup_records(name: &str) -> Result<Vec<Record>, DnsError> {
    let failed = |reason: String| DnsError {
        name: name.to_owned(),
        reason,
    };
    let mut conf = ResolvConf::new();
    if let Err(error) = conf.parse_file(RESOLV_CONF) {
        warn!(%error, "cannot read all of {RESOLV_CONF}");
    }
    conf.finalize();
    for name in candidates(name, &conf.options) {
        // When nobody can say whether it exists, the next one must not be taken for it.
        let targets = query(&name, &conf).await.map_err(failed)?;
        if !targets.is_empty() {
            return Ok(targets);
        }
    }
    Err(failed("no such host".to_owned()))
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
async fn query(name: &str, conf: &ResolvConf) -> Result<Vec<Record>, String> {
    let name = Name::vec_from_str(name).map_err(|error| error.to_string())?;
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

    #[test]
    fn o_03_short_names_are_looked_for_where_the_system_looks() {
        let names = |name: &str, conf: &str| {
            let mut parsed = ResolvConf::new();
            parsed.parse(&mut conf.as_bytes()).unwrap();
            parsed.finalize();
            candidates(name, &parsed.options)
        };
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
