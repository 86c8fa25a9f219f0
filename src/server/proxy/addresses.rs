//! Where a proxy listens, and which endpoints it forwards to.

use super::flags::Flags;
use futures_util::future::join_all;
use rusd_net::discovery;
use rusd_net::listen::{Address, Listener, SocketOptions};
use rusd_net::tls::Connector;
use rusd_proxy::gateway::Endpoint;
use rusd_settings::{EtcdUrl, Scheme, Security};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tracing::{info, warn};

const VERIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads a URL, or a host and port.
pub(super) fn url(flag: &str, text: &str, default: Scheme) -> Result<EtcdUrl, String> {
    let has_scheme =
        text.contains("://") || text.starts_with("unix:") || text.starts_with("unixs:");
    let parsed = match has_scheme {
        true => text.trim_end_matches('/').parse(),
        false => format!("{}://{text}", default.as_str()).parse(),
    };
    parsed.map_err(|reason| format!("--{flag}: {reason}"))
}

pub(super) fn listen_url(flags: &Flags) -> Result<EtcdUrl, String> {
    url(
        "listen-addr",
        &flags.text("listen-addr").unwrap_or_default(),
        Scheme::Http,
    )
}

pub(super) async fn bind(flag: &str, url: &EtcdUrl) -> Result<Listener, String> {
    let port = url.port().unwrap_or_default();
    let address = match (url.unix_path(), url.host().unwrap_or_default()) {
        (Some(path), _) => Address::Unix(path.to_owned()),
        (None, "") => Address::Tcp((Ipv4Addr::UNSPECIFIED, port).into()),
        (None, host) => {
            let found = rusd_net::lookup(host, port)
                .await
                .map_err(|error| format!("--{flag}: {error}"))?;
            let first = found.into_iter().min_by_key(SocketAddr::is_ipv6);
            Address::Tcp(first.ok_or_else(|| format!("--{flag}: {host} has no address"))?)
        }
    };
    Listener::bind(&address, SocketOptions::default())
        .map_err(|error| format!("{error}; check --{flag}"))
}

/// The discovered endpoints, or else those of `--endpoints`. `security` verifies discovered ones.
pub(super) async fn endpoints(
    flags: &Flags,
    security: &Security,
    listener: &Listener,
) -> Result<Vec<Endpoint>, String> {
    let mut endpoints = match flags.text("discovery-srv") {
        Some(domain) => discover(flags, &domain, security).await?,
        None => Vec::new(),
    };
    if endpoints.is_empty() {
        let scheme = if *security == Security::default() {
            Scheme::Http
        } else {
            Scheme::Https
        };
        for text in flags.list("endpoints") {
            let mut url = url("endpoints", &text, scheme)?;
            // Go dials this host if an address names none.
            if let (Some(""), Some(port)) = (url.host(), url.port()) {
                url = format!("{}://localhost:{port}", url.scheme().as_str()).parse()?;
            }
            endpoints.push(Endpoint {
                url: url.to_string(),
                priority: 0,
                weight: 0,
            });
        }
    }
    for Endpoint { url, .. } in &endpoints {
        if leads_to(&url.parse()?, listener).await {
            return Err(format!(
                "the endpoint {url} is the proxy's own --listen-addr: give the address of a member"
            ));
        }
    }
    match endpoints.is_empty() {
        true => Err("there is no endpoint: give --endpoints or --discovery-srv".to_owned()),
        false => Ok(endpoints),
    }
}

async fn leads_to(url: &EtcdUrl, listener: &Listener) -> bool {
    if let Some(path) = url.unix_path() {
        return path.display().to_string() == listener.describe();
    }
    let own = listener
        .tcp_address()
        .filter(|own| url.port() == Some(own.port()));
    let (Some(own), Some(host)) = (own, url.host()) else {
        return false;
    };
    let found = rusd_net::lookup(host, own.port()).await.unwrap_or_default();
    found
        .iter()
        .any(|it| *it == own || (own.ip().is_unspecified() && it.ip().is_loopback()))
}

async fn discover(
    flags: &Flags,
    domain: &str,
    security: &Security,
) -> Result<Vec<Endpoint>, String> {
    let suffix = flags
        .text("discovery-srv-name")
        .map(|name| format!("-{name}"))
        .unwrap_or_default();
    let (mut found, mut errors) = (Vec::new(), Vec::new());
    for (service, scheme) in [
        ("etcd-client-ssl", Scheme::Https),
        ("etcd-client", Scheme::Http),
    ] {
        match discovery::lookup_records(&format!("_{service}{suffix}._tcp.{domain}")).await {
            Ok(records) => {
                for record in records {
                    let url = record.target.url(scheme)?.to_string();
                    found.push(Endpoint {
                        url,
                        priority: record.priority,
                        weight: record.weight,
                    });
                }
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    if found.is_empty() {
        return Err(format!("{}; check --discovery-srv", errors.join("; ")));
    }
    info!(domain, count = found.len(), "discovered endpoints");
    if flags.is_on("insecure-discovery") {
        return Ok(found);
    }
    let security = Security {
        server_name: Some(domain.to_owned()),
        skips_verification: false,
        ..security.clone()
    };
    let connector =
        Connector::load("discovery", &security, &[]).map_err(|error| error.to_string())?;
    let verified = found.into_iter().map(async |endpoint| match verify(&connector, &endpoint.url).await {
        Ok(()) => Some(endpoint),
        Err(error) => {
            warn!(endpoint = endpoint.url, %error, "skipping a discovered endpoint; --insecure-discovery accepts it");
            None
        }
    });
    Ok(join_all(verified).await.into_iter().flatten().collect())
}

async fn verify(connector: &Connector, url: &str) -> Result<(), super::Failure> {
    let url: EtcdUrl = url.parse()?;
    if !url.scheme().is_tls() {
        return Err("it has no TLS".into());
    }
    tokio::time::timeout(VERIFY_TIMEOUT, connector.connect(&url)).await??;
    Ok(())
}
