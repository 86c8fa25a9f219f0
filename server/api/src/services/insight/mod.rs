//! The Insight and Diagnosis services: the last hour of this member's metrics, and the findings of `doctor`.

mod facts;
mod sampler;

pub use facts::{CertificateFile, Setup};

use crate::own::invalid;
use crate::{Api, Caller, Rpc};
use futures_util::future::BoxFuture;
use prometheus::TextEncoder;
use rusd_doctor::facts::{DetailsById, Facts, TlsRefusal};
use rusd_doctor::metrics::Metrics;
use rusd_doctor::observed::Cluster;
use rusd_proto::etcdserverpb::Member;
use rusd_proto::rusdpb::{
    DoctorRequest, DoctorResponse, ExamineRequest, ExamineResponse, MetricsRequest, MetricsResponse,
};
use rusd_proto::{Code, EtcdError};
use rusd_settings::EtcdUrl;
use sampler::Samples;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;
use std::{fmt, io};
use tokio::sync::Semaphore;

/// Diagnoses in flight. Further calls wait.
const DIAGNOSES_MAX: usize = 4;

/// The new connections to other members that have failed, by member ID.
#[derive(Debug, Default)]
pub struct Dials {
    /// The connected members that accept no socket.
    pub undialable: Vec<u64>,
    /// The members with which TLS fails.
    pub refusals: Vec<(u64, TlsRefusal)>,
    /// The members that accept a socket, but answer no request over TLS in time.
    pub unverified: Vec<u64>,
}

/// Observes all members. The peer transport implements it.
pub trait Observe: Send + Sync {
    /// Gathers the observations of every member.
    fn cluster<'a>(
        &'a self,
        api: &'a Api,
        compare_data: bool,
    ) -> BoxFuture<'a, (Cluster, DetailsById)>;

    /// Asks one member about itself.
    fn member<'a>(
        &'a self,
        api: &'a Api,
        member: &'a Member,
    ) -> BoxFuture<'a, Result<Facts, String>>;

    /// What this member knows to be wrong with the others, by name.
    fn peer_faults(&self) -> Vec<(String, rusd_doctor::facts::PeerFault)>;

    /// Each member of a second cluster in this one's place, with the remedy.
    fn rivals(&self) -> Vec<(String, String)>;

    /// The members in whose names any caller can use the peer port.
    fn unsigned_members(&self) -> Vec<u64>;

    /// Opens a new connection to each other member.
    fn dial_peers(&self) -> BoxFuture<'_, Dials>;

    /// Fails if a peer URL is seen not to lead to this member.
    fn reach_self<'a>(
        &'a self,
        api: &'a Api,
        url: &'a EtcdUrl,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// The state of the service.
pub(crate) struct Insight {
    samples: Arc<Mutex<Samples>>,
    created: Instant,
    started: OnceLock<(Setup, Arc<dyn Observe>)>,
    diagnoses: Semaphore,
    /// A comparison reads all keys, so only one runs at a time.
    comparisons: Semaphore,
}

impl Default for Insight {
    fn default() -> Self {
        Self {
            samples: Arc::default(),
            created: Instant::now(),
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
    pub fn start_insight(
        self: &Arc<Self>,
        setup: Setup,
        peers: Arc<dyn Observe>,
    ) -> io::Result<()> {
        match self.insight.started.set((setup, peers)) {
            Ok(()) => sampler::start(Arc::downgrade(self)),
            Err(_) => Ok(()),
        }
    }

    /// This member's samples after a time.
    pub async fn insight_metrics(
        &self,
        caller: &Caller,
        request: MetricsRequest,
    ) -> Result<MetricsResponse, EtcdError> {
        self.own_unary(Rpc::InsightMetrics, caller, request, async {
            let member_id = self.context.member.0;
            let own = self.listed(member_id);
            let history = &locked(&self.insight.samples).history;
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
        self.own_unary(Rpc::InsightDoctor, caller, request, async {
            let peers = self.observer()?;
            let _turn = match request.compare_data {
                true => self.insight.comparisons.acquire().await,
                false => self.insight.diagnoses.acquire().await,
            };
            let (cluster, details) = peers.cluster(self, request.compare_data).await;
            Ok(rusd_doctor::diagnose(&cluster, &details).into())
        })
        .await
    }

    /// Examines this member, or one of its peers.
    pub async fn diagnosis_examine(
        &self,
        caller: &Caller,
        request: ExamineRequest,
    ) -> Result<ExamineResponse, EtcdError> {
        self.own_unary(Rpc::DiagnosisExamine, caller, request, async {
            let id = match request.member_id {
                0 => self.context.member.0,
                id => id,
            };
            let unknown = || {
                invalid(format!(
                    "rusd: member_id {id} is not a member: see `etcdctl member list`"
                ))
            };
            let member = self.listed(id).ok_or_else(unknown)?;
            let _turn = self.insight.diagnoses.acquire().await;
            let facts = self.observer()?.member(self, &member).await;
            let (facts, error) = match facts
                .and_then(|it| serde_json::to_string(&it).map_err(|it| it.to_string()))
            {
                Ok(facts) => (facts, String::new()),
                Err(error) => (String::new(), error),
            };
            Ok(ExamineResponse { facts, error })
        })
        .await
    }

    fn listed(&self, id: u64) -> Option<Member> {
        self.context.members().into_iter().find(|it| it.id == id)
    }

    fn observer(&self) -> Result<&dyn Observe, EtcdError> {
        let started = self.insight.started.get().map(|it| &*it.1);
        started.ok_or_else(|| EtcdError::Unreadable {
            code: Code::Unimplemented,
            text: "rusd: a node without a server cannot examine its cluster: run `rusdctl doctor`"
                .into(),
        })
    }
}

fn locked(samples: &Mutex<Samples>) -> MutexGuard<'_, Samples> {
    samples.lock().unwrap_or_else(PoisonError::into_inner)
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
