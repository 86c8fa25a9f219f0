//! Observes one member: on its client port, or else through another member.

use crate::Result;
use crate::client::{Client, Connection, Contact, Url};
use crate::metrics::Metrics;
use futures_util::future::{join, join_all};
use rusd_doctor::facts::{Details, Facts};
use rusd_doctor::observed::{Chain, Exposure, Member, Probe};
use rusd_doctor::recent::{Counts, SCRAPE_GAP};
use rusd_proto::etcdserverpb as pb;
use rusd_proto::rusdpb::ExamineRequest;
use rusd_proto::rusdpb::diagnosis_client::DiagnosisClient;
use std::time::Duration;

/// Twice etcd's default dial timeout, and a second for the precision of a start time.
const SETTLE_SECONDS: f64 = 5.0;

/// The observations of one member.
pub struct Seen {
    pub member: Member,
    pub details: Details,
    /// At first only the peer certificate and the CA files, if the member reports them.
    pub chains: Vec<Chain>,
    /// Whether it examines its peers for this user.
    pub can_relay: bool,
}

impl Seen {
    /// If the member's client URL has failed, asks another member about it.
    pub async fn complete_through(&mut self, client: &Client, relay: &Connection) {
        let Some(error) = self.member.probe.as_ref().err().cloned() else {
            return;
        };
        let Some(outcome) = examine(client, relay, &self.member.listed).await else {
            return;
        };
        if let Ok((probe, mut chains, details)) = outcome {
            chains.retain(|new| self.chains.iter().all(|it| it.place != new.place));
            self.chains.extend(chains);
            (self.member.probe, self.details) = (Ok(probe), details);
        }
        self.details.relayed_after = Some(error);
    }
}

/// None if the call fails, as on etcd and without the root role.
async fn examine(
    client: &Client,
    at: &Connection,
    member: &pb::Member,
) -> Option<Result<(Probe, Vec<Chain>, Details)>> {
    let request = client.request(ExamineRequest {
        member_id: member.id,
    });
    let mut service = DiagnosisClient::new(at.channel.clone());
    let response = client.call(service.examine(request)).await.ok()?;
    if !response.error.is_empty() {
        return Some(Err(response.error));
    }
    let facts: Facts = serde_json::from_str(&response.facts).ok()?;
    Some(facts.observed(member))
}

/// `exposure` is the result of an earlier run, which saves a TLS handshake.
pub async fn observe(
    client: &Client,
    listed: pb::Member,
    found: &Result<Contact>,
    exposure: Option<Exposure>,
) -> Seen {
    let (mut details, mut chains, mut can_relay) = (Details::default(), Vec::new(), false);
    let probe = async {
        let contact = found.as_ref().map_err(String::clone)?;
        let to = &contact.connection;
        let (mut probe, own) = join(
            probe(client, &listed, contact, exposure),
            examine(client, to, &listed),
        )
        .await;
        if let Some(Ok((own, files, reported))) = own {
            (details, chains, can_relay) = (reported, files, true);
            chains.retain(|it| !it.has_leaf || it.place.starts_with("the peer "));
            // A member at its connection limit accepts no further connection for `/metrics`.
            probe.metrics = probe.metrics.or(own.metrics);
            probe.exposure = probe.exposure.or(own.exposure);
        } else if let Ok(first) = &probe.metrics {
            let second = async {
                tokio::time::sleep(SCRAPE_GAP).await;
                scrape(client, &to.url, listed.id).await
            };
            details.recent = Counts::measure(first, second).await;
        }
        Ok(probe)
    };
    let probe = probe.await;
    Seen {
        member: Member { listed, probe },
        details,
        chains,
        can_relay,
    }
}

/// Scrapes all members again if etcd has just started on one. etcd counts a peer that has dialled it as connected,
/// until its own dial times out.
pub(super) async fn settle_links(client: &Client, all: &mut [Seen], found: &[Result<Contact>]) {
    let now = jiff::Timestamp::now().as_duration().as_secs_f64();
    let remaining = |it: &Seen| {
        let metrics = it
            .member
            .metrics()
            .filter(|_| it.member.kind() == Some("etcd"))?;
        let age = (now - metrics.value("process_start_time_seconds")?).max(0.0);
        Duration::try_from_secs_f64(SETTLE_SECONDS - age).ok()
    };
    let Some(wait) = all
        .iter()
        .filter_map(remaining)
        .max()
        .filter(|_| all.len() > 1)
    else {
        return;
    };
    tokio::time::sleep(wait).await;
    join_all(all.iter_mut().zip(found).map(async |(seen, found)| {
        if let (Ok(probe), Ok(contact)) = (&mut seen.member.probe, found)
            && let Ok(metrics) =
                scrape(client, &contact.connection.url, seen.member.listed.id).await
        {
            probe.metrics = Ok(metrics);
        }
    }))
    .await;
}

async fn scrape(client: &Client, url: &Url, member: u64) -> Result<Metrics> {
    Metrics(client.get(url, "/metrics").await?).of_member(member)
}

async fn probe(
    client: &Client,
    member: &pb::Member,
    contact: &Contact,
    exposure: Option<Exposure>,
) -> Probe {
    let Contact { connection, status } = contact;
    let url = &connection.url;
    let health = match member.is_learner {
        true if status.leader == 0 => Err("it has no leader".into()),
        true => Ok(()),
        false => client.has_quorum(connection).await,
    };
    let (metrics, vars) = join(
        scrape(client, url, member.id),
        client.get(url, "/debug/vars"),
    )
    .await;
    let command_line = vars.and_then(|text| {
        let vars: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        serde_json::from_value(vars["cmdline"].clone())
            .map_err(|_| "no command line in the response".into())
    });
    // Without its metrics, this URL may not be where the member serves HTTP.
    let exposure = match exposure {
        Some(exposure) if url.tls => Some(exposure),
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
