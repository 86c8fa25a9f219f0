//! Observes the members for `doctor`, with no login and no client certificate.
//!
//! A rusd member reports its own facts. Of any other member, the peer port gives the version and the hash, and
//! `/metrics` on its client port gives the rest if that can be read.

use super::comparison::{HashRequest, HashResponse};
use super::dial::{self, DialError};
use super::neighbours::Versions;
use super::peers::Peers;
use super::remote::Remote;
use super::responses::{PeerBody, json, text};
use super::trial_dials;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use http::{Method, Response, StatusCode};
use rusd_api::insight::{Dials, Observe};
use rusd_api::{Api, Caller};
use rusd_doctor::Result;
use rusd_doctor::facts::{Details, DetailsById, Facts, PeerFault};
use rusd_doctor::metrics::Metrics;
use rusd_doctor::observed::{Chain, Cluster, Hash, Hashes, Member, Observer, Probe};
use rusd_doctor::recent::{Counts, SCRAPE_GAP};
use rusd_messages::MemberId;
use rusd_net::tls::Connector;
use rusd_proto::etcdserverpb as pb;
use rusd_settings::{EtcdUrl, Security};
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::timeout;

/// Where a rusd member reports its [`Facts`].
pub(super) const FACTS_PATH: &str = "/rusd/facts";
/// For each request to a member. It exceeds the timeout of the member's own linearizable read.
const TIMEOUT: Duration = Duration::from_secs(3);
/// For a request of a member to itself, which is part of such a request.
const SELF_TIMEOUT: Duration = Duration::from_secs(2);

/// Responds to another member.
pub(super) async fn report(api: &Api) -> Response<PeerBody> {
    match api.facts().await.map(|it| serde_json::to_string(&it)) {
        Some(Ok(facts)) => json(facts),
        _ => text(StatusCode::SERVICE_UNAVAILABLE, "not ready\n".into()),
    }
}

impl Observe for Peers {
    fn cluster<'a>(
        &'a self,
        api: &'a Api,
        compare_data: bool,
    ) -> BoxFuture<'a, (Cluster, DetailsById)> {
        Box::pin(async move {
            let round = Round { peers: self, api };
            let first = round.cluster().await;
            if !compare_data {
                return first;
            }
            // The lowest revision would hide a member that has lost the latest writes.
            let headers = first.0.reachable().filter_map(|it| it.1.status.header);
            let revision = headers.map(|it| it.revision).max().unwrap_or(1);
            // After the linearizable reads of a second round, each voter must have that revision.
            let (mut cluster, details) = round.cluster().await;
            cluster.hashes = Some(round.hashes(&cluster, revision).await);
            (cluster, details)
        })
    }

    fn member<'a>(&'a self, api: &'a Api, member: &'a pb::Member) -> BoxFuture<'a, Result<Facts>> {
        Box::pin(async move { Round { peers: self, api }.observe(member).await })
    }

    fn peer_faults(&self) -> Vec<(String, PeerFault)> {
        self.faults()
    }

    fn rivals(&self) -> Vec<(String, String)> {
        self.vetting().rivals.report(self.shared().clock.now_ms())
    }

    fn unsigned_members(&self) -> Vec<u64> {
        self.open_names().iter().map(|it| it.0).collect()
    }

    fn dial_peers(&self) -> BoxFuture<'_, Dials> {
        Box::pin(trial_dials::all(self.shared()))
    }

    fn reach_self<'a>(&'a self, api: &'a Api, url: &'a EtcdUrl) -> BoxFuture<'a, Result<()>> {
        use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, UnexpectedEof};
        Box::pin(async move {
            let connector = &self.shared().identity.connector;
            let listing = dial::get(connector, url, "/members", Bytes::new(), SELF_TIMEOUT);
            let response = timeout(SELF_TIMEOUT, listing).await;
            // A member's certificate need not be one that the member itself accepts.
            let is_tls_refusal = |error: &DialError| match error {
                DialError::Connect(it) => matches!(
                    it.kind(),
                    InvalidData | ConnectionReset | BrokenPipe | UnexpectedEof
                ),
                other => matches!(other, DialError::Http(_)),
            };
            match response.unwrap_or(Err(DialError::Timeout(SELF_TIMEOUT))) {
                Ok((_, _, body)) => {
                    let listed: Vec<serde_json::Value> =
                        serde_json::from_slice(&body).unwrap_or_default();
                    match listed.iter().any(|it| it["id"] == api.context().member.0) {
                        true => Ok(()),
                        false => Err("another server responds there".into()),
                    }
                }
                Err(error) if url.scheme().is_tls() && is_tls_refusal(&error) => Ok(()),
                Err(error) => Err(reason(error)),
            }
        })
    }
}

struct Round<'a> {
    peers: &'a Peers,
    api: &'a Api,
}

impl Round<'_> {
    async fn cluster(&self) -> (Cluster, DetailsById) {
        let context = self.api.context();
        let mut listed = context.members();
        listed.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        let observed = join_all(listed.iter().map(|it| self.observe(it))).await;
        let mut cluster = Cluster {
            observer: Observer::Member,
            now: jiff::Timestamp::now().as_second(),
            id: context.cluster.0,
            ..Cluster::default()
        };
        let is_unchanged = context.members().iter().all(|it| listed.contains(it));
        let mut details = DetailsById::new();
        for (listed, facts) in listed.into_iter().zip(observed) {
            let observed = facts.and_then(|it| it.observed(&listed));
            let probe = observed.map(|(probe, chains, own)| {
                cluster.certificates.extend(chains);
                details.insert(listed.id, own);
                probe
            });
            let member = Member { listed, probe };
            if member.listed.id == context.member.0 {
                cluster.list_is_current =
                    is_unchanged && member.is_healthy() && !member.listed.is_learner;
            }
            cluster.members.push(member);
        }
        (cluster, details)
    }

    async fn observe(&self, member: &pb::Member) -> Result<Facts> {
        let endpoint = member.client_ur_ls.first().cloned().unwrap_or_default();
        if member.id == self.api.context().member.0 {
            return self
                .api
                .facts()
                .await
                .ok_or_else(|| "it is stopping".into());
        }
        let remote = self.peers.remote(MemberId(member.id));
        let remote = remote.filter(|_| !member.name.is_empty());
        let remote = remote.ok_or("it was added, but has not started or caught up")?;
        let connections = &self.peers.shared().connections;
        if connections.is_rusd(MemberId(member.id))
            && let (StatusCode::OK, body) = ask(&remote, FACTS_PATH).await?
            && let Ok(facts) = serde_json::from_slice::<Facts>(&body)
        {
            return Ok(facts);
        }
        let probe = self.probe_without_facts(member, &remote, endpoint).await?;
        let mut urls = member.peer_ur_ls.iter().chain(&member.client_ur_ls);
        let has_tls = urls.any(|url| url.parse::<EtcdUrl>().is_ok_and(|it| it.scheme().is_tls()));
        let unknown = has_tls.then(|| Chain {
            place: "the ports".into(),
            has_leaf: true,
            certificates: Err("the member does not report it".into()),
        });
        let mut details = Details::default();
        if let Ok(first) = &probe.metrics {
            let second = async {
                tokio::time::sleep(SCRAPE_GAP).await;
                self.metrics(member, &probe.endpoint).await
            };
            details.recent = Counts::measure(first, second).await;
        }
        Ok(Facts::new(probe, Vec::from_iter(unknown), details))
    }

    async fn metrics(&self, member: &pb::Member, endpoint: &str) -> Result<Metrics> {
        match timeout(TIMEOUT, self.scrape(endpoint)).await {
            Ok(metrics) => metrics?.of_member(member.id),
            Err(_) => Err(format!("no response within {TIMEOUT:?}")),
        }
    }

    async fn probe_without_facts(
        &self,
        member: &pb::Member,
        remote: &Remote,
        endpoint: String,
    ) -> Result<Probe> {
        let (_, body) = ask(remote, "/version").await?;
        let versions: Versions =
            serde_json::from_slice(&body).map_err(|_| "its peer port reports no version")?;
        let metrics = self.metrics(member, &endpoint).await;
        let value = |name: &str| metrics.as_ref().ok()?.value(name);
        let number = |name: &str| value(name).unwrap_or(0.0);
        let kinds = [(remote.is_rusd(), "rusd"), (remote.is_etcd(), "etcd")];
        let kind = kinds.into_iter().find(|it| it.0).map(|it| it.1);
        let context = self.api.context();
        Ok(Probe {
            endpoint,
            status: pb::StatusResponse {
                header: Some(
                    context.header_at(number("etcd_debugging_mvcc_current_revision") as i64),
                ),
                version: versions.etcdserver,
                leader: context.status.raft.leader().map_or(0, |it| it.0),
                db_size: number("etcd_mvcc_db_total_size_in_bytes") as i64,
                db_size_in_use: number("etcd_mvcc_db_total_size_in_use_in_bytes") as i64,
                raft_index: number("etcd_server_proposals_committed_total") as u64,
                raft_applied_index: number("etcd_server_proposals_applied_total") as u64,
                ..pb::StatusResponse::default()
            },
            health: match value("etcd_server_has_leader") {
                Some(0.0) => Err("it has no leader".into()),
                None if kind.is_none() => Err("its Raft streams are not connected".into()),
                _ => Ok(()),
            },
            metrics,
            command_line: Err("the member does not report it".into()),
            kind,
            exposure: context.auth_enabled().then(Default::default),
        })
    }

    /// Uses the TLS settings of this member's client port, as the comparison with etcd members does.
    async fn scrape(&self, endpoint: &str) -> Result<Metrics> {
        let url: EtcdUrl = endpoint.parse().map_err(|_| "it has no client URL")?;
        let mut connector = Connector::default();
        if url.scheme().is_tls() {
            let security = Security {
                allowed: Default::default(),
                ..self.peers.shared().identity.visitor.security.clone()
            };
            let load = move || Connector::load("client", &security, &[]);
            let loaded = tokio::task::spawn_blocking(load).await.map_err(reason)?;
            connector = loaded.map_err(reason)?;
        }
        let response = dial::get(&connector, &url, "/metrics", Bytes::new(), TIMEOUT).await;
        match response.map_err(reason)? {
            (StatusCode::OK, _, body) => Ok(Metrics(String::from_utf8_lossy(&body).into_owned())),
            (status, ..) => Err(format!("HTTP status {status}")),
        }
    }

    async fn hashes(&self, cluster: &Cluster, revision: i64) -> Hashes {
        let mut hashing = Vec::new();
        for (member, probe) in cluster.reachable().filter(|it| it.0.is_healthy()) {
            // Only a voter that has reported its facts has done a linearizable read.
            let is_current = probe.command_line.is_ok() && !member.listed.is_learner;
            let id = member.listed.id;
            hashing.push(async move {
                match self.hash(MemberId(id), revision).await {
                    Ok(hash) => (id, hash),
                    Err(error) if is_current && error.contains("future revision") => {
                        (id, Hash::MissingRevision)
                    }
                    Err(error) => (id, Hash::Failed(error)),
                }
            });
        }
        Hashes {
            revision,
            by_member: join_all(hashing).await.into_iter().collect(),
        }
    }

    async fn hash(&self, member: MemberId, revision: i64) -> Result<Hash> {
        let context = self.api.context();
        let hashed = if member == context.member {
            let own = context.hash_at(&Caller::member(), revision).await;
            own.map_err(reason)?.into()
        } else {
            let remote = self.peers.remote(member).ok_or("it has no peer URL")?;
            let kept = false;
            let request = serde_json::to_vec(&HashRequest { revision, kept }).map_err(reason)?;
            let body = remote.ask_hash(request.into()).await.map_err(reason)?;
            let response = serde_json::from_slice::<HashResponse>(&body);
            response.map_err(|_| dial::reason(&body))?.at(revision)
        };
        Ok(Hash::Value {
            compacted: hashed.compact_revision,
            hash: hashed.hash,
        })
    }
}

async fn ask(remote: &Remote, path: &str) -> Result<(StatusCode, Bytes)> {
    match timeout(TIMEOUT, remote.ask(Method::GET, path, Bytes::new())).await {
        Ok(response) => response.map_err(reason),
        Err(_) => Err(format!("no response within {TIMEOUT:?}")),
    }
}

fn reason(error: impl ToString) -> String {
    error.to_string()
}
