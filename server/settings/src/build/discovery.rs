//! Who knows the other members, where `--initial-cluster` does not name them.

use super::rule;
use crate::cluster::INITIAL_CLUSTER_DEFAULT;
use crate::discovery::{Discovery, DiscoveryService, SrvRecords, User};
use crate::error::ConfigError;
use crate::model::KeepAlive;
use crate::settings::Settings;
use crate::url::EtcdUrl;
use std::time::Duration;

/// Who is to be asked, if anybody. At most one of all who could say it may be given (F-09).
pub(super) fn discovery(settings: &Settings) -> Result<Option<Discovery>, ConfigError> {
    let records = SrvRecords {
        domain: settings.get("discovery-srv")?,
        service_name: settings.get("discovery-srv-name")?,
    };
    let endpoints = endpoints(settings)?;
    let names_members = names_members(settings)?;
    let given = [
        names_members,
        !records.domain.is_empty(),
        !endpoints.is_empty(),
    ];
    if given.iter().filter(|given| **given).count() > 1 {
        return Err(rule(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    let token: String = settings.get("discovery-token")?;
    if token.is_empty() != endpoints.is_empty() {
        return Err(rule(
            "both --discovery-token and --discovery-endpoints must be set",
        ));
    }
    let service = service(settings, &endpoints, token)?;
    Ok(if !endpoints.is_empty() {
        Some(Discovery::Service(service))
    } else if !records.domain.is_empty() {
        Some(Discovery::Srv(records))
    } else if !records.service_name.is_empty() && !names_members {
        // Whoever meant to join others must not found a cluster alone.
        return Err(rule(
            "--discovery-srv-name requires --discovery-srv: set both",
        ));
    } else {
        None
    })
}

/// Whether `--initial-cluster` says who the members are, rather than being left at its default.
fn names_members(settings: &Settings) -> Result<bool, ConfigError> {
    let text: String = settings.get("initial-cluster")?;
    let is_default = settings.from_etcd_file && text == INITIAL_CLUSTER_DEFAULT;
    Ok(settings.is_given("initial-cluster") && !text.is_empty() && !is_default)
}

/// The endpoints as they are given. An empty flag is one that is empty, so that nobody founds a cluster alone because a
/// variable of a script is not set.
fn endpoints(settings: &Settings) -> Result<Vec<String>, ConfigError> {
    let endpoints: Vec<String> = settings.get("discovery-endpoints")?;
    let is_empty_flag = settings.is_given("discovery-endpoints") && !settings.from_etcd_file;
    Ok(match endpoints.is_empty() && is_empty_flag {
        true => vec![String::new()],
        false => endpoints,
    })
}

fn service(
    settings: &Settings,
    endpoints: &[String],
    token: String,
) -> Result<DiscoveryService, ConfigError> {
    // It becomes a part of the path of keys.
    if !token.is_empty() && token.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        let reason = "its path segments must not be empty or consist of one or two dots";
        return Err(settings.bad("discovery-token", reason));
    }
    let timeout = |name| -> Result<Duration, ConfigError> {
        Ok(settings.unless_zero(name)?.unwrap_or(Duration::MAX))
    };
    let interval = settings.unless_zero("discovery-keepalive-time")?;
    let (security, wants_tls) = super::tls::discovery(settings)?;
    Ok(DiscoveryService {
        security: Box::new(security),
        endpoints: endpoints
            .iter()
            .map(|endpoint| url(settings, endpoint, wants_tls))
            .collect::<Result<_, _>>()?,
        token,
        dial_timeout: timeout("discovery-dial-timeout")?,
        request_timeout: timeout("discovery-request-timeout")?,
        keepalive: interval
            .zip(settings.unless_zero("discovery-keepalive-timeout")?)
            .map(|(interval, timeout)| KeepAlive { interval, timeout }),
        user: user(settings, "discovery-user", "discovery-password")?,
    })
}

/// An endpoint: a URL, or a host and a port.
fn url(settings: &Settings, endpoint: &str, wants_tls: bool) -> Result<EtcdUrl, ConfigError> {
    const NAME: &str = "discovery-endpoints";
    if endpoint.is_empty() {
        return Err(rule(
            "--discovery-endpoints must not contain empty endpoints",
        ));
    }
    let is_socket = endpoint.starts_with("unix:") || endpoint.starts_with("unixs:");
    let url: Result<EtcdUrl, String> = match is_socket || endpoint.contains("://") {
        true if wants_tls && is_socket => endpoint.replacen("unix:", "unixs:", 1).parse(),
        true => endpoint.parse(),
        false if wants_tls => format!("https://{endpoint}").parse(),
        false => format!("http://{endpoint}").parse(),
    };
    url.map_err(|reason| settings.bad(NAME, reason))
}

/// The user of two flags, if both are given, as etcd has it.
pub(super) fn user(
    settings: &Settings,
    name: &str,
    password: &str,
) -> Result<Option<User>, ConfigError> {
    let user = User {
        name: settings.get(name)?,
        password: settings.get(password)?,
    };
    Ok(Some(user).filter(|user| !user.name.is_empty() && !user.password.is_empty()))
}
