//! `--auto-membership`.

use super::settings::Settings;
use super::{Config, ConfigError, EtcdUrl, Urls};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

pub(super) const TOKEN: &str = "auto-membership-token";
const TIMEOUT: &str = "auto-membership-timeout";
const DISCOVERY: &str = "auto-membership-discovery";
const TOKEN_BYTES_MIN: usize = 16;
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// A member polls each of them.
const URLS_MAX: usize = 62;

/// How a cluster manages its own membership.
#[derive(Clone, PartialEq)]
pub struct AutoMembership {
    /// The names of `--initial-cluster`, in the order in which they are written.
    pub order: Vec<String>,
    /// The shared secret. It may be empty.
    pub token: String,
    /// A peer URL whose host has the addresses of all members.
    pub discovery: Option<EtcdUrl>,
    /// The silence after which a member may be replaced.
    pub timeout: Duration,
}

impl fmt::Debug for AutoMembership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("AutoMembership");
        shown
            .field("order", &self.order)
            .field("discovery", &self.discovery);
        shown
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

pub(super) fn read(settings: &Settings) -> Result<Option<AutoMembership>, ConfigError> {
    let (token, discovery): (String, Urls) = (settings.get(TOKEN)?, settings.get(DISCOVERY)?);
    let timeout = settings.unless_zero(TIMEOUT)?;
    if !settings.get::<bool>("auto-membership")? {
        return match token.is_empty() && discovery.is_empty() && timeout.is_none() {
            true => Ok(None),
            false => Err(ConfigError::Rule(format!(
                "--{TOKEN}, --{DISCOVERY} and --{TIMEOUT} need --auto-membership"
            ))),
        };
    }
    if (1..TOKEN_BYTES_MIN).contains(&token.len()) {
        let place = settings.place(TOKEN);
        return Err(ConfigError::Rule(format!(
            "{place} is too short: use at least {TOKEN_BYTES_MIN} random characters"
        )));
    }
    if discovery.len() > 1 || discovery.iter().any(|url| url.host().is_none()) {
        return Err(settings.bad(DISCOVERY, "give one URL with a host name and a port"));
    }
    let election = Duration::from_millis(settings.get("election-timeout")?);
    let timeout = timeout.unwrap_or((2 * election).max(Duration::from_secs(5)));
    if !(2 * election..=TIMEOUT_MAX).contains(&timeout) {
        return Err(settings.bad(
            TIMEOUT,
            "it must be between twice --election-timeout and 24h",
        ));
    }
    let list: String = settings.get("initial-cluster")?;
    let order = list
        .split(',')
        .filter_map(|it| Some(it.split_once('=')?.0.to_owned()))
        .collect();
    Ok(Some(AutoMembership {
        order,
        token,
        discovery: discovery.first().cloned(),
        timeout,
    }))
}

pub(super) fn is_local(url: &EtcdUrl) -> bool {
    url.host().is_none_or(|host| {
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

/// Checks the other settings, and takes this member's peer URLs from its entry in the list.
pub(super) fn apply(settings: &Settings, config: &mut Config) -> Result<(), ConfigError> {
    let Some(auto) = config.cluster.auto_membership.clone() else {
        return Ok(());
    };
    let rule = |text: &str| Err(ConfigError::Rule(format!("--auto-membership {text}")));
    let (cluster, name) = (&mut config.cluster, &config.member.name);
    if cluster.discovery.is_some() {
        return rule(
            "takes its members from --initial-cluster: remove --discovery-srv and --discovery-endpoints",
        );
    }
    if cluster.learners_max == 0 {
        return rule("adds members as learners: set --max-learners to at least 1");
    }
    let listed: Vec<&EtcdUrl> = cluster.initial.members().flat_map(|it| it.1).collect();
    if name.is_empty()
        || cluster.initial.member("").is_some()
        || !(1..=URLS_MAX).contains(&listed.len())
    {
        return rule(&format!(
            "needs a name for each member, and 1 to {URLS_MAX} URLs in --initial-cluster"
        ));
    }
    if let Some(own) = cluster.initial.member(name) {
        if !settings.is_given("initial-advertise-peer-urls") {
            cluster.advertise_peer_urls = own.clone();
        }
        cluster
            .initial
            .check_member(name, &cluster.advertise_peer_urls, &|_, _| Vec::new())?;
    }
    let peer = &config.tls.peer;
    let verifies =
        peer.client_cert_auth && peer.trusted_ca_file.is_some() && !peer.skips_verification;
    let mut urls = config
        .listen
        .peer_urls
        .iter()
        .chain(listed)
        .chain(&auto.discovery);
    match urls.find(|url| !(is_local(url) || verifies && url.scheme().is_tls())) {
        Some(url) if auto.token.is_empty() => rule(&format!(
            "would let any host join through {url}: use https with --peer-client-cert-auth and --peer-trusted-ca-file, \
             or set --{TOKEN}"
        )),
        _ => Ok(()),
    }
}
