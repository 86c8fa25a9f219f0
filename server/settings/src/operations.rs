//! What helps to run a member and to look into it.

use super::choice::choice;
use super::model::LogRotation;
use std::net::Ipv6Addr;
use std::path::PathBuf;

/// See the module.
#[derive(Clone, Debug, PartialEq)]
pub struct Operations {
    /// The audit log; none: there is none.
    pub audit: Option<Audit>,
    /// Where traces go; none: nowhere.
    pub traces: Option<Traces>,
    /// Whether profiles are served.
    pub pprof: bool,
    /// Whether memory is kept from being swapped out.
    pub locks_memory: bool,
}

/// The audit log.
#[derive(Clone, Debug, PartialEq)]
pub struct Audit {
    /// Its file.
    pub path: PathBuf,
    /// When that is rotated.
    pub rotation: LogRotation,
    /// What goes into it.
    pub policy: AuditPolicy,
}

/// Which calls are audited, and how strictly.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditPolicy {
    /// The users whose calls are recorded; empty: all.
    pub users: Vec<String>,
    /// Prefixes of the keys whose use is recorded; empty: all.
    pub prefixes: Vec<String>,
    /// What becomes of a call that cannot be recorded.
    pub on_failure: AuditFailure,
}

choice! {
    /// `--audit-on-failure`.
    AuditFailure {
        /// The call is served, and its record counted as lost.
        Drop = "drop",
        /// The call is not served.
        Refuse = "refuse",
    }
}

/// Distributed tracing (O-19).
#[derive(Clone, Debug, PartialEq)]
pub struct Traces {
    /// The collector, in a form that [`Collector::parse`] accepts.
    pub address: String,
    /// The name of the service in traces.
    pub service_name: String,
    /// What tells this member from others in traces; may be empty.
    pub instance_id: String,
    /// How many of a million calls that belong to no trace begin one.
    pub samples_per_million: u32,
}

/// Where a collector listens.
#[derive(Clone, Debug, PartialEq)]
pub enum Collector {
    /// A host and a port.
    Tcp(String, u16),
    /// A socket. An abstract name begins with a zero byte.
    Unix(PathBuf),
}

impl Collector {
    /// Parses a target of gRPC, to which etcd passes the address.
    pub fn parse(target: &str) -> Result<Self, &'static str> {
        let after = |prefixes: &[&str]| prefixes.iter().find_map(|it| target.strip_prefix(it));
        // In `dns:4317`, the scheme's name is a host.
        let parsed = Self::tcp(target).or_else(|| {
            if let Some(name) = after(&["unix-abstract:"]) {
                return Some(Self::Unix(format!("\0{name}").into()));
            }
            match after(&["unix://", "unix:"]) {
                Some(path) => (!path.is_empty()).then(|| Self::Unix(path.into())),
                None => Self::tcp(after(&["dns:///", "dns:", "passthrough:///", "http://"])?),
            }
        });
        parsed
            .ok_or("write HOST:PORT, dns:///HOST:PORT or unix:///PATH, of a collector without TLS")
    }

    fn tcp(address: &str) -> Option<Self> {
        /// That of gRPC.
        const DEFAULT_PORT: u16 = 443;
        let address = address.strip_suffix('/').unwrap_or(address);
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some(("", port)) => ("localhost", port.parse().ok()?),
            Some((host, port)) => (host, port.parse().ok()?),
            None => (address, DEFAULT_PORT),
        };
        let in_brackets = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let is_valid = match in_brackets {
            Some(ip) => ip.split('%').next()?.parse::<Ipv6Addr>().is_ok(),
            None => {
                !host.is_empty()
                    && host
                        .chars()
                        .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
            }
        };
        is_valid.then(|| Self::Tcp(in_brackets.unwrap_or(host).to_owned(), port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_19_the_address_is_a_target_of_grpc() {
        let tcp = |host: &str, port| Some(Collector::Tcp(host.to_owned(), port));
        let unix = |path: &str| Some(Collector::Unix(path.into()));
        for (target, expected) in [
            ("a.b:1", tcp("a.b", 1)),
            ("a", tcp("a", 443)),
            (":1", tcp("localhost", 1)),
            ("dns:1", tcp("dns", 1)),
            ("dns:a:1", tcp("a", 1)),
            ("dns:///[::1]:1", tcp("::1", 1)),
            ("passthrough:///[::1]", tcp("::1", 443)),
            ("http://a:1/", tcp("a", 1)),
            ("unix:///a/b", unix("/a/b")),
            ("unix:a", unix("a")),
            ("unix-abstract:a", unix("\0a")),
            ("", None),
            ("a :1", None),
            ("a:65536", None),
            ("unix://", None),
            ("https://a:1", None),
            ("dns://192.0.2.1/a:1", None),
        ] {
            assert_eq!(Collector::parse(target).ok(), expected, "{target}");
        }
    }

    #[cfg(feature = "otlp")]
    #[test]
    fn o_19_an_invalid_address_is_an_invalid_configuration() {
        let is_valid = |enables: bool| {
            let enables = format!("--enable-distributed-tracing={enables}");
            let flags = [&enables, "--distributed-tracing-address=a :1"];
            crate::load(flags.map(Into::into).into_iter(), std::iter::empty()).is_ok()
        };
        assert_eq!([false, true].map(is_valid), [true, false]);
    }
}
