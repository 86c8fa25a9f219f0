//! The Insight service for a cluster that may have no rusd member. rusdctl runs `doctor` itself, and samples `/metrics`
//! if the current endpoint keeps no history.

use super::calls::Call;
use super::upstream::{Upstream, is_stale_login};
use crate::client::{Client, Url};
use crate::doctor::collect::{self, Handshakes};
use bytes::Bytes;
use prost::Message;
use rusd_console::history::History;
use rusd_doctor::facts::DetailsById;
use rusd_doctor::metrics::Metrics;
use rusd_doctor::observed::{Cluster, Observer};
use rusd_json::errors::{internal, invalid, refusal};
use rusd_proto::rusdpb::{DoctorRequest, DoctorResponse, MetricsRequest, MetricsResponse};
use rusd_proto::{Code, EtcdError};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tonic::metadata::AsciiMetadataValue;

/// Members log each handshake without a client certificate, so its results are reused for this long.
const HANDSHAKES_INTERVAL: Duration = Duration::from_secs(600);
/// The least time between two logins while a member keeps rejecting the token.
const LOGIN_INTERVAL: Duration = Duration::from_secs(10);
/// The same for asking a page for its password. The page that was asked last may have been closed.
const PROMPT_INTERVAL: Duration = Duration::from_secs(60);

type Observed = (Cluster, DetailsById);

/// The samples of one member.
#[derive(Default)]
struct Sampled {
    member_id: u64,
    member_name: String,
    history: History,
    /// Why the last scrape has failed.
    error: Option<String>,
}

#[derive(Default)]
pub struct Insight {
    sampled: RefCell<Sampled>,
    /// An endpoint that has returned its own history, and so need not be sampled.
    with_history: RefCell<Option<Url>>,
    handshakes: RefCell<Option<(Instant, Rc<Handshakes>)>>,
    /// When a rejected token last caused a login. None once no member rejects it.
    last_login: Cell<Option<Instant>>,
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

impl Insight {
    pub async fn keep_sampling(&self, upstream: &Upstream) {
        loop {
            let error = self.sample(upstream).await.err();
            self.sampled.borrow_mut().error = error;
            let pause = self.sampled.borrow().history.pause();
            tokio::time::sleep(pause).await;
        }
    }

    async fn sample(&self, upstream: &Upstream) -> crate::Result<()> {
        let link = upstream.link().await.map_err(|error| error.to_string())?;
        let (client, url) = (upstream.client(None), &link.connection.url);
        if self.with_history.borrow().as_ref() == Some(url) {
            return Ok(());
        }
        let unreadable = |error: String| format!("cannot read {url}/metrics: {error}");
        let metrics = Metrics(client.get(url, "/metrics").await.map_err(unreadable)?);
        let (time_ms, id) = (now_ms(), metrics.member_id());
        let member_id = id.ok_or_else(|| unreadable("it names no member".into()))?;
        if self.sampled.borrow().member_id != member_id {
            let list = client.members(&link.connection, false).await;
            let mut members = list.unwrap_or_default().members.into_iter();
            let name = members.find(|it| it.id == member_id).map(|it| it.name);
            self.sampled.replace(Sampled {
                member_id,
                member_name: name.unwrap_or_else(|| format!("{member_id:x}")),
                ..Sampled::default()
            });
        }
        self.sampled.borrow_mut().history.record(time_ms, &metrics);
        Ok(())
    }

    pub async fn metrics(
        &self,
        upstream: &Upstream,
        call: &Call,
        request: Bytes,
        token: Option<&AsciiMetadataValue>,
    ) -> Result<Bytes, EtcdError> {
        let outcome = upstream.call(call, request.clone(), token).await;
        match outcome.map_err(|it| it.error) {
            Ok((response, _)) => {
                let url = upstream.link().await.map(|it| it.connection.url.clone());
                self.with_history.replace(url.ok());
                return Ok(response);
            }
            Err(error) if error.code() == Code::Unimplemented => self.with_history.take(),
            Err(error) => return Err(error),
        };
        let since_ms = MetricsRequest::decode(request).map_err(invalid)?.since_ms;
        let sampled = self.sampled.borrow();
        let response = MetricsResponse {
            member_id: sampled.member_id,
            member_name: sampled.member_name.clone(),
            ..sampled.history.since(since_ms, now_ms())
        };
        match sampled
            .error
            .as_ref()
            .filter(|_| response.samples.is_empty())
        {
            Some(error) => Err(refusal(Code::Unavailable, error)),
            None => Ok(response.encode_to_vec().into()),
        }
    }

    pub async fn doctor(
        &self,
        upstream: &Upstream,
        request: Bytes,
        token: Option<&AsciiMetadataValue>,
    ) -> Result<Bytes, EtcdError> {
        let compare_data = DoctorRequest::decode(request)
            .map_err(invalid)?
            .compare_data;
        // This renews the operator's token, or tells the page to log in. A cluster that is down is a finding.
        let status =
            Call::at("maintenance/status").ok_or_else(|| internal("Status has no descriptor"))?;
        let refused = upstream.call(&status, Bytes::new(), token).await.err();
        if let Some(error) = refused
            .map(|it| it.error)
            .filter(|it| it.code() != Code::Unavailable)
        {
            return Err(error);
        }
        let client = upstream.client(token).with_aged_token();
        let mut observed = self.observe(upstream, client, compare_data).await;
        if self.needs_login(&observed, token.is_some()) {
            // Without a quorum the login fails, and the findings say why.
            if token.is_none()
                && let Ok(link) = upstream.link().await
                && upstream.log_in(&link).await.is_ok()
            {
                observed = self
                    .observe(upstream, upstream.client(None), compare_data)
                    .await;
            }
            // Until now, another run with the old token must log in too, and not report that token.
            self.last_login.set(Some(Instant::now()));
            if token.is_some() {
                return Err(EtcdError::InvalidAuthToken);
            }
        }
        if !rejects_token(&observed) {
            self.last_login.set(None);
        }
        let response = DoctorResponse::from(rusd_doctor::diagnose(&observed.0, &observed.1));
        Ok(response.encode_to_vec().into())
    }

    /// A member forgets its simple tokens when it restarts, while the others still accept them. If a new login has not
    /// helped, the rejection is a finding.
    fn needs_login(&self, observed: &Observed, is_page_token: bool) -> bool {
        let interval = match is_page_token {
            true => PROMPT_INTERVAL,
            false => LOGIN_INTERVAL,
        };
        let is_due = |at: Instant| at.elapsed() >= interval;
        rejects_token(observed) && self.last_login.get().is_none_or(is_due)
    }

    async fn observe(&self, upstream: &Upstream, client: Client, compare_data: bool) -> Observed {
        let known = self.handshakes.borrow().clone();
        let known = known.filter(|it| it.0.elapsed() < HANDSHAKES_INTERVAL);
        let known = known.as_ref().map(|it| &*it.1);
        let (cluster, details) = collect::cluster(
            Observer::Console,
            client,
            &upstream.settings,
            !compare_data,
            known,
        )
        .await;
        if known.is_none() && cluster.reachable().next().is_some() {
            let made = (Instant::now(), Rc::new(Handshakes::of(&cluster)));
            self.handshakes.replace(Some(made));
        }
        (cluster, details)
    }
}

fn rejects_token((cluster, details): &Observed) -> bool {
    let endpoints = cluster.failed_endpoints.iter().map(|it| &it.1);
    let probes = cluster
        .members
        .iter()
        .filter_map(|it| it.probe.as_ref().err());
    let relayed = details.values().filter_map(|it| it.relayed_after.as_ref());
    endpoints
        .chain(probes)
        .chain(relayed)
        .any(|it| is_stale_login(it))
}
