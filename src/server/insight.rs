//! Starts the Insight service, and describes the listeners for it.

use super::ServeError;
use crate::node::{Node, Parts};
use rusd_api::insight::{CertificateFile, Setup};
use rusd_disk::Replaced;
use rusd_disk::adoption::{purge_risk, tool_traces};
use rusd_doctor::facts::Details;
use rusd_doctor::observed::Exposure;
use rusd_rpc::http::Origins;
use rusd_settings::{AutoCompaction, Config, Security, Urls};
use std::collections::BTreeMap;
use std::path::Path;

pub(super) fn start(node: &Node, mut setup: Setup) -> Result<(), ServeError> {
    setup.raise = node.raise_view();
    let started = node.api().start_insight(setup, node.peers().peers);
    started.map_err(|source| ServeError::System {
        doing: "start the thread that samples metrics",
        source,
    })
}

/// The settings that `doctor` compares between members, spelled as flags.
pub(super) type Compared = BTreeMap<String, String>;

pub(super) fn compared(config: &Config) -> Compared {
    let (mode, retention) = match config.compaction.auto {
        AutoCompaction::Off => ("periodic", "0".to_owned()),
        AutoCompaction::Periodic(period) => ("periodic", format!("{period:?}")),
        AutoCompaction::Revisions(count) => ("revision", count.to_string()),
    };
    let (raft, limits) = (&config.raft, &config.limits);
    let values = [
        (
            "election-timeout",
            raft.election_timeout.as_millis().to_string(),
        ),
        (
            "heartbeat-interval",
            raft.heartbeat_interval.as_millis().to_string(),
        ),
        ("max-request-bytes", limits.max_request_bytes.to_string()),
        ("max-txn-ops", limits.max_txn_ops.to_string()),
        ("max-learners", config.cluster.learners_max.to_string()),
        ("auto-compaction-mode", mode.to_owned()),
        ("auto-compaction-retention", retention),
    ];
    values.map(|(name, value)| (name.to_owned(), value)).into()
}

pub(super) fn setup(parts: &Parts, origins: &Origins, settings: Compared) -> Setup {
    let Parts { listen, tls, .. } = parts;
    let with_http = match listen.client_http_urls.is_empty() {
        true => &listen.client_urls,
        false => &listen.client_http_urls,
    };
    let mut exposure = Exposure::default();
    // No browser can reach a Unix socket.
    for url in with_http
        .iter()
        .filter(|url| listen.gateway && url.host().is_some())
    {
        let is_secure = url.scheme().is_tls();
        let own = origins.exposure(is_secure, is_secure && tls.client.is_mutual());
        exposure.any_origin |= own.any_origin;
        exposure.any_host |= own.any_host;
    }
    let client = files("client", &tls.client, &[&listen.client_urls, with_http]);
    Setup {
        exposure,
        raise: Default::default(),
        certificates: [client, files("peer", &tls.peer, &[&listen.peer_urls])].concat(),
        command_line: rusd_rpc::http::metrics::command_line(),
        settings,
        node: std::env::var("NODE_NAME").ok().filter(|it| !it.is_empty()),
        data_dir: parts.data_dir.clone(),
        wal_dir: parts.wal_dir.clone(),
        examine,
        peer_listeners: listen.peer_urls.iter().cloned().collect(),
    }
}

/// The files of a port, if it serves TLS.
fn files(port: &str, security: &Security, urls: &[&Urls]) -> Vec<CertificateFile> {
    let has_tls = urls
        .iter()
        .copied()
        .flatten()
        .any(|url| url.scheme().is_tls());
    let leaf = security.key_pair.as_ref().map(|it| it.cert_file.clone());
    let authorities = security.trusted_ca_file.clone();
    let file = |(path, noun, has_leaf)| {
        Some(CertificateFile {
            place: format!("the {port} {noun}"),
            has_leaf,
            path: Option::filter(path, |_| has_tls)?,
        })
    };
    let all = [(leaf, "port", true), (authorities, "CA file", false)];
    all.into_iter().filter_map(file).collect()
}

fn examine(data_dir: &Path, wal_dir: Option<&Path>) -> Details {
    let replaced = Replaced::of(data_dir, wal_dir);
    let shortage = replaced.crowds_the_member().ok().flatten();
    Details {
        purge_risk: purge_risk(data_dir, wal_dir),
        tool_traces: Some(tool_traces(data_dir)),
        set_aside: shortage.map(|it| (it, replaced.remedy())),
        ..Details::default()
    }
}
