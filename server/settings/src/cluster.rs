//! The cluster at its start: who is in it, and what this member advertises.
//!
//! `--initial-cluster` names all members with their peer URLs. These and the token go into the ids of the cluster and
//! its members, so that founders agree on them without having talked. Once there is data, the data says what the
//! cluster is, and `--initial-cluster` is not looked at again ([`Cluster::check_bootstrap`]).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::Duration;

use rusd_proto::derived_ids;
use rusd_proto::etcdserverpb::Member;

use super::Config;
use super::choice::choice;
use super::discovery::{Discovery, User};
use super::error::ConfigError;
use super::gates::Gate;
use super::url::{EtcdUrl, Urls};

/// `--initial-cluster` when it is not given.
pub(super) const INITIAL_CLUSTER_DEFAULT: &str = "default=http://localhost:2380";
const ADVERTISE_PEER_DEFAULT: &str = "http://localhost:2380";
const ADVERTISE_CLIENT_DEFAULT: &str = "http://localhost:2379";
/// `--name` when it is not given.
pub(super) const NAME_DEFAULT: &str = "default";

/// The cluster at its start.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// The URLs that clients see in the list of members.
    pub advertise_client_urls: Urls,
    /// The URLs that go into the ids and to other members.
    pub advertise_peer_urls: Urls,
    /// The members of a new cluster. With `discovery` this member alone, until it has found the others.
    pub initial: InitialCluster,
    /// Who knows the others; none if `initial` names them.
    pub discovery: Option<Discovery>,
    /// Whether a member without data starts a cluster or joins one.
    pub initial_state: InitialClusterState,
    /// Goes into the ids, so that clusters never mix.
    pub token: String,
    /// Whether this member is to go on alone, with the data it has.
    pub force_new: bool,
    /// `--overrule-other-cluster`: the code of a recorded stop that this start clears. Empty if the flag is not set.
    pub overruled_stop: String,
    /// Whether changes of the membership that may cost the quorum are refused.
    pub strict_reconfig_check: bool,
    /// Learners that the cluster may have.
    pub learners_max: u32,
    /// How often the leader compares the members' data; none: never.
    pub corrupt_check_interval: Option<Duration>,
    /// How often it compares the hashes of their compactions, if the gate `CompactHashCheck` is open.
    pub compact_hash_check_interval: Duration,
    /// As whom this member reads at the client ports of members of etcd.
    pub compare_user: Option<User>,
    /// Whether `initial` is this member alone because nobody has named others: then it follows the name and the URLs.
    pub(super) follows_name: bool,
    /// `--auto-membership`, if it is set.
    pub auto_membership: Option<crate::AutoMembership>,
    /// `--peer-compress-prefixes`. An empty prefix covers all keys.
    pub compressed_prefixes: Vec<String>,
}

choice! {
    /// Whether a member without data starts a cluster or joins one.
    InitialClusterState {
        /// Start a new cluster.
        New = "new",
        /// Join one that exists.
        Existing = "existing",
    }
}

/// Members and their peer URLs.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct InitialCluster(BTreeMap<String, Urls>);

impl InitialCluster {
    /// Reads `name=url,name=url`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut urls: BTreeMap<String, Vec<EtcdUrl>> = BTreeMap::new();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let (name, url) = pair.split_once('=').unwrap_or((pair, ""));
            if url.is_empty() {
                return Err(format!("{name:?} has no URL: the form is name=url,..."));
            }
            let (known, url) = (urls.entry(name.to_owned()).or_default(), url.parse()?);
            if known.contains(&url) {
                return Err(format!("{pair} is listed more than once"));
            }
            known.push(url);
        }
        Ok(InitialCluster(
            urls.into_iter()
                .map(|(name, urls)| (name, Urls::from(urls)))
                .collect(),
        ))
    }

    /// Checks that each member has URLs of its own, and that one of them is this one.
    pub fn check_member(
        &self,
        name: &str,
        advertised: &Urls,
        resolve: Resolve<'_>,
    ) -> Result<(), ConfigError> {
        let rule = |text: String| Err(ConfigError::Rule(text));
        let mut known = HashSet::new();
        let mut urls = self.members().flat_map(|(_, urls)| urls);
        if let Some(url) = urls.find(|url| !known.insert(*url)) {
            return rule(format!(
                "initial cluster {} has duplicate url {url}: each member needs its own",
                self
            ));
        }
        let Some(urls) = self.member(name) else {
            return rule(format!(
                "--initial-cluster ({}) does not include this member, whose --name is {name:?}",
                self
            ));
        };
        if *urls != *advertised && !same_addresses(urls, advertised, resolve) {
            return rule(format!(
                "--initial-cluster says that {name} is at {urls}, but --initial-advertise-peer-urls says {}",
                advertised
            ));
        }
        Ok(())
    }

    /// The members, with the ids that they have as founders of the cluster named `token`.
    pub fn founders(&self, token: &str) -> Vec<Member> {
        let founder = |(name, urls): (&str, &Urls)| Member {
            id: derived_ids::member_id(&urls.to_strings(), token, None).0,
            name: name.to_owned(),
            peer_ur_ls: urls.to_strings(),
            ..Member::default()
        };
        self.members().map(founder).collect()
    }

    /// A cluster of one member.
    pub fn one(name: &str, urls: Urls) -> Self {
        InitialCluster(BTreeMap::from([(name.to_owned(), urls)]))
    }

    /// The members by name.
    pub fn members(&self) -> impl Iterator<Item = (&str, &Urls)> {
        self.0.iter().map(|(name, urls)| (name.as_str(), urls))
    }

    /// The URLs of one member.
    pub fn member(&self, name: &str) -> Option<&Urls> {
        self.0.get(name)
    }
}

impl fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self
            .0
            .iter()
            .flat_map(|(name, urls)| urls.iter().map(move |url| (name, url)));
        for (position, (name, url)) in pairs.enumerate() {
            if position > 0 {
                f.write_str(",")?;
            }
            write!(f, "{name}={url}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for InitialCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// How host names become addresses; tests have their own.
pub type Resolve<'a> = &'a dyn Fn(&str, u16) -> Vec<IpAddr>;

/// Resolves with the system's resolver. A name that does not resolve has no addresses.
pub fn system_resolver(host: &str, port: u16) -> Vec<IpAddr> {
    match (host, port).to_socket_addrs() {
        Ok(addresses) => addresses.map(|address| address.ip()).collect(),
        Err(_) => Vec::new(),
    }
}

impl Cluster {
    /// Checks what only matters to a member that has no data yet.
    pub fn check_bootstrap(&self, name: &str, resolve: Resolve<'_>) -> Result<(), ConfigError> {
        self.initial
            .check_member(name, self.own_peer_urls(name), resolve)
    }

    /// This member's peer URLs until the membership lists it. As in etcd, a joining member takes them from
    /// `--initial-cluster`, whatever `--initial-advertise-peer-urls` says.
    pub fn own_peer_urls(&self, name: &str) -> &Urls {
        match (self.initial_state, self.initial.member(name)) {
            (InitialClusterState::Existing, Some(listed)) => listed,
            _ => &self.advertise_peer_urls,
        }
    }

    /// Checks that the cluster has no more learners than this member allows. It is the one sign by which a limit shows
    /// that is not that of the others.
    pub fn check_learners(&self, learners: usize) -> Result<(), ConfigError> {
        if learners <= self.learners_max as usize {
            return Ok(());
        }
        Err(ConfigError::Rule(format!(
            "too many learner members in cluster: there are {learners}, and --max-learners allows {}; give this member \
             the --max-learners of the others",
            self.learners_max
        )))
    }
}

/// Whether two lists name the same addresses once names are resolved.
pub fn same_addresses(left: &Urls, right: &Urls, resolve: Resolve<'_>) -> bool {
    let addresses = |urls: &Urls| -> Option<Vec<(&'static str, BTreeSet<IpAddr>, u16)>> {
        let resolved = urls.iter().map(|url| {
            let (host, port) = (url.host()?, url.port()?);
            let ips = match host.parse() {
                Ok(ip) => BTreeSet::from([ip]),
                Err(_) => resolve(host, port).into_iter().collect(),
            };
            if ips.is_empty() {
                None
            } else {
                Some((url.scheme().as_str(), ips, port))
            }
        });
        resolved.collect()
    };
    let (Some(left), Some(right)) = (addresses(left), addresses(right)) else {
        return false;
    };
    let meets = |one: &[(&str, BTreeSet<IpAddr>, u16)], other: &[(&str, BTreeSet<IpAddr>, u16)]| {
        one.iter().all(|(scheme, ips, port)| {
            other
                .iter()
                .any(|(s, i, p)| s == scheme && p == port && !i.is_disjoint(ips))
        })
    };
    left.len() == right.len() && meets(&left, &right) && meets(&right, &left)
}

impl Config {
    /// The address that connections to other members come from, if the gate `SetMemberLocalAddr` finds one.
    pub fn local_address(&self) -> Option<IpAddr> {
        let is_on = self.gates.enabled(Gate::SetMemberLocalAddr);
        first_routable(&self.cluster.advertise_peer_urls).filter(|_| is_on)
    }

    /// Replaces advertised URLs that were left at localhost while listening on all addresses: others would be told to
    /// connect to themselves. `host` is the machine's own address. Says whether anything was replaced.
    pub fn advertise_host(&mut self, host: IpAddr) -> bool {
        let replace = |advertised: &mut Urls, default: &str, listen: &Urls| {
            let (Some(listened), Some(old)) = (listen.first(), advertised.first()) else {
                return false;
            };
            let (Some("0.0.0.0"), Some(port)) = (listened.host(), listened.port()) else {
                return false;
            };
            if advertised.len() != 1 || old.to_string() != default {
                return false;
            }
            *advertised = Urls::from(vec![EtcdUrl::tcp(old.scheme(), host.to_string(), port)]);
            true
        };
        let cluster = &mut self.cluster;
        let peer = replace(
            &mut cluster.advertise_peer_urls,
            ADVERTISE_PEER_DEFAULT,
            &self.listen.peer_urls,
        );
        let client = replace(
            &mut cluster.advertise_client_urls,
            ADVERTISE_CLIENT_DEFAULT,
            &self.listen.client_urls,
        );
        if peer && cluster.follows_name {
            cluster.initial =
                InitialCluster::one(&self.member.name, cluster.advertise_peer_urls.clone());
        }
        peer || client
    }
}

/// The first host that is an IP address, and neither loopback nor unspecified. Names are not resolved, as in etcd.
fn first_routable(urls: &Urls) -> Option<IpAddr> {
    let addresses = urls.iter().filter_map(|url| url.host()?.parse().ok());
    addresses
        .map(|address: IpAddr| address.to_canonical())
        .find(|address| !address.is_loopback() && !address.is_unspecified())
}

/// The address from which this machine reaches others, if it has a default route. Nothing is sent: connecting a
/// datagram socket only chooses a route. The target is an address that documentation reserves.
pub fn default_route_host() -> Option<IpAddr> {
    let socket = std::net::UdpSocket::bind(("0.0.0.0", 0)).ok()?;
    socket.connect(("192.0.2.1", 9)).ok()?;
    let host = socket.local_addr().ok()?.ip();
    (!host.is_unspecified() && !host.is_loopback()).then_some(host)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use super::*;

    #[test]
    fn f09_a_name_may_repeat_for_several_urls() {
        let cluster = InitialCluster::parse("a=http://h:2,a=http://h:1").unwrap();
        assert_eq!(cluster.to_string(), "a=http://h:1,a=http://h:2");
        assert_eq!(cluster.members().count(), 1);
        for text in ["a", "a=", "a=b", "a=http://h:1,b"] {
            assert!(InitialCluster::parse(text).is_err(), "{text:?}");
        }
        assert_eq!(
            InitialCluster::parse("").unwrap(),
            InitialCluster::default()
        );
    }

    #[test]
    fn f06_the_local_address_is_the_first_routable_ip_address() {
        let first = |urls: &str| first_routable(&urls.parse().unwrap()).map(|ip| ip.to_string());
        assert_eq!(
            first("http://127.0.0.1:1,http://[::1]:1,http://node:1"),
            None
        );
        assert_eq!(
            first("http://127.0.0.1:1,http://192.0.2.1:1").unwrap(),
            "192.0.2.1"
        );
        assert_eq!(first("https://[2001:db8::1]:1").unwrap(), "2001:db8::1");
    }

    #[test]
    fn f09_names_are_resolved_before_urls_are_called_different() {
        let resolve = |host: &str, _port: u16| match host {
            "node" => vec![IpAddr::from([10, 0, 0, 1])],
            _ => Vec::new(),
        };
        let urls = |text: &str| text.parse::<Urls>().unwrap();
        assert!(same_addresses(
            &urls("http://node:1"),
            &urls("http://10.0.0.1:1"),
            &resolve
        ));
        assert!(!same_addresses(
            &urls("http://node:1"),
            &urls("http://10.0.0.1:2"),
            &resolve
        ));
        assert!(!same_addresses(
            &urls("http://node:1"),
            &urls("https://10.0.0.1:1"),
            &resolve
        ));
        assert!(!same_addresses(
            &urls("http://nowhere:1"),
            &urls("http://10.0.0.1:1"),
            &resolve
        ));
        assert!(!same_addresses(
            &urls("http://node:1,http://node:2"),
            &urls("http://10.0.0.1:1"),
            &resolve
        ));
    }
}
