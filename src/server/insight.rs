//! Starts the Insight service, and describes the listeners for it.

use super::ServeError;
use crate::api::insight::{CertificateFile, Setup};
use crate::config::{Listen, Security, Tls, Urls};
use crate::http::Origins;
use crate::node::Node;
use rusd_doctor::observed::Exposure;

pub(super) fn start(node: &Node, setup: Setup) -> Result<(), ServeError> {
    let started = node.api().start_insight(setup, node.peers().peers);
    started.map_err(|source| ServeError::System {
        doing: "start the thread that samples metrics",
        source,
    })
}

pub(super) fn setup(listen: &Listen, tls: &Tls, origins: &Origins) -> Setup {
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
        certificates: [client, files("peer", &tls.peer, &[&listen.peer_urls])].concat(),
        command_line: crate::http::metrics::command_line(),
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
