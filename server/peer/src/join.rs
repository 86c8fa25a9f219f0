//! How a member without data finds the cluster that it is to join (PP-43).

use super::neighbours::{Misfit, Newcomer, meet};
use super::{Survey, dial, early_port, handshake};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use rusd_messages::start_gate::already_bootstrapped;
use rusd_messages::{ClusterId, MemberId};
use rusd_net::Retries;
use rusd_net::tls::Connector;
use rusd_proto::member_json::MemberJson;
use rusd_settings::{Cluster, ConfigError, EtcdUrl, Resolve, Urls, same_addresses};
use std::time::Duration;
use thiserror::Error;
use tracing::warn;

/// How long a member may take to answer. The timeout is etcd's.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a member cannot join, or found, its cluster.
#[derive(Debug, Error)]
pub enum JoinError {
    /// Nobody answers.
    #[error(
        "cannot fetch cluster info from peer urls: none of {urls} responded ({last}); start the other members, or \
         correct --initial-cluster"
    )]
    Nobody {
        /// Who was asked.
        urls: String,
        /// What the last one came to.
        last: String,
    },
    /// There is nobody to ask.
    #[error(
        "cannot fetch cluster info from peer urls: --initial-cluster-state is existing, but --initial-cluster lists no \
         other member. To join a cluster, use the settings that `etcdctl member add` prints. To begin one, set \
         --initial-cluster-state=new"
    )]
    Alone,
    /// The list of members differs.
    #[error(
        "error validating peerURLs: member count is unequal: --initial-cluster names {given} members, and the cluster \
         has {found}: add this member first (etcdctl member add), and use the settings that it prints"
    )]
    Count {
        /// In `--initial-cluster`.
        given: usize,
        /// In the cluster.
        found: usize,
    },
    /// A member is not where it was said to be.
    #[error(
        "error validating peerURLs: the cluster has no member at {urls}, which --initial-cluster lists for {name}; its \
         members are at {found}"
    )]
    Unknown {
        /// Its name.
        name: String,
        /// Its URLs.
        urls: String,
        /// Those of the cluster.
        found: String,
    },
    /// It has had data before.
    #[error("{}", already_bootstrapped(*.0))]
    Bootstrapped(MemberId),
    /// It must not be in one cluster with the others, or not yet.
    #[error(transparent)]
    Misfit(#[from] Misfit),
    /// It would not go by the rules of the others.
    #[error(transparent)]
    Learners(#[from] ConfigError),
}

/// A cluster as one of its members describes it.
pub struct Found {
    /// Its ID.
    pub cluster: ClusterId,
    /// Its members, as the peer lists them.
    pub members: Vec<MemberJson>,
}

impl Found {
    /// A member, if it is this cluster and has it.
    pub(super) fn member(&self, cluster: ClusterId, member: MemberId) -> Option<&MemberJson> {
        let known = self.members.iter().find(|known| known.id == member.0);
        known.filter(|_| self.cluster == cluster)
    }
}

/// Finds the existing cluster, this member's ID in it, and what the member takes over from the others. Unless
/// `is_version_given`, that includes their version.
pub async fn join(
    connector: &Connector,
    name: &str,
    cluster: &Cluster,
    newcomer: Newcomer,
    is_version_given: bool,
) -> Result<(Found, MemberId, Survey), JoinError> {
    let members = cluster.initial.members().filter(|it| it.0 != name);
    let members: Vec<&Urls> = members.map(|(_, urls)| urls).collect();
    let urls: Vec<&EtcdUrl> = members.iter().copied().flatten().collect();
    let found = fetch(connector, &urls).await?;
    let matched = rusd_net::check_with_names(|resolve| find(name, cluster, &found, resolve));
    let own = check_own(cluster, &found, matched.await?)?;
    let survey = newcomer.survey(connector, &members, is_version_given, TIMEOUT);
    let survey = survey.await?.unwrap_or_default();
    Ok((found, own, survey))
}

impl Newcomer {
    /// What a member of a new cluster takes over from the members that run already.
    pub async fn survey_new(
        self,
        connector: &Connector,
        members: &[&Urls],
        is_version_given: bool,
    ) -> Result<Survey, Misfit> {
        let met = meet(connector, members, self.takes_etcd, early_port::TIMEOUT).await?;
        Survey::for_joining(&met, (!is_version_given).then_some(self.version))
    }

    /// Checks that it may join these members, and finds what it takes over from them. None if none answers.
    pub async fn survey(
        mut self,
        connector: &Connector,
        members: &[&Urls],
        is_version_given: bool,
        timeout: Duration,
    ) -> Result<Option<Survey>, Misfit> {
        let met = meet(connector, members, self.takes_etcd, timeout).await?;
        let survey = Survey::for_joining(&met, (!is_version_given).then_some(self.version))?;
        self.version = survey.version.unwrap_or(self.version);
        self.may_join(connector, &met, timeout).await?;
        Ok((!met.is_empty()).then_some(survey))
    }
}

/// Gets the member list from the first URL that answers. Retries while none answers and a name does not resolve.
async fn fetch(connector: &Connector, urls: &[&EtcdUrl]) -> Result<Found, JoinError> {
    if urls.is_empty() {
        return Err(JoinError::Alone);
    }
    let retries = Retries::start();
    loop {
        let mut last = String::new();
        let mut unresolved = None;
        for url in urls {
            last = match request(connector, url, HeaderMap::new(), TIMEOUT).await {
                Ok(response) => match read(response) {
                    Ok(found) => return Ok(found),
                    Err(reason) => reason,
                },
                Err(error) if error.is_unresolved() => unresolved.insert(error.to_string()).clone(),
                Err(error) => error.to_string(),
            };
            warn!(address = %url, error = last, "failed to get cluster response");
        }
        match unresolved {
            Some(error) if retries.wait(&error).await => {}
            _ => {
                let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
                let urls = urls.join(", ");
                return Err(JoinError::Nobody { urls, last });
            }
        }
    }
}

/// Finds every member of `--initial-cluster` among those of the cluster, by its URLs. Returns this member.
fn find<'a>(
    name: &str,
    cluster: &Cluster,
    found: &'a Found,
    resolve: Resolve<'_>,
) -> Result<&'a MemberJson, JoinError> {
    let given = cluster.initial.members().count();
    if given != found.members.len() {
        return Err(JoinError::Count {
            given,
            found: found.members.len(),
        });
    }
    let urls_of =
        |known: &MemberJson| -> Urls { known.peer_urls.join(",").parse().unwrap_or_default() };
    let mut own = None;
    for (member, urls) in cluster.initial.members() {
        // Names are resolved only for URLs that are spelled differently.
        let is_equal = |known: &&MemberJson| urls_of(known) == *urls;
        let is_at = |known: &&MemberJson| same_addresses(&urls_of(known), urls, resolve);
        let equal = found.members.iter().find(is_equal);
        let Some(known) = equal.or_else(|| found.members.iter().find(is_at)) else {
            let all = found.members.iter().flat_map(|member| &member.peer_urls);
            return Err(JoinError::Unknown {
                name: member.to_owned(),
                urls: urls.to_string(),
                found: all.cloned().collect::<Vec<_>>().join(", "),
            });
        };
        if member == name {
            own = Some(known);
        }
    }
    own.ok_or_else(|| JoinError::Unknown {
        name: name.to_owned(),
        urls: String::new(),
        found: String::new(),
    })
}

/// Checks that this member may start without data. Returns its id.
fn check_own(cluster: &Cluster, found: &Found, own: &MemberJson) -> Result<MemberId, JoinError> {
    // It has published itself, so it has had a log.
    if !own.client_urls.is_empty() {
        return Err(JoinError::Bootstrapped(MemberId(own.id)));
    }
    let members = found.members.iter();
    let limited =
        members.filter(|it| it.is_learner && !rusd_proto::standby::is_standby_name(&it.name));
    cluster.check_learners(limited.count())?;
    Ok(MemberId(own.id))
}

/// Asks one member who is in its cluster.
pub(super) async fn ask(
    connector: &Connector,
    url: &EtcdUrl,
    timeout: Duration,
) -> Result<Found, String> {
    let answered = request(connector, url, HeaderMap::new(), timeout);
    read(answered.await.map_err(|error| error.to_string())?)
}

/// Sends `GET /members` with these headers.
pub(super) async fn request(
    connector: &Connector,
    url: &EtcdUrl,
    headers: HeaderMap,
    timeout: Duration,
) -> Result<(StatusCode, HeaderMap, Bytes), dial::DialError> {
    let request = dial::compose(headers, url, Method::GET, "/members", Bytes::new())?;
    dial::exchange(connector, url, request, timeout).await
}

pub(super) fn read(
    (status, headers, body): (StatusCode, HeaderMap, Bytes),
) -> Result<Found, String> {
    if status != StatusCode::OK {
        return Err(format!("the response has status {status}"));
    }
    let cluster = handshake::cluster(&headers).ok_or("the response has no cluster ID")?;
    let members = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    Ok(Found { cluster, members })
}
