//! The Insight service: the last hour of this member's metrics, and the findings of `doctor`.

mod facts;
mod sampler;

pub(crate) use facts::{CertificateFile, Facts, Setup};

use crate::api::own::OwnRpc;
use crate::api::{Api, Caller};
use futures_util::future::BoxFuture;
use prometheus::TextEncoder;
use rusd_console::history::History;
use rusd_doctor::metrics::Metrics;
use rusd_doctor::observed::Cluster;
use rusd_proto::rusdpb::{DoctorRequest, DoctorResponse, MetricsRequest, MetricsResponse};
use rusd_proto::{Code, EtcdError};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::{fmt, io};
use tokio::sync::Semaphore;

/// Diagnoses in flight. Further calls wait.
const DIAGNOSES_MAX: usize = 4;

/// Observes all members. The peer transport implements it.
pub(crate) trait Observe: Send + Sync {
    fn cluster<'a>(&'a self, api: &'a Api, compare_data: bool) -> BoxFuture<'a, Cluster>;
}

/// The state of the service.
pub(in crate::api) struct Insight {
    history: Arc<Mutex<History>>,
    started: OnceLock<(Setup, Arc<dyn Observe>)>,
    diagnoses: Semaphore,
    /// A comparison reads all keys, so only one runs at a time.
    comparisons: Semaphore,
}

impl Default for Insight {
    fn default() -> Self {
        Self {
            history: Arc::default(),
            started: OnceLock::new(),
            diagnoses: Semaphore::new(DIAGNOSES_MAX),
            comparisons: Semaphore::new(1),
        }
    }
}

impl fmt::Debug for Insight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Insight").finish_non_exhaustive()
    }
}

impl Api {
    /// Starts sampling, and enables diagnoses.
    pub(crate) fn start_insight(&self, setup: Setup, peers: Arc<dyn Observe>) -> io::Result<()> {
        match self.insight.started.set((setup, peers)) {
            Ok(()) => sampler::start(Arc::downgrade(&self.insight.history)),
            Err(_) => Ok(()),
        }
    }

    /// This member's samples after a time.
    pub async fn insight_metrics(
        &self,
        caller: &Caller,
        request: MetricsRequest,
    ) -> Result<MetricsResponse, EtcdError> {
        self.own_unary(OwnRpc::InsightMetrics, caller, request, async {
            let member_id = self.context.member.0;
            let own = self
                .context
                .members()
                .into_iter()
                .find(|it| it.id == member_id);
            let history = self.insight.history.lock();
            let history = history.unwrap_or_else(PoisonError::into_inner);
            Ok(MetricsResponse {
                member_id,
                member_name: own.map(|it| it.name).unwrap_or_default(),
                ..history.since(request.since_ms, jiff::Timestamp::now().as_millisecond())
            })
        })
        .await
    }

    /// Examines all members.
    pub async fn insight_doctor(
        &self,
        caller: &Caller,
        request: DoctorRequest,
    ) -> Result<DoctorResponse, EtcdError> {
        self.own_unary(OwnRpc::InsightDoctor, caller, request, async {
            let Some((_, peers)) = self.insight.started.get() else {
                let text = "rusd: a node without a server cannot examine its cluster: run `rusdctl doctor`".into();
                let code = Code::Unimplemented;
                return Err(EtcdError::Unreadable { code, text });
            };
            let _turn = match request.compare_data {
                true => self.insight.comparisons.acquire().await,
                false => self.insight.diagnoses.acquire().await,
            };
            let cluster = peers.cluster(self, request.compare_data).await;
            Ok(rusd_doctor::diagnose(&cluster).into())
        })
        .await
    }
}

/// The metrics of this process whose names have one of the prefixes.
fn scrape(prefixes: &[&str]) -> Metrics {
    let mut families = prometheus::gather();
    families.retain(|family| prefixes.iter().any(|it| family.get_name().starts_with(it)));
    Metrics(
        TextEncoder::new()
            .encode_to_string(&families)
            .unwrap_or_default(),
    )
}
