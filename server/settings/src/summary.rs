//! The configuration as one log line shows it.

use super::duration;
use super::flags::{self, HIDDEN};
use super::settings::Settings;
use super::url::Urls;
use super::value::Value;
use super::version::{GO_VERSION, RUSD_VERSION, git_sha, go_arch, go_os};
use super::{Allowed, AutoCompaction, Config, Discovery, ReportedVersion};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

/// A name that tools know from etcd, and a value.
type Field = (&'static str, Json);

/// The fields of the startup line, in etcd's order. It shows as one JSON object.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary(pub Vec<Field>);

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (position, (name, value)) in self.0.iter().enumerate() {
            let comma = if position > 0 { "," } else { "" };
            write!(f, "{comma}\"{name}\":{value}")?;
        }
        f.write_str("}")
    }
}

fn path(path: &Path) -> Json {
    json!(path.display().to_string())
}

fn urls(urls: &Urls) -> Json {
    json!(urls.to_strings())
}

fn allowed(names: &Allowed) -> Json {
    match names {
        Allowed::All => json!(["*"]),
        Allowed::Only(names) => json!(names),
    }
}

fn time(duration: Duration) -> Json {
    json!(duration::format(duration))
}

/// Settings that are told as they were given, under etcd's name for each: nothing here depends on them, or what does is
/// told as it was understood.
const AS_GIVEN: &[(&str, &str)] = &[
    ("force-new-cluster", "force-new-cluster"),
    (
        "initial-election-tick-advance",
        "initial-election-tick-advance",
    ),
    ("snapshot-count", "snapshot-count"),
    ("max-wals", "max-wals"),
    ("max-snapshots", "max-snapshots"),
    ("snapshot-catchup-entries", "snapshot-catchup-entries"),
    ("corrupt-check-time-interval", "corrupt-check-time"),
    ("compact-check-time-interval", "compact-hash-check-time"),
    ("auto-compaction-mode", "auto-compaction-mode"),
    ("max-concurrent-streams", "max-concurrent-streams"),
    ("discovery-token", "discovery-token"),
    ("discovery-endpoints", "discovery-endpoints"),
    ("discovery-dial-timeout", "discovery-dial-timeout"),
    ("discovery-request-timeout", "discovery-request-timeout"),
    ("discovery-keepalive-time", "discovery-keepalive-time"),
    ("discovery-keepalive-timeout", "discovery-keepalive-timeout"),
    (
        "discovery-insecure-transport",
        "discovery-insecure-transport",
    ),
    (
        "discovery-insecure-skip-tls-verify",
        "discovery-insecure-skip-tls-verify",
    ),
    ("discovery-cert", "discovery-cert"),
    ("discovery-key", "discovery-key"),
    ("discovery-cacert", "discovery-cacert"),
    ("downgrade-check-interval", "downgrade-check-time"),
    ("max-learners", "max-learners"),
];

/// What is told as it was given.
pub(super) fn as_given(settings: &Settings) -> BTreeMap<&'static str, Json> {
    let shown = |name| match settings.value(name).map_or(Json::Null, json_of) {
        value if flags::is_secret(name) && value != "" => json!(HIDDEN),
        value => value,
    };
    AS_GIVEN
        .iter()
        .map(|(field, name)| (*field, shown(name)))
        .collect()
}

fn json_of(value: &Value) -> Json {
    match value {
        Value::Bool(value) => json!(value),
        Value::Uint(value) => json!(value),
        Value::Int(value) => json!(value),
        Value::Duration(value) => time(*value),
        Value::Text(value) => json!(value),
        Value::List(values) => json!(values.join(",")),
        Value::Urls(value) => urls(value),
    }
}

impl Config {
    /// The fields of the line "starting an etcd server". Once there is data, the initial cluster is not looked at.
    pub fn summary(&self, has_data: bool) -> Summary {
        let mut fields = program(self.reported_version);
        fields.extend(self.told_of_member(has_data));
        fields.extend(self.told_of_cluster(has_data));
        fields.extend(self.told_of_limits());
        fields.extend(self.as_given.clone());
        Summary(fields)
    }

    fn told_of_member(&self, has_data: bool) -> Vec<Field> {
        let data_dir = path(&self.member.data_dir);
        let wal_dir = self.member.wal_dir.as_deref().map_or(json!(""), path);
        vec![
            ("member-initialized", json!(has_data)),
            ("name", json!(self.member.name)),
            ("data-dir", data_dir),
            ("wal-dir", wal_dir.clone()),
            ("wal-dir-dedicated", wal_dir),
            ("member-dir", path(&self.member.data_dir.join("member"))),
            ("storage-engine", json!(self.storage.engine.as_str())),
            ("unsafe-no-fsync", json!(self.log.unsafe_no_fsync)),
            ("heartbeat-interval", time(self.raft.heartbeat_interval)),
            ("election-timeout", time(self.raft.election_timeout)),
            ("pre-vote", json!(self.raft.pre_vote)),
        ]
    }

    fn told_of_cluster(&self, has_data: bool) -> Vec<Field> {
        let local_address = self.local_address().map(|address| address.to_string());
        let (cluster, listen) = (&self.cluster, &self.listen);
        let token = match cluster.discovery {
            Some(Discovery::Service(_)) => HIDDEN,
            _ => &cluster.token,
        };
        let initial = |text: String| json!(if has_data { String::new() } else { text });
        vec![
            (
                "initial-advertise-peer-urls",
                urls(&cluster.advertise_peer_urls),
            ),
            ("listen-peer-urls", urls(&listen.peer_urls)),
            (
                "advertise-client-urls",
                urls(&cluster.advertise_client_urls),
            ),
            ("listen-client-urls", urls(&listen.client_urls)),
            ("listen-client-http-urls", urls(&listen.client_http_urls)),
            ("listen-metrics-urls", urls(&listen.metrics_urls)),
            ("local-address", json!(local_address.unwrap_or_default())),
            // A user may come with a password.
            ("discovery-user", json!("")),
            ("cors", allowed(&listen.cors)),
            ("host-whitelist", allowed(&listen.host_whitelist)),
            ("initial-cluster", initial(cluster.initial.to_string())),
            (
                "initial-cluster-state",
                json!(cluster.initial_state.as_str()),
            ),
            ("initial-cluster-token", initial(token.to_owned())),
        ]
    }

    fn told_of_limits(&self) -> Vec<Field> {
        let retention = time(match self.compaction.auto {
            AutoCompaction::Off => Duration::ZERO,
            AutoCompaction::Periodic(time) => time,
            // etcd shows them as a time, too.
            AutoCompaction::Revisions(revisions) => Duration::from_nanos(revisions.unsigned_abs()),
        });
        vec![
            (
                "quota-backend-bytes",
                self.limits
                    .quota_bytes
                    .map_or(json!(-1), |bytes| json!(bytes)),
            ),
            ("max-request-bytes", json!(self.limits.max_request_bytes)),
            ("feature-gates", json!(self.gates.to_string())),
            // A setting of old that the gate of its name has replaced; etcd still tells it.
            ("initial-corrupt-check", json!(false)),
            ("auto-compaction-retention", retention.clone()),
            ("auto-compaction-interval", retention),
            // What etcd enforces, whatever is asked for.
            ("v2-deprecation", json!("write-only")),
        ]
    }
}

fn program(reported: ReportedVersion) -> Vec<Field> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    vec![
        ("etcd-version", json!(reported.to_string())),
        ("rusd-version", json!(RUSD_VERSION)),
        ("git-sha", json!(git_sha())),
        ("go-version", json!(GO_VERSION)),
        ("go-os", json!(go_os())),
        ("go-arch", json!(go_arch())),
        ("max-cpu-set", json!(processors)),
        ("max-cpu-available", json!(processors)),
    ]
}
