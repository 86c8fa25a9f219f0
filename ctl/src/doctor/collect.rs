//! Observes a cluster. Only the login enters the Raft log: alarms come from Status, since listing them is a proposal.

use super::member::{self, Seen};
use crate::Result;
use crate::cli::Settings;
use crate::client::{Client, Connection, Contact, Given, MEMBERS_MAX, URLS_MAX, Url};
use crate::tls::expiries;
use futures_util::future::join_all;
use rusd_doctor::facts::DetailsById;
use rusd_doctor::observed::{Chain, Cluster, Exposure, Hash, Hashes, Member, Observer, Probe};
use rusd_proto::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};

/// A compaction during the comparison makes the hashes incomparable.
const HASH_ATTEMPTS: usize = 3;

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
    observer: Observer,
    mut client: Client,
    settings: &Settings,
    skip_hash: bool,
    known: Option<&Handshakes>,
) -> (Cluster, DetailsById) {
    let mut cluster = Cluster {
        observer,
        now: jiff::Timestamp::now().as_second(),
        certificates: known
            .map_or_else(|| local_certificates(&client), |it| it.certificates.clone()),
        ..Cluster::default()
    };
    let (seeds, given) = contact_endpoints(&mut client, settings, &mut cluster).await;
    let mut listed = member_list(&client, &seeds, &mut cluster).await;
    listed.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    let (client, id) = (&client, cluster.id);
    let found = join_all(listed.iter().map(|it| client.find(it, id, &given))).await;
    let observed = listed.into_iter().zip(&found).map(async |(listed, found)| {
        let exposure = known.and_then(|it| it.exposures.get(&listed.id).copied());
        let mut seen = member::observe(client, listed, found, exposure).await;
        if known.is_none() {
            let chains = certificates(client, &seen, found).await;
            seen.chains.extend(chains);
        }
        seen
    });
    let mut observed: Vec<Seen> = join_all(observed).await;
    if observer == Observer::Command {
        member::settle_links(client, &mut observed, &found).await;
    }
    let relays = observed.iter().zip(&found).filter(|it| it.0.can_relay);
    if let Some((_, Ok(relay))) = relays.max_by_key(|it| it.0.member.is_healthy()) {
        join_all(
            observed
                .iter_mut()
                .map(|it| it.complete_through(client, &relay.connection)),
        )
        .await;
    }
    let mut details = DetailsById::new();
    for seen in observed {
        details.insert(seen.member.listed.id, seen.details);
        cluster.members.push(seen.member);
        if known.is_none() {
            cluster.certificates.extend(seen.chains);
        }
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
    (cluster, details)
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

/// Connects to the given endpoints, and logs in at the first one that can serve a login. Returns the contacts in
/// the cluster, and the outcome at each endpoint.
async fn contact_endpoints(
    client: &mut Client,
    settings: &Settings,
    cluster: &mut Cluster,
) -> (Vec<Contact>, Given) {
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
            .map(|it| client.identify(logged_in(it.clone()))),
    )
    .await;
    let given = settings
        .endpoints
        .iter()
        .cloned()
        .zip(contacts.clone())
        .collect();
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
    explain_waiting(client, cluster, seeds.is_empty()).await;
    (seeds, given)
}

/// A member answers only its probes while it waits after a start. A serving member would report on it.
async fn explain_waiting(client: &Client, cluster: &mut Cluster, have_all_failed: bool) {
    let failed = cluster.failed_endpoints.iter_mut();
    let timeouts = ["no response within", "no connection within"];
    let is_silent = |error: &str| timeouts.iter().any(|it| error.contains(it));
    let silent = failed.filter(|it| have_all_failed && is_silent(&it.1));
    join_all(silent.map(async |(url, error)| {
        *error = client
            .reason_for_waiting(&Url::parse(url, false).ok()?)
            .await?;
        Some(())
    }))
    .await;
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

/// The certificates of a member's ports.
async fn certificates(client: &Client, seen: &Seen, found: &Result<Contact>) -> Vec<Chain> {
    let (member, mut chains) = (&seen.member, Vec::new());
    let mut add = |port: &str, certificates| {
        let place = format!("the {port} port of {}", member.name());
        chains.push(Chain {
            place,
            has_leaf: true,
            certificates,
        });
    };
    // A member logs a handshake on its peer port as a rejected connection.
    let is_reported = seen.chains.iter().any(|it| it.has_leaf);
    let mut ports = Vec::from_iter((!is_reported).then_some(("peer", &member.listed.peer_ur_ls)));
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
    chains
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
            // It may have begun to relay, so that a peer has answered the read.
            let follows = client.follows_log(connection).await;
            follows.map_or_else(Hash::Failed, |()| Hash::MissingRevision)
        }
        Err(error) => Hash::Failed(error),
    }
}
