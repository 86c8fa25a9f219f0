//! The command lines of `gateway start` and `grpc-proxy start`. As in etcd, they have no variables and no file.

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use rusd_settings::{KeyPair, parse_bool, parse_duration};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Clone, Copy)]
enum Kind {
    Text,
    List,
    Switch,
    Number,
    Size,
    Time,
}
use Kind::{List, Number, Size, Switch, Text, Time};

/// Words that belong to no flag. etcd ignores them.
pub(super) const IGNORED: &str = "ignored";

/// Name, kind, default and help.
type Row = (&'static str, Kind, &'static str, &'static str);

#[rustfmt::skip]
const COMMON: &[Row] = &[
    ("listen-addr", Text, "127.0.0.1:23790", "Host and port to listen on"),
    ("endpoints", List, "127.0.0.1:2379", "Client addresses of the members, separated by commas"),
    ("discovery-srv", Text, "", "Domain whose SRV records replace --endpoints"),
    ("discovery-srv-name", Text, "", "Suffix of the service name in those records"),
    ("insecure-discovery", Switch, "false", "Also use discovered endpoints without a certificate for the domain"),
];

#[rustfmt::skip]
const GATEWAY: &[Row] = &[
    ("trusted-ca-file", Text, "", "CA bundle that verifies discovered endpoints"),
    ("retry-delay", Time, "1m", "How long a failed endpoint is avoided"),
];

#[rustfmt::skip]
const GRPC_PROXY: &[Row] = &[
    ("namespace", Text, "", "Prefix of all keys"),
    ("namespace-locks", Switch, "true", "Prefix the names of locks and elections too; etcd's proxy does not"),
    ("metrics-addr", Text, "", "Further URL that serves metrics and health"),
    ("endpoints-auto-sync-interval", Time, "0", "How often the member list replaces the endpoints; 0 is never"),
    ("advertise-client-url", Text, "127.0.0.1:23790", "This proxy's address in member lists; empty lists the members"),
    ("resolver-prefix", Text, "", "Key prefix under which proxies register"),
    ("resolver-ttl", Number, "0", "TTL of the registration, in seconds"),
    ("max-send-bytes", Size, "1572864", "Largest request"),
    ("max-recv-bytes", Size, "2147483647", "Largest response"),
    ("max-concurrent-streams", Number, "4294967295", "Open calls on one client connection"),
    ("cert", Text, "", "Certificate to present to members; it must have no common name"),
    ("key", Text, "", "Key of --cert"),
    ("cacert", Text, "", "CA bundle that verifies members"),
    ("insecure-skip-tls-verify", Switch, "false", "Accept any certificate from members"),
    ("cert-file", Text, "", "Certificate to present to clients"),
    ("key-file", Text, "", "Key of --cert-file"),
    ("trusted-ca-file", Text, "", "CA bundle that verifies clients, which then need a certificate"),
    ("client-crl-file", Text, "", "Revoked client certificates"),
    ("auto-tls", Switch, "false", "Present a self-signed certificate to clients"),
    ("self-signed-cert-validity", Number, "1", "Years for which that certificate is valid"),
    ("data-dir", Text, "default.proxy", "Directory that keeps that certificate"),
    ("listen-cipher-suites", List, "", "TLS 1.2 cipher suites for clients, separated by commas"),
    ("tls-min-version", Text, "TLS1.2", "Lowest TLS version for clients: TLS1.2 or TLS1.3"),
    ("tls-max-version", Text, "", "Highest TLS version for clients"),
    ("dial-keepalive-time", Time, "0", "Interval of pings to members, at least 10s; 0 is never"),
    ("dial-keepalive-timeout", Time, "20s", "How long a member may take to answer a ping"),
    ("permit-without-stream", Switch, "false", "Also ping members on connections without calls"),
    ("grpc-keepalive-min-time", Time, "5s", "Shortest interval at which clients may ping"),
    ("grpc-keepalive-interval", Time, "2h", "Interval of pings to clients"),
    ("grpc-keepalive-timeout", Time, "20s", "How long a client may take to answer a ping"),
    ("experimental-serializable-ordering", Switch, "false", "Keep serializable reads from going back in time"),
    ("experimental-enable-grpc-logging", Switch, "false", "Log the client, method, code and duration of each call"),
    ("experimental-leasing-prefix", Text, "", "Not supported"),
    ("enable-pprof", Switch, "false", "Serve profiles at /debug/pprof/"),
    ("debug", Switch, "false", "Log at debug level"),
];

/// etcd's proxies treat a negative size or duration as 0.
fn signed<T: Default, E>(text: &str, parse: fn(&str) -> Result<T, E>) -> Result<T, E> {
    match text.strip_prefix('-') {
        Some(amount) => parse(amount).map(|_| T::default()),
        None => parse(text),
    }
}

/// Moves `start` before the flags, because etcd takes them on both sides of it.
pub(super) fn with_start_first(args: &[OsString]) -> Vec<OsString> {
    let takes_value = |word: &OsString| {
        let name = word.to_str().and_then(|it| it.strip_prefix("--"));
        let mut rows = COMMON.iter().chain(GATEWAY).chain(GRPC_PROXY);
        rows.any(|row| Some(row.0) == name && !matches!(row.1, Switch))
    };
    let (mut args, mut at) = (args.to_vec(), 2);
    while let Some(word) = args.get(at) {
        if word == "start" {
            args[2..=at].rotate_right(1);
            break;
        }
        if !word.as_encoded_bytes().starts_with(b"-") {
            break;
        }
        at += 1 + usize::from(takes_value(word));
    }
    args
}

fn argument(&(name, kind, default, help): &Row) -> Arg {
    let arg = Arg::new(name)
        .long(name)
        .help(help)
        .default_value(default)
        .hide_default_value(default.is_empty());
    match kind {
        Text => arg.value_name("TEXT").allow_hyphen_values(true),
        List => arg
            .value_name("LIST")
            .value_delimiter(',')
            .action(ArgAction::Append),
        Number => arg.value_name("NUMBER").value_parser(value_parser!(u32)),
        Size => arg
            .value_name("SIZE")
            .allow_hyphen_values(true)
            .value_parser(|text: &str| signed(text, rusd_proto::units::size)),
        Time => arg
            .value_name("DURATION")
            .allow_hyphen_values(true)
            .value_parser(|text: &str| signed(text, parse_duration)),
        Switch => arg
            .value_name("BOOL")
            .value_parser(parse_bool)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
    }
}

pub(super) fn command() -> Command {
    let program = |name, about: &'static str, rows: &'static [Row]| {
        let start = Command::new("start")
            .about(about)
            .arg(Arg::new(IGNORED).action(ArgAction::Append).hide(true))
            .args(COMMON.iter().chain(rows).map(argument));
        Command::new(name)
            .subcommand(start)
            .subcommand_required(true)
            .arg_required_else_help(true)
    };
    Command::new("rusd")
        .args_override_self(true)
        .subcommand(program(
            "gateway",
            "Forward TCP connections to the members of a cluster",
            GATEWAY,
        ))
        .subcommand(program(
            "grpc-proxy",
            "Forward gRPC calls to a cluster, and share watches",
            GRPC_PROXY,
        ))
}

/// The flags of `start`.
pub(super) struct Flags(pub(super) ArgMatches);

impl Flags {
    /// None if the value is empty, zero or false.
    pub(super) fn get<T: Clone + Default + PartialEq + Send + Sync + 'static>(
        &self,
        name: &str,
    ) -> Option<T> {
        self.0
            .get_one(name)
            .cloned()
            .filter(|it| *it != T::default())
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.get(name)
    }

    pub(super) fn time(&self, name: &str) -> Option<Duration> {
        self.get(name)
    }

    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get::<bool>(name).is_some()
    }

    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let all = self.0.get_many::<String>(name).into_iter().flatten();
        all.map(|it| it.trim().to_owned())
            .filter(|it| !it.is_empty())
            .collect()
    }

    pub(super) fn key_pair(&self, cert: &str, key: &str) -> Result<Option<KeyPair>, String> {
        match (self.path(cert), self.path(key)) {
            (Some(cert_file), Some(key_file)) => Ok(Some(KeyPair {
                cert_file,
                key_file,
            })),
            (None, None) => Ok(None),
            _ => Err(format!(
                "--{cert} and --{key} must both be present or both absent"
            )),
        }
    }
}
