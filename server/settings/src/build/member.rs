//! This member, what it listens on, and how its connections behave.

use super::rule;
use crate::cluster::NAME_DEFAULT;
use crate::error::ConfigError;
use crate::model::{Allowed, KeepAlive, Listen, Member};
use crate::settings::{Settings, Warning};
use crate::url::{EtcdUrl, Urls};
use std::path::PathBuf;

/// With one of these settings, another member may have the default name too.
const NAME_PEERS: [&str; 4] = [
    "initial-cluster",
    "discovery-srv",
    "discovery-endpoints",
    "auto-membership",
];

pub(super) fn member(settings: &mut Settings) -> Result<Member, ConfigError> {
    let name: String = settings.get("name")?;
    if name.is_empty() {
        return Err(settings.bad("name", "a member needs a name"));
    }
    if name == NAME_DEFAULT {
        let text = "it isn't recommended to use default name, please set a value for --name. Note that etcd might run \
                    into issue when multiple members have the same default name";
        let is_routine = !NAME_PEERS.iter().any(|it| settings.is_given(it));
        settings.warnings.push(Warning {
            is_routine,
            ..Warning::new(text)
        });
    }
    let mut data_dir: String = settings.get("data-dir")?;
    if data_dir.is_empty() {
        data_dir = format!("{name}.etcd");
        settings.warnings.push(Warning {
            is_routine: true,
            ..Warning::new(format!("'data-dir' was empty; using default {data_dir}"))
        });
    }
    let wal_dir: String = settings.get("wal-dir")?;
    Ok(Member {
        adopts_etcd_data: settings.get("adopt-etcd-data")?,
        name,
        data_dir: PathBuf::from(data_dir),
        wal_dir: Some(PathBuf::from(wal_dir)).filter(|dir| !dir.as_os_str().is_empty()),
    })
}

/// The URLs of one listener setting, checked.
fn listen_urls(settings: &Settings, name: &str) -> Result<Urls, ConfigError> {
    let urls: Urls = settings.get(name)?;
    for url in &urls {
        url.bind_address()
            .map_err(|reason| settings.bad(name, reason))?;
    }
    Ok(urls)
}

pub(super) fn listen(settings: &Settings) -> Result<Listen, ConfigError> {
    let peer_urls = listen_urls(settings, "listen-peer-urls")?;
    let client_urls = listen_urls(settings, "listen-client-urls")?;
    let client_http_urls = listen_urls(settings, "listen-client-http-urls")?;
    let metrics_urls = listen_urls(settings, "listen-metrics-urls")?;
    if client_urls.is_empty() {
        return Err(settings.bad("listen-client-urls", "clients need at least one URL"));
    }
    let fixed_port = |url: &&EtcdUrl| url.port() != Some(0);
    for (name, urls) in [
        ("listen-client-http-urls", &client_http_urls),
        ("listen-peer-urls", &peer_urls),
    ] {
        let mut urls = urls.iter().filter(fixed_port);
        if let Some(url) = urls.find(|url| client_urls.iter().any(|u| u == *url)) {
            return Err(rule(format!(
                "{url} is in both --listen-client-urls and --{name}"
            )));
        }
    }
    let interval = settings.unless_zero("grpc-keepalive-interval")?;
    let timeout = settings.unless_zero("grpc-keepalive-timeout")?;
    Ok(Listen {
        has_console: settings.get("enable-console")?,
        readyz_peer_links: settings.get("readyz-peer-links")?,
        client_urls,
        client_http_urls,
        peer_urls,
        metrics_urls,
        reuse_port: settings.get("socket-reuse-port")?,
        reuse_address: settings.get("socket-reuse-address")?,
        cors: allowed(settings.get("cors")?),
        host_whitelist: match allowed(settings.get("host-whitelist")?) {
            Allowed::Only(names) if names.is_empty() => Allowed::All,
            names => names,
        },
        gateway: settings.get("enable-grpc-gateway")?,
        max_concurrent_streams: match settings.get("max-concurrent-streams")? {
            0 => u32::MAX,
            streams => streams,
        },
        keepalive_min_time: settings.unless_zero("grpc-keepalive-min-time")?,
        keepalive: interval
            .zip(timeout)
            .map(|(interval, timeout)| KeepAlive { interval, timeout }),
    })
}

fn allowed(mut names: Vec<String>) -> Allowed {
    if names.iter().any(|name| name == "*") {
        return Allowed::All;
    }
    names.sort();
    names.dedup();
    Allowed::Only(names)
}
