//! Observes a cluster. Only the login enters the Raft log: alarms come from Status, since listing them is a proposal.

use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Connection, Url};
use crate::metrics::Metrics;
use crate::tls::expiries;
use futures_util::future::{join, join_all};
use rusd_doctor::observed::{Chain, Cluster, Exposure, Hash, Hashes, Member, Probe};
use rusd_proto::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};

/// Bounds on the connections that a member list can cause.
const MEMBERS_MAX: usize = 64;
const URLS_MAX: usize = 8;
/// A compaction during the comparison makes the hashes incomparable.
const HASH_ATTEMPTS: usize = 3;

/// A connection, and the member at its other end.
#[derive(Clone)]
struct Contact {
    connection: Connection,
    status: pb::StatusResponse,
}

fn header(status: &pb::StatusResponse) -> pb::ResponseHeader {
    status.header.unwrap_or_default()
}

/// What an earlier run has learned from TLS handshakes without a client certificate.
pub struct Handshakes {
    certificates: Vec<Chain>,
    exposures: BTreeMap<u64, Exposure>,
}

impl Handshakes {
    pub fn of(cluster: &Cluster) -> Self {
        let exposure =
            |(member, probe): (&Member, &Probe)| Some((member.listed.id, probe.exposure?));
        Self {
            certificates: cluster.certificates.clone(),
            exposures: cluster.reachable().filter_map(exposure).collect(),
        }
    }
}

/// With `known`, those handshakes are not repeated.
pub async fn cluster(
    mut client: Client,
    settings: &Settings,
    skip_hash: bool,
    known: Option<&Handshakes>,
) -> Cluster {
    let mut cluster = Cluster {
        now: jiff::Timestamp::now().as_second(),
        certificates: known
            .map_or_else(|| local_certificates(&client), |it| it.certificates.clone()),
        ..Cluster::default()
    };
    let seeds = contact_endpoints(&mut client, settings, &mut cluster).await;
    let mut listed = member_list(&client, &seeds, &mut cluster).await;
    listed.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    // A token must not leave TLS because of a URL that the user never gave.
    let needs_tls = client.has_token() && settings.endpoints.iter().any(|url| url.tls);
    let (client, id) = (&client, cluster.id);
    let found = join_all(
        listed
            .iter()
            .map(|it| find(client, it, id, &seeds, needs_tls)),
    )
    .await;
    let observed = join_all(
        listed
            .into_iter()
            .zip(&found)
            .map(|(listed, found)| observe(client, listed, found, known)),
    );
    for (member, chains) in observed.await {
        cluster.members.push(member);
        cluster.certificates.extend(chains);
    }
    if !skip_hash {
        let pairs = cluster
            .members
            .iter()
            .zip(&found)
            .filter(|it| it.0.is_healthy());
        let healthy: Vec<_> = pairs
            .filter_map(|(it, found)| Some((&it.listed, found.as_ref().ok()?)))
            .collect();
        cluster.hashes = Some(hashes(client, &healthy).await);
    }
    cluster
}

fn local_certificates(client: &Client) -> Vec<Chain> {
    let identity = client.tls.identity.as_ref().map_or(&[][..], |it| &it.cert);
    [
        ("--cacert", false, &client.tls.authorities[..]),
        ("--cert", true, identity),
    ]
    .into_iter()
    .filter(|(_, _, chain)| !chain.is_empty())
    .map(|(place, has_leaf, chain)| Chain {
        place: place.into(),
        has_leaf,
        certificates: Ok(expiries(chain)),
    })
    .collect()
}

async fn identify(client: &Client, connection: Result<Connection>) -> Result<Contact> {
    let connection = connection?;
    let status = client.status(&connection).await?;
    Ok(Contact { connection, status })
}

/// Connects to the given endpoints, and logs in at the first one that can serve a login.
async fn contact_endpoints(
    client: &mut Client,
    settings: &Settings,
    cluster: &mut Cluster,
) -> Vec<Contact> {
    let connections = join_all(settings.endpoints.iter().map(|url| client.connect(url))).await;
    let mut login = Ok(());
    if let Some((name, password)) = &settings.user {
        for connection in connections.iter().flatten() {
            login = client.log_in(connection, name, password).await;
            if login
                .as_ref()
                .err()
                .is_none_or(|error| error.contains("authentication failed"))
            {
                break;
            }
        }
    }
    let logged_in = |connection: Result<Connection>| {
        let connection = connection?;
        login
            .clone()
            .map(|()| connection)
            .map_err(|error| format!("login failed: {error}"))
    };
    let contacts = join_all(
        connections
            .iter()
            .map(|it| identify(client, logged_in(it.clone()))),
    )
    .await;
    let (mut seeds, mut failed) = (Vec::new(), Vec::new());
    for ((url, connection), contact) in settings.endpoints.iter().zip(connections).zip(contacts) {
        match contact {
            Err(error) => failed.push((url.to_string(), connection, error)),
            Ok(contact) if seeds.is_empty() || header(&contact.status).cluster_id == cluster.id => {
                cluster.id = header(&contact.status).cluster_id;
                seeds.push(contact);
            }
            Ok(_) => cluster.foreign_endpoints.push(url.to_string()),
        }
    }
    // Another cluster rejects the token of this one.
    let user = settings
        .user
        .as_ref()
        .filter(|_| client.has_token() && !seeds.is_empty());
    for (url, connection, error) in failed {
        let id = match user.zip(connection.ok()) {
            Some(((name, password), connection)) => {
                client.cluster_at(&connection, name, password).await
            }
            None => None,
        };
        match id {
            Some(id) if id != cluster.id => cluster.foreign_endpoints.push(url),
            _ => cluster.failed_endpoints.push((url, error)),
        }
    }
    seeds
}

/// Prefers a linearizable list. Without a quorum, a member's own list is all there is.
async fn member_list(client: &Client, seeds: &[Contact], cluster: &mut Cluster) -> Vec<pb::Member> {
    for linearizable in [true, false] {
        let lists = join_all(
            seeds
                .iter()
                .map(|it| client.members(&it.connection, linearizable)),
        )
        .await;
        let mut failures = Vec::new();
        for (seed, list) in seeds.iter().zip(lists) {
            let error = match list.map(|it| it.members) {
                Ok(members) if (1..=MEMBERS_MAX).contains(&members.len()) => {
                    cluster.list_is_current = linearizable;
                    return members;
                }
                Ok(members) => {
                    format!("it lists {} members, not 1 to {MEMBERS_MAX}", members.len())
                }
                Err(error) => format!("cannot list the members: {error}"),
            };
            failures.push((seed.connection.url.to_string(), error));
        }
        if !linearizable {
            cluster.failed_endpoints.extend(failures);
        }
    }
    Vec::new()
}

/// Finds a member among the given endpoints, or at a URL that it advertises.
async fn find(
    client: &Client,
    member: &pb::Member,
    cluster: u64,
    seeds: &[Contact],
    needs_tls: bool,
) -> Result<Contact> {
    let is_member = |contact: &Contact| {
        let header = header(&contact.status);
        (header.cluster_id, header.member_id) == (cluster, member.id)
    };
    if let Some(seed) = seeds.iter().find(|it| is_member(it)) {
        return Ok(seed.clone());
    }
    let mut errors = Vec::new();
    for text in member.client_ur_ls.iter().take(URLS_MAX) {
        let connection = match Url::parse(text, false) {
            Ok(url) if needs_tls && !url.tls => Err("the token is not sent without TLS".into()),
            Ok(url) => client.connect(&url).await,
            Err(error) => Err(error),
        };
        match identify(client, connection).await {
            Ok(contact) if is_member(&contact) => return Ok(contact),
            Ok(_) => errors.push(format!("{text}: another member responds there")),
            Err(error) => errors.push(format!("{text}: {error}")),
        }
    }
    match errors.is_empty() {
        true => Err("it was added, but has not started".into()),
        false => Err(errors.join("; ")),
    }
}

async fn observe(
    client: &Client,
    listed: pb::Member,
    found: &Result<Contact>,
    known: Option<&Handshakes>,
) -> (Member, Vec<Chain>) {
    let probe = match found {
        Ok(contact) => Ok(probe(client, &listed, contact, known).await),
        Err(error) => Err(error.clone()),
    };
    let member = Member { listed, probe };
    let mut chains = Vec::new();
    if known.is_some() {
        return (member, chains);
    }
    let mut add = |port: &str, certificates| {
        let place = format!("the {port} port of {}", member.name());
        chains.push(Chain {
            place,
            has_leaf: true,
            certificates,
        });
    };
    let mut ports = vec![("peer", &member.listed.peer_ur_ls)];
    match found {
        Ok(contact) if contact.connection.url.tls => {
            add("client", contact.connection.certificates())
        }
        Ok(_) => {}
        // An expired certificate may be the reason.
        Err(_) => ports.insert(0, ("client", &member.listed.client_ur_ls)),
    }
    for (port, urls) in ports {
        let urls = urls
            .iter()
            .take(URLS_MAX)
            .filter_map(|url| Url::parse(url, false).ok());
        for url in urls.filter(|url| url.tls) {
            let chain = client.inspect(&url).await;
            // An unreachable member has its own finding.
            if chain.is_ok() || found.is_ok() {
                add(port, chain.map_err(|error| format!("{url}: {error}")));
            }
        }
    }
    (member, chains)
}

async fn probe(
    client: &Client,
    member: &pb::Member,
    contact: &Contact,
    known: Option<&Handshakes>,
) -> Probe {
    let Contact { connection, status } = contact;
    let url = &connection.url;
    let health = match member.is_learner {
        true if status.leader == 0 => Err("it has no leader".into()),
        true => Ok(()),
        false => {
            let read = client.members(connection, true).await;
            read.map(drop)
                .map_err(|error| format!("a linearizable read failed: {error}"))
        }
    };
    let (metrics, vars) = join(client.get(url, "/metrics"), client.get(url, "/debug/vars")).await;
    let metrics = metrics.and_then(|text| Metrics(text).of_member(member.id));
    let command_line = vars.and_then(|text| {
        let vars: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        serde_json::from_value(vars["cmdline"].clone())
            .map_err(|_| "no command line in the response".into())
    });
    // Without its metrics, this URL may not be where the member serves HTTP.
    let exposure = match known.and_then(|it| it.exposures.get(&member.id)) {
        Some(exposure) if url.tls => Some(*exposure),
        _ if metrics.is_ok() => super::exposure::probe(client, url).await,
        _ => None,
    };
    // The read may have waited for an election.
    let status = client
        .status(connection)
        .await
        .unwrap_or_else(|_| status.clone());
    Probe {
        endpoint: url.to_string(),
        status,
        health,
        metrics,
        command_line,
        kind: None,
        exposure,
    }
}

/// Hashes at the highest revision of any member. The lowest would hide a member that has lost the latest writes.
async fn hashes(client: &Client, members: &[(&pb::Member, &Contact)]) -> Hashes {
    let mut hashes = Hashes::default();
    for _ in 0..HASH_ATTEMPTS {
        let statuses = join_all(members.iter().map(|it| client.status(&it.1.connection))).await;
        let statuses = statuses
            .iter()
            .flatten()
            .chain(members.iter().map(|it| &it.1.status));
        let revision = statuses.map(|it| header(it).revision).max().unwrap_or(1);
        let all = members.iter().map(|(member, contact)| async move {
            (
                member.id,
                hash(client, member, &contact.connection, revision).await,
            )
        });
        hashes = Hashes {
            revision,
            by_member: join_all(all).await.into_iter().collect(),
        };
        let mut compactions = BTreeSet::new();
        let mut is_compacted = false;
        for hash in hashes.by_member.values() {
            match hash {
                Hash::Value { compacted, .. } => drop(compactions.insert(*compacted)),
                Hash::Failed(error) => is_compacted |= error.contains("has been compacted"),
                Hash::MissingRevision => {}
            }
        }
        if compactions.len() <= 1 && !is_compacted {
            break;
        }
    }
    hashes
}

async fn hash(
    client: &Client,
    member: &pb::Member,
    connection: &Connection,
    revision: i64,
) -> Hash {
    // After a linearizable read, a voter has applied everything that any member had applied before.
    if !member.is_learner
        && let Err(error) = client.members(connection, true).await
    {
        return Hash::Failed(error);
    }
    match client.hash(connection, revision).await {
        Ok(it)
            if it
                .header
                .is_some_and(|header| header.member_id != member.id) =>
        {
            Hash::Failed("the response is not from this member".into())
        }
        Ok(it) => Hash::Value {
            compacted: it.compact_revision,
            hash: it.hash,
        },
        Err(error) if !member.is_learner && error.contains("future revision") => {
            Hash::MissingRevision
        }
        Err(error) => Hash::Failed(error),
    }
}
